//! The shares of this node: their file systems, opened when the first client comes.

use std::sync::{Arc, atomic::Ordering};

use persistence_model::{
    ClusterOption, Share as ShareRecord, ShareId, ShareOption, ShareTrouble, Volume as VolumeMark,
};
use smb_backend::{DescriptorStore, RootId};
use smb_types::NtStatus;

use super::super::{
    features::{Features, LiveShare},
    share::{Share, ShareKind},
    share_health::trouble_of,
    share_io::ShareIo,
};
use super::Server;
use crate::{
    access::{Names, Versions, open_snapshot},
    blocking::blocking,
    error::Refusal,
    store::StoreExt,
};

impl Server {
    /// What the operator has decided for all nodes, as it is now.
    #[must_use]
    pub fn settings(&self) -> persistence_model::ClusterSettings {
        self.store.with_state(|state| state.settings())
    }

    /// Tells whether an option of the cluster is on.
    pub(crate) fn has_option(&self, option: &ClusterOption) -> bool {
        self.store.with_state(|state| state.cluster_has(option))
    }

    /// Tells whether any share has an option on.
    pub(crate) fn has_share_with(&self, option: &ShareOption) -> bool {
        self.store
            .with_state(|state| state.shares_with(option).next().is_some())
    }

    /// Tells whether a wrong signature counts as none. Linux signs every request if NEGOTIATE
    /// requires signing, but an anonymous logon does not give the server its key. Such a session
    /// may send unsigned requests in any case.
    pub(crate) fn ignores_signatures(&self, session: &super::Session) -> bool {
        session.is_anonymous()
            && (session.security()).is_some_and(|security| !security.signing_required)
            && self.has_share_with(&ShareOption::Guest)
    }

    /// Finds a share by name, without regard to case; opens its file system when it is used for the
    /// first time.
    ///
    /// # Errors
    /// BAD_NETWORK_NAME when there is none; SHARE_UNAVAILABLE when its file system cannot be opened
    /// now, or does not answer.
    pub async fn share(&self, name: &str) -> Result<Arc<Share>, Refusal> {
        let share = self.opened_share(name).await?;
        self.find_journals(&share).await.map(|()| share)
    }

    async fn opened_share(&self, name: &str) -> Result<Arc<Share>, Refusal> {
        if name.eq_ignore_ascii_case("IPC$") {
            return Ok(Arc::clone(&self.ipc));
        }
        let changes = self.share_changes.load(Ordering::Acquire);
        let record = self
            .store
            .with_state(|state| state.share_by_name(name).cloned());
        let record = record.ok_or(Refusal::new(NtStatus::BAD_NETWORK_NAME, "no such share"))?;
        // Before any file system call: the file system may hang.
        if !self.share_health.is_served(record.id) {
            return Err(Refusal::new(
                NtStatus::SHARE_UNAVAILABLE,
                "the share is not served at this node",
            ));
        }
        if let Some(share) = self.share_in_use(record.id) {
            return Ok(share);
        }
        let io = self.share_io(&record);
        let slot = tokio::time::timeout(self.config.share_wait, io.slot()).await;
        let _slot = slot.map_err(|_| {
            Refusal::new(
                NtStatus::SHARE_UNAVAILABLE,
                "the share's file system does not answer",
            )
        })?;
        self.open_share(&record, changes)
    }

    /// A share whose root is open: asks no file system.
    #[must_use]
    pub fn share_in_use(&self, share_id: ShareId) -> Option<Arc<Share>> {
        let share = self.shares.lock().get(&share_id).cloned();
        share.filter(|share| self.is_in_use(share))
    }

    /// What makes the file systems of shares.
    pub(crate) fn backends(&self) -> &Arc<dyn crate::BackendFactory> {
        &self.backends
    }

    /// The shares whose roots are open.
    pub(crate) fn shares_in_use(&self) -> Vec<Arc<Share>> {
        self.shares.lock().values().cloned().collect()
    }

    /// The calls into the file system of a share.
    #[must_use]
    pub fn share_io(&self, record: &ShareRecord) -> Arc<ShareIo> {
        self.config
            .share_ios
            .of(record.id, &record.name, self.config.limits.share_calls)
    }

