//! Whether this node may use a share's directory while other nodes do. The records admit a second
//! node only if both mounts have passed a check; otherwise one node serves, and the others stand by.
//! Why: docs/design/files.md, Coherence is a condition of serving.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use persistence_model::{
    Command, MountKey, NodeId, ServeCommand, Share, ShareId, ShareServer, VolumeCommand,
    VolumeRefusal,
};
use smb_backend::MountIdentity;
use tokio::time::{Instant, sleep};

use super::{
    Admission, Directory, Entry, RECORD_MAX,
    decision::Phase,
    handover,
    mount_check::{Faults, MountView},
};

/// Proposals and checks before a node gives up until the share's next check.
const TRIES: usize = 8;
/// How long the result of a check holds for the other shares of two mounts. A failed check is
/// repeated after this time, because a setting of the storage's server may have changed.
const RESULT_VALID: Duration = Duration::from_mins(1);
/// The same for a check without a result.
const NO_RESULT_VALID: Duration = Duration::from_secs(1);
/// How long a node leaves a share without a server to the preferred node.
const PREFERRED_WAIT: Duration = Duration::from_secs(1);
/// The longest default timeout of a cache: that of NFS.
const CACHE_MAX: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(20);

/// This node's use of one share.
#[derive(Default)]
pub(super) struct ServingState {
    identity: Option<MountIdentity>,
    pub(super) view: Option<MountView>,
    /// The last proposal, whatever its outcome was.
    proposed: Option<ShareServer>,
    /// When the node last had files of the share open.
    released: Option<Instant>,
    /// The node is to end its use when the files are closed.
    is_unwanted: bool,
    is_releasing: bool,
    /// The mount has got caches, of which the rules of the open share know nothing.
    pub(super) needs_reopening: bool,
    pub(super) refusal: Option<VolumeRefusal>,
}

impl ServingState {
    /// The share's path leads to another mount now, or to none.
    pub(super) fn forget_mount(&mut self) {
        (self.identity, self.view, self.refusal) = (None, None, None);
    }
}

/// The last check of each pair of mounts. The number is the time of the share's last `share verify`.
pub(super) type Results = BTreeMap<(MountKey, NodeId, MountKey, u64), Arc<LastResult>>;
type LastResult = tokio::sync::Mutex<Option<(Instant, Option<(MountKey, Faults)>)>>;

/// Tells whether this node serves a share through the mount at this point, and that mount has passed
/// a check. No mount is checked before an upgrade has finished, and all count as verified.
pub(crate) fn serves_verified_mount(point: &Path) -> bool {
    let Some(own) = Admission::current() else {
        return false;
    };
    let entries = own.shares.lock().clone();
    let is_verified = |(share, entry): (ShareId, Arc<Entry>)| {
        let identity = entry.state.lock().serving.identity.clone();
        let mount = identity
            .filter(|it| it.point == point)
            .and_then(|identity| own.active_mount(share).filter(|it| it.id == identity.id()));
        mount.is_some_and(|mount| own.store.with_state(|it| it.is_verified(share, mount)))
    };
    !own.store.with_state(|state| state.is_upgrade_finished())
        || entries.into_iter().any(is_verified)
}

impl Admission {
    /// The reason to stand by, for a node that has the right directory.
    pub(super) async fn check_serving(
        self: &Arc<Self>,
        share: &Share,
        entry: &Entry,
        directory: &Directory,
    ) -> Option<VolumeRefusal> {
        if !self.store.with_state(|state| state.is_upgrade_finished()) {
            return None;
        }
        let refusal = self.begin_serving(share, entry, directory).await.err();
        let before = std::mem::replace(&mut entry.state.lock().serving.refusal, refusal.clone());
        if let Some(new) = refusal.as_ref().filter(|_| refusal != before) {
            tracing::warn!(share = share.name, "share refused: {new}");
        }
        refusal
    }

