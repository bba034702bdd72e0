//! Whether this node can use the ACLs of a share. Examines the share's directory, and records where
//! its ACLs are. A periodic check asks no file system for this.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use holdfast_base::may_hang;
use persistence_model::{
    AclCommand, AclPlace, Command, Share, ShareId, State, VolumeCommand, VolumeRefusal,
};
use smb_backend::{AclSample, AclSupport, BackendError, DescriptorStore};

use super::{
    Admission, Entry, RECORD_MAX,
    acl_decision::{Facts, Verdict},
};

/// What a node has found in a share's directory, and decided.
#[derive(Default)]
pub(super) struct AclState {
    /// The sample is None if the place was recorded.
    examined: Option<(AclSupport, Option<AclSample>)>,
    is_examining: bool,
    pub(super) refusal: Option<VolumeRefusal>,
    /// The store with which the file service has opened the share.
    opened: Option<DescriptorStore>,
    is_opened_wrongly: bool,
}

impl AclState {
    /// The share's path leads to another directory or mount now.
    pub(super) fn forget(&mut self) {
        (self.examined, self.refusal) = (None, None);
    }
}

/// Where a backend finds the ACLs of a share.
pub(crate) struct Stores {
    pub(crate) live: DescriptorStore,
    /// The snapshots that have another store, by their volume ids.
    pub(crate) snapshots: BTreeMap<u64, DescriptorStore>,
}

/// Why a share is not opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AclError {
    #[error("{0}")]
    Refused(VolumeRefusal),
    #[error("the place of its ACLs is not recorded yet")]
    NotRecorded,
    #[error(transparent)]
    Storage(#[from] BackendError),
}

/// The backend's name of a place.
#[must_use]
pub const fn store_of(place: AclPlace) -> DescriptorStore {
    match place {
        AclPlace::Protected => DescriptorStore::Protected,
        AclPlace::Unprotected => DescriptorStore::Unprotected,
    }
}

/// The shares that this node refuses because of their ACLs, with the reasons.
pub fn refused_shares() -> Vec<(ShareId, VolumeRefusal)> {
    let entries = Admission::current().map(|admission| admission.shares.lock().clone());
    let entries = entries.into_iter().flatten();
    let refusal = |entry: Arc<Entry>| entry.state.lock().acls.refusal.clone();
    (entries.filter_map(|(share, entry)| Some((share, refusal(entry)?)))).collect()
}

/// Why this node refuses a share, if that is because of its ACLs.
pub(crate) fn refusal_of(share: ShareId) -> Option<VolumeRefusal> {
    let entry = Admission::current()?.entry(share);
    entry.state.lock().acls.refusal.clone()
}

/// Tells once that the file service must open a share again, because another place was recorded,
/// or because its mount has got caches.
pub(crate) fn take_reopening(share: ShareId) -> bool {
    Admission::current().is_some_and(|admission| {
        let entry = admission.entry(share);
        let mut state = entry.state.lock();
        std::mem::take(&mut state.acls.is_opened_wrongly)
            | std::mem::take(&mut state.serving.needs_reopening)
    })
}

impl Admission {
    /// The reason not to serve a share, by what is known of its directory. Has it examined in the
    /// background if necessary; no share is opened before that.
    pub(super) fn check_acls(
        self: &Arc<Self>,
        share: &Share,
        entry: &Arc<Entry>,
    ) -> Option<VolumeRefusal> {
        let verdict = self.acl_verdict(share, entry);
        let is_settled = verdict
            .as_ref()
            .is_some_and(|verdict| match verdict.refusal {
                None => !verdict.records,
                // The operator may have removed the cause.
                Some(ref refusal) => *refusal == VolumeRefusal::AclsConverting,
            });
        let mut state = entry.state.lock();
        if !is_settled && !std::mem::replace(&mut state.acls.is_examining, true) {
            let (own, share, entry) = (Arc::clone(self), share.clone(), Arc::clone(entry));
            self.spawn(own.examine_in_background(share, entry));
        }
        let (verdict, acls) = (verdict?, &mut state.acls);
        let store = verdict.place.map_or(DescriptorStore::Unsupported, store_of);
        if acls.opened.take_if(|opened| *opened != store).is_some() {
            acls.is_opened_wrongly = true;
        }
        if let Some(new) = (verdict.refusal.as_ref()).filter(|_| verdict.refusal != acls.refusal) {
            let sample = acls.examined.as_ref().and_then(|(_, it)| it.as_ref());
            let example = sample.and_then(|sample| sample.unprotected.as_ref());
            let example = example.map(tracing::field::debug);
            tracing::warn!(share = share.name, example, "share refused: {new}");
        }
        acls.refusal.clone_from(&verdict.refusal);
        verdict.refusal
    }

    async fn examine_in_background(self: Arc<Self>, share: Share, entry: Arc<Entry>) {
        let (own, id) = (Arc::clone(&self), share.id);
        let refusal = may_hang::start(move || match own.settle_acls(&share) {
            Ok(_) => Some(None),
            Err(AclError::Refused(refusal)) => Some(Some(refusal)),
            Err(error) => {
                tracing::debug!(share = share.name, %error, "ACLs not examined; retrying");
                None
            }
        });
        let refusal = refusal.await.ok().flatten();
        let mut state = entry.state.lock();
        state.acls.is_examining = false;
        let is_news = refusal.is_some_and(|refusal| refusal != state.acls.refusal);
        drop(state);
        if is_news {
            self.request_check(id);
        }
    }