    /// Makes a share from its record, which was read when `changes` changes of shares were counted.
    /// It may ask the file system: call it with a slot of the share.
    fn open_share(&self, record: &ShareRecord, changes: u64) -> Result<Arc<Share>, Refusal> {
        let volume = self.volume(record)?;
        let live = self.refresh(record.id);
        if self
            .store
            .with_state(|state| state.share(record.id).is_none())
        {
            return Err(Refusal::new(NtStatus::BAD_NETWORK_NAME, "no such share"));
        }
        let share = Arc::new(Share {
            share_id: record.id,
            volume: volume.id,
            name: record.name.clone(),
            directory: record.settings.path.clone(),
            kind: ShareKind::Disk(volume.names, Arc::clone(&live.features().rules)),
            io: Some(self.share_io(record)),
            log_writers: self.config.share_ios.log_writers(volume.id),
            is_ca: record.settings.ca,
            is_scaleout: record.settings.scaleout,
            is_asymmetric: record.owner.is_some(),
            live,
        });
        let mut shares = self.shares.lock();
        if self.share_changes.load(Ordering::Acquire) == changes {
            shares.insert(record.id, Arc::clone(&share));
        }
        Ok(share)
    }

    /// What all that stand for a share have in common, as its record has it now. A share that is
    /// gone is not used in clear either.
    fn refresh(&self, share_id: ShareId) -> Arc<LiveShare> {
        let mut known = self.live_shares.lock();
        let live = known.entry(share_id).or_default();
        let features = (self.store)
            .with_state(|state| state.share(share_id).map(|_| Features::of(state, share_id)));
        let encrypt = features.as_ref().is_none_or(|features| features.encrypts);
        live.encrypts.store(encrypt, Ordering::Release);
        if let Some(features) = features {
            live.set(features);
        }
        Arc::clone(live)
    }

    /// None: no client has used the share at this node.
    pub(crate) fn live_share(&self, share_id: ShareId) -> Option<Arc<LiveShare>> {
        self.live_shares.lock().get(&share_id).cloned()
    }

    /// The shares that clients have used at this node.
    pub(crate) fn live_shares(&self) -> Vec<(ShareId, Arc<LiveShare>)> {
        self.live_shares.lock().clone().into_iter().collect()
    }

    /// The file system of a share: the one that is in use, unless the share has another directory
    /// now.
    fn volume(&self, record: &ShareRecord) -> Result<Volume, Refusal> {
        let (directory, mark) = (&record.settings.path, record.settings.volume);
        let is_current = |volume: &&Volume| volume.directory == *directory && volume.mark == mark;
        if let Some(volume) = self.volumes.lock().get(&record.id).filter(is_current) {
            return Ok(volume.clone());
        }
        let shown = self.store.with_state(|state| {
            state
                .share(record.id)
                .map(|_| state.exposed_by(record.id).cloned())
        });
        let shown = shown.ok_or(Refusal::new(NtStatus::BAD_NETWORK_NAME, "no such share"))?;
        let opened = blocking(|| {
            let backend = self.backends.backend(record)?;
            let (backend, origin) = match &shown {
                Some(snapshot) => (open_snapshot(&*backend, snapshot)?, Some(backend)),
                None => (backend, None),
            };
            let about = backend.volume()?;
            let names = Arc::new(Names::new(
                backend,
                Versions::new(record.id, Arc::clone(&self.store), origin),
            ));
            Ok::<_, smb_backend::BackendError>(Volume {
                directory: directory.clone(),
                mark,
                id: about.id,
                root: about.root,
                names,
            })
        });
        let volume = opened.map_err(|error| {
            tracing::warn!(share = record.name, %error, "file system of a share not opened: check its mount and path");
            self.share_health.record_check(record.id, Some(trouble_of(&error)));
            Refusal::new(NtStatus::SHARE_UNAVAILABLE, "the share's file system cannot be opened")
        })?;
        let share = &record.name;
        match volume.names.descriptor_store() {
            DescriptorStore::Protected => {}
            DescriptorStore::Unprotected => {
                tracing::warn!(
                    share,
                    "local users who may write a file can change its ACL: give the nodes CAP_SYS_ADMIN, and run `holdfast share convert-acls --to protected`"
                );
            }
            DescriptorStore::Unsupported => {
                tracing::warn!(
                    share,
                    "the file system has no extended attributes: ACLs cannot be set, and Unix permissions apply"
                );
            }
        }
        let mut volumes = self.volumes.lock();
        // The share may have been dropped meanwhile. Its root would keep the file system mounted.
        if self.share_health.trouble(record.id) == Some(ShareTrouble::NotOwner) {
            return Err(Refusal::new(
                NtStatus::SHARE_UNAVAILABLE,
                "the share's storage has another owner",
            ));
        }
        // A concurrent tree connect may have opened it first; all must use the same root.
        if let Some(first) = volumes.get(&record.id).filter(is_current) {
            return Ok(first.clone());
        }
        volumes.insert(record.id, volume.clone());
        Ok(volume)
    }