    async fn begin_serving(
        self: &Arc<Self>,
        share: &Share,
        entry: &Entry,
        directory: &Directory,
    ) -> Result<(), VolumeRefusal> {
        let (id, node) = (share.id, self.store.node());
        let (identity, own) = self.identify(share, entry, directory).await?;
        if identity.is_soft && own.key.is_writable && !share.settings.read_only {
            return Err(VolumeRefusal::SoftMount);
        }
        match (self.store).with_state(|state| handover::is_due(state, id, node, own.key)) {
            handover::Due::Now => return Err(VolumeRefusal::HandingOver),
            handover::Due::AfterCloses => self.request_check(id),
            handover::Due::No => {}
        }
        let mut verified = BTreeSet::new();
        for _ in 0..TRIES {
            let proposed = entry.state.lock().serving.proposed;
            let proposed = proposed.filter(|it| it.mount == own.key);
            let (is_active, rivals) = self.store.with_state(|state| {
                let mut active = state.active_servers(id);
                let is_active = active.any(|(at, it)| at == node && Some(it) == proposed);
                (is_active, state.rivals(id, node, own.key, &verified))
            });
            // After a failed `share verify`, the first node stays and the others check again.
            if is_active && verified.is_empty() && rivals.iter().all(|(other, _)| node < *other) {
                return Ok(());
            }
            if !rivals.is_empty() {
                let other = self.verify(share, entry, own, &rivals, &identity).await?;
                verified.extend([own.key, other]);
            } else if !verified.is_empty() || self.prepare(id, entry, own.key, &identity).await? {
                let verified = std::mem::take(&mut verified);
                if !self.propose_use(id, entry, own.key, Some(verified)).await {
                    break;
                }
            }
        }
        Err(VolumeRefusal::NotVerified)
    }

    /// Examines the mount once, and again when its options have changed.
    async fn identify(
        &self,
        share: &Share,
        entry: &Entry,
        directory: &Directory,
    ) -> Result<(MountIdentity, MountView), VolumeRefusal> {
        let mut identity = entry.state.lock().serving.identity.clone();
        if identity.as_ref().is_none_or(MountIdentity::may_change) {
            let known = identity.clone();
            let examine = move |at: Directory| match known.filter(|it| !it.has_changed()) {
                Some(known) => Ok(known),
                None => MountIdentity::of(&at.path, at.root).map_err(io::Error::other),
            };
            identity = (self.in_directory(share.id, examine).await.ok()).or(identity);
        }
        let identity = identity.ok_or(VolumeRefusal::NotVerified)?;
        let only_reads =
            directory.is_mounted_read_only || (share.settings.read_only && !directory.is_writable);
        let view = MountView {
            key: MountKey {
                id: identity.id(),
                is_writable: !only_reads,
            },
            can_write: directory.is_writable,
            reports_caches: identity.reports_caches(),
        };
        let serving = &mut entry.state.lock().serving;
        serving.needs_reopening |=
            view.reports_caches && serving.view.is_some_and(|old| !old.reports_caches);
        (serving.identity, serving.view) = (Some(identity.clone()), Some(view));
        Ok((identity, view))
    }

    /// Checks this node's mount with another one, and returns that one.
    async fn verify(
        &self,
        share: &Share,
        entry: &Entry,
        own: MountView,
        rivals: &BTreeSet<(NodeId, MountKey)>,
        identity: &MountIdentity,
    ) -> Result<MountKey, VolumeRefusal> {
        let partners = (self.store).with_state(|it| handover::partners(it, share.id, rivals));
        let verified_at = share.settings.coherence.as_ref();
        let verified_at = verified_at.map_or(0, |it| it.checked_unix_s);
        // Otherwise only a check in this directory shows that it is no copy.
        let is_same_directory = entry.state.lock().phase == Phase::Confirmed;
        for (node, mount) in partners {
            let key = (own.key, node, mount, verified_at);
            let last = is_same_directory.then(|| self.last_result(key));
            let last = last.unwrap_or_default();
            let mut last = last.lock().await;
            if last.as_ref().is_none_or(|(end, _)| *end <= Instant::now()) {
                let checked = self.check_mounts(share.id, own, node).await;
                *last = Some(match checked {
                    Ok(result) => (Instant::now() + RESULT_VALID, Some(result)),
                    Err(error) => {
                        tracing::info!(share = share.name, %error, "coherence not checked; retrying");
                        (Instant::now() + NO_RESULT_VALID, None)
                    }
                });
            }
            match last.clone().and_then(|(_, result)| result) {
                Some((other, faults)) if faults.is_empty() => return Ok(other),
                Some((_, faults)) => {
                    let kind = identity.kind.clone();
                    return Err(VolumeRefusal::Incoherent { node, kind, faults });
                }
                None => {}
            }
        }
        Err(VolumeRefusal::NotVerified)
    }

    fn last_result(&self, key: (MountKey, NodeId, MountKey, u64)) -> Arc<LastResult> {
        let mut results = self.mount_checks.lock();
        results.retain(|_, last| {
            let is_valid = |(end, _): &(Instant, _)| *end > Instant::now();
            Arc::strong_count(last) > 1
                || (last.try_lock()).is_ok_and(|last| last.as_ref().is_some_and(is_valid))
        });
        Arc::clone(results.entry(key).or_default())
    }