    /// Examines the directory of a share that has passed the other checks, and records the place of
    /// its ACLs if that is new. Blocks.
    pub(crate) fn settle_acls(self: &Arc<Self>, share: &Share) -> Result<Stores, AclError> {
        let (entry, path) = (self.entry(share.id), Path::new(&share.settings.path));
        let directory = entry.state.lock().directory.clone();
        let support = AclSupport::of(path)?;
        let is_enough = |it: &AclSample| it.has_protected && support.may_protect;
        let sample = match self.store.with_state(|state| state.acl_place(share.id)) {
            None => Some(smb_backend::sample_acls(path, is_enough)?),
            Some(_) => None,
        };
        // The path of a share that was unmounted meanwhile leads to another file system.
        let root = smb_backend::inspect_root(path)?.root;
        {
            let mut state = entry.state.lock();
            if state.directory != directory || directory.is_none_or(|it| it.root != root) {
                return Err(AclError::NotRecorded);
            }
            state.acls.examined = Some((support, sample));
        }
        let verdict = || self.acl_verdict(share, &entry).ok_or(AclError::NotRecorded);
        let first = verdict()?;
        if let Some(place) = first.place.filter(|_| first.records) {
            self.record_place(share, place);
        }
        // Another node may have been first.
        let verdict = verdict()?;
        match verdict.refusal {
            Some(refusal) => Err(AclError::Refused(refusal)),
            None if verdict.records => Err(AclError::NotRecorded),
            None => Ok(Stores {
                live: verdict.place.map_or(DescriptorStore::Unsupported, store_of),
                snapshots: self.store.with_state(|state| {
                    let all = state.acl_store(share.id).map(|it| &it.snapshots);
                    let all = all.into_iter().flatten();
                    all.map(|(id, place)| (*id, store_of(*place))).collect()
                }),
            }),
        }
    }

    /// Notes the store with which the file service has opened a share.
    pub(crate) fn note_opened(&self, share: ShareId, store: DescriptorStore) {
        self.entry(share).state.lock().acls.opened = Some(store);
    }

    /// Proposes a place, and waits. The caller reads the result from the records.
    fn record_place(&self, share: &Share, place: AclPlace) {
        let found = AclCommand::Found(share.settings.volume.marker, place);
        let command = Command::Volume(share.id, VolumeCommand::Acls(found));
        let (store, (sender, ended)) = (self.store.clone(), std::sync::mpsc::channel::<()>());
        self.spawn(async move {
            if let Err(error) = store.propose_within(command, RECORD_MAX).await {
                tracing::debug!(%error, "place of a share's ACLs not recorded; retrying");
            }
            drop(sender);
        });
        // It only ends.
        _ = ended.recv();
    }

    /// None: the directory has not been examined.
    fn acl_verdict(&self, share: &Share, entry: &Entry) -> Option<Verdict> {
        let id = share.id;
        let known = self.store.with_state(|state| Recorded::of(state, id));
        if known.is_converting {
            return Some(Verdict {
                place: known.own,
                records: false,
                refusal: Some(VolumeRefusal::AclsConverting),
            });
        }
        let mut verdict = {
            let state = entry.state.lock();
            let ((support, sample), directory) =
                (state.acls.examined.as_ref()?, state.directory.as_ref()?);
            let unused = AclSample::default();
            let facts = Facts {
                recorded: known.own,
                outer: known.outer,
                support: *support,
                sample: sample.as_ref().or(known.own.map(|_| &unused))?,
                is_writable: directory.is_writable,
                only_reads: share.settings.read_only || directory.is_mounted_read_only,
                can_record: known.can_record,
            };
            facts.decide()
        };
        // Of two recorded shares, the one that was added first is served.
        let differs = |(other, place): &&(ShareId, AclPlace)| {
            verdict.place.is_some_and(|own| own != *place)
                && (known.own.is_none() || *other < id)
                && [id, *other].into_iter().all(|it| self.may_have_both(it))
        };
        if let Some((other, _)) = known.nested.iter().find(differs) {
            verdict.records = false;
            verdict.refusal = Some(VolumeRefusal::AclsDiffer(*other));
        }
        Some(verdict)
    }

    /// On a mount with only one of the attributes, no file can have two ACLs that differ.
    fn may_have_both(&self, share: ShareId) -> bool {
        let entry = self.entry(share);
        let state = entry.state.lock();
        (state.acls.examined.as_ref()).is_none_or(|(it, _)| it.has_protected && it.has_unprotected)
    }
}

/// What the records have about the ACLs of a share and of those that are nested with it.
struct Recorded {
    own: Option<AclPlace>,
    outer: Option<AclPlace>,
    nested: Vec<(ShareId, AclPlace)>,
    is_converting: bool,
    can_record: bool,
}

impl Recorded {
    fn of(state: &State, share: ShareId) -> Self {
        let with_place = |other| Some((other, state.acl_place(other)?));
        let nested: Vec<_> = state.nested_with(share).filter_map(with_place).collect();
        let mut outer = nested.iter();
        let outer = outer.find(|(other, _)| state.path_in(share, "", *other).is_some());
        let mut all = state.nested_with(share).chain([share]);
        Self {
            own: state.acl_place(share),
            outer: outer.map(|(_, place)| *place),
            is_converting: all.any(|it| state.acl_converter(it).is_some()),
            can_record: state.is_upgrade_finished(),
            nested,
        }
    }
}