    /// A share by its id, if it is served here. One that hangs keeps its clients: whether they go
    /// elsewhere is decided for all of them together ([`crate::connection_loss::drop_share`]). It
    /// may ask the file system: call it with a slot of the share.
    pub(crate) fn share_by_id(&self, share_id: ShareId) -> Option<Arc<Share>> {
        if let Some(share) = self.share_in_use(share_id) {
            return Some(share);
        }
        if !self.share_health.is_served(share_id) {
            return None;
        }
        let changes = self.share_changes.load(Ordering::Acquire);
        let record = self
            .store
            .with_state(|state| state.share(share_id).cloned())?;
        self.open_share(&record, changes).ok()
    }

    /// Whether `seen`, found at the share's path, is the open root; false after a remount, and when
    /// the share has got another directory or volume id. True for a share that is not open.
    #[must_use]
    pub fn is_root_of(&self, share_id: ShareId, seen: RootId) -> bool {
        let volume = self.volumes.lock().get(&share_id).cloned();
        let Some(volume) = volume else { return true };
        let has_moved = self.store.with_state(|state| {
            state.share(share_id).is_some_and(|share| {
                share.settings.path != volume.directory
                    || share.settings.volume.id != volume.mark.id
            })
        });
        !has_moved && volume.root.is_none_or(|root| root == seen)
    }

    /// Whether the file system behind `share` is still the open one. False after the share was
    /// dropped or reopened.
    pub(crate) fn is_in_use(&self, share: &Share) -> bool {
        let Some(names) = share.names() else {
            return true;
        };
        self.volumes
            .lock()
            .get(&share.share_id)
            .is_some_and(|volume| Arc::ptr_eq(&volume.names, names))
    }

    /// Tells whether a share is on failover storage, which refuses the writes of a former owner.
    pub(crate) fn is_on_device(&self, share_id: ShareId) -> bool {
        (self.store).with_state(|state| state.device_of(share_id).is_some())
    }

    /// Closes the root of a share; the next tree connect opens it again.
    pub(crate) fn close_share_root(&self, share_id: ShareId) {
        self.share_changed(share_id);
        self.volumes.lock().remove(&share_id);
    }

    /// A share's record changed or went: what is asked next reads it afresh. Open handles keep
    /// only the rights that the share allows now.
    pub fn share_changed(&self, share_id: ShareId) {
        let mut shares = self.shares.lock();
        self.share_changes.fetch_add(1, Ordering::AcqRel);
        shares.remove(&share_id);
        drop(shares);
        if self.live_shares.lock().contains_key(&share_id) {
            self.review_handles(share_id, &self.refresh(share_id));
            self.opens_of_removed(share_id)
                .iter()
                .for_each(|open| open.revoke());
        }
        // The shares of its shadow copies follow its rules.
        let copies: Vec<ShareId> = self.store.with_state(|state| {
            let copies = state.shadow_sets().flat_map(|set| &set.copies);
            let own = copies.filter(|copy| copy.share == share_id);
            own.filter_map(|copy| copy.exposed).collect()
        });
        copies.into_iter().for_each(|copy| self.share_changed(copy));
    }

    /// The opens of a share that is gone. The log has not closed those that only this node knows.
    pub(crate) fn opens_of_removed(&self, share_id: ShareId) -> Vec<Arc<super::Open>> {
        if self
            .store
            .with_state(|state| state.share(share_id).is_some())
        {
            return Vec::new();
        }
        self.opens()
            .into_iter()
            .filter(|open| open.tree.share.share_id == share_id)
            .collect()
    }

    /// Any share's record may have changed.
    pub(crate) fn shares_changed(&self) {
        let known: Vec<ShareId> = self.live_shares.lock().keys().copied().collect();
        known
            .into_iter()
            .for_each(|share| self.share_changed(share));
    }

    /// A share's record went: its file system is let go.
    pub(crate) fn share_removed(&self, share_id: ShareId) {
        self.close_share_root(share_id);
        self.live_shares.lock().remove(&share_id);
        self.config.share_ios.forget(share_id);
        self.share_health.remove(share_id);
    }
}

/// The file system under a share.
#[derive(Clone)]
pub(super) struct Volume {
    directory: String,
    /// Marker and volume id from the record.
    mark: VolumeMark,
    id: u64,
    /// Identity of the open root.
    root: Option<RootId>,
    names: Arc<Names>,
}