    /// Prepares a mount that may have stale caches for a share without a server. False: another
    /// node has taken the share meanwhile.
    async fn prepare(
        &self,
        share: ShareId,
        entry: &Entry,
        mount: MountKey,
        identity: &MountIdentity,
    ) -> Result<bool, VolumeRefusal> {
        let node = self.store.node();
        let has_rivals =
            || (self.store).with_state(|it| !it.rivals(share, node, mount, &[].into()).is_empty());
        let is_vacant = || (self.store).with_state(|it| it.active_servers(share).next().is_none());
        if !identity.has_timed_caches() || self.store.with_state(|it| it.is_verified(share, mount))
        {
            return Ok(true);
        }
        if is_vacant() && self.store.with_state(|it| handover::preferred(it, share)) != Some(node) {
            let deadline = Instant::now() + PREFERRED_WAIT;
            while is_vacant() && Instant::now() < deadline {
                sleep(POLL).await;
            }
        }
        if has_rivals() {
            return Ok(false);
        }
        let (is_stale, has_served) = self.store.with_state(|state| {
            state.share_servers(share).map_or((false, false), |all| {
                let last = all.last.filter(|last| *last != node);
                let last = last.map(|last| all.nodes.get(&last).map(|it| it.mount.id));
                let is_stale = last.is_some_and(|id| id != Some(mount.id));
                (is_stale, all.nodes.contains_key(&node))
            })
        });
        let identity = identity.clone();
        let drop_caches = move |_| identity.drop_caches();
        if is_stale && let Err(error) = self.in_directory(share, drop_caches).await {
            tracing::debug!(%error, "caches of a mount not dropped");
            let since = entry.state.lock().serving.released.unwrap_or(self.begun);
            if has_served && since.elapsed() < CACHE_MAX {
                return Err(VolumeRefusal::CachesExpiring);
            }
        }
        Ok(true)
    }

    /// Proposes to begin the use of a share with these verified mounts, or with None to end it.
    /// False: the outcome is unknown.
    async fn propose_use(
        &self,
        share: ShareId,
        entry: &Entry,
        mount: MountKey,
        verified: Option<BTreeSet<MountKey>>,
    ) -> bool {
        let server = {
            let proposed = &mut entry.state.lock().serving.proposed;
            *proposed.insert(ShareServer {
                by: self.incarnation,
                number: proposed.map_or(0, |last| last.number + 1),
                mount,
                is_active: verified.is_some(),
            })
        };
        let command = VolumeCommand::Serve(Box::new(ServeCommand {
            node: self.store.node(),
            server,
            verified: verified.unwrap_or_default(),
        }));
        let command = Command::Volume(share, command);
        let outcome = self.store.propose_within(command, RECORD_MAX).await;
        let log = |error: &_| tracing::debug!(%error, "use of a share not recorded; retrying");
        outcome.inspect_err(log).is_ok()
    }

    /// Notes whether the node serves a share. If it does not, it makes way for another node as soon
    /// as it has closed the share's files.
    pub(super) fn set_serving(self: &Arc<Self>, share: ShareId, entry: &Arc<Entry>, serves: bool) {
        let is_recorded = !serves && self.active_mount(share).is_some();
        let serving = &mut entry.state.lock().serving;
        serving.is_unwanted = !serves;
        if is_recorded && !std::mem::replace(&mut serving.is_releasing, true) {
            self.spawn(Arc::clone(self).release(share, Arc::clone(entry)));
        }
    }

    fn active_mount(&self, share: ShareId) -> Option<MountKey> {
        let node = self.store.node();
        self.store.with_state(|state| {
            let mut active = state.active_servers(share);
            active.find_map(|(at, server)| (at == node).then_some(server.mount))
        })
    }

    async fn release(self: Arc<Self>, share: ShareId, entry: Arc<Entry>) {
        let mut pause = POLL;
        loop {
            sleep(pause).await;
            pause = (2 * pause).min(PREFERRED_WAIT);
            let _turn = entry.turn.lock().await;
            let is_unwanted = entry.state.lock().serving.is_unwanted;
            let Some(mount) = self.active_mount(share).filter(|_| is_unwanted) else {
                entry.state.lock().serving.is_releasing = false;
                return;
            };
            if Arc::strong_count(&entry.users) == 1 {
                entry.state.lock().serving.released = Some(Instant::now());
                self.propose_use(share, &entry, mount, None).await;
            }
        }
    }
}
