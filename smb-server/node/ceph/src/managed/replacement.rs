//! Replaces this node's mounts that have an old key or old options. One node does so at a time,
//! while its clients are at the other nodes.

use std::time::Duration;

use holdfast_base::peers::{self, PeerCall};
use persistence_model::{Durability, ManagedStorage, NodeId, NodeState, Open, ShareId, State};
use serde::{Deserialize, Serialize};
use smb_backend::CephDaemon;
use tokio::time::{Instant, sleep, timeout};

use super::{MountError, Outdated, mounting};
use crate::{Ceph, mds};

const PAUSE: Duration = Duration::from_secs(2);
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// Longest wait for the clients to move. Those that stay reconnect after the replacement.
const MOVE_MAX: Duration = Duration::from_secs(20);
/// A mount that has not written its cache back and ended by then is evicted.
const END_MAX: Duration = Duration::from_secs(120);
/// Longest wait until the shares are served again.
const RETURN_MAX: Duration = Duration::from_secs(60);

/// What a node does about its outdated mounts.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) enum Replacement {
    #[default]
    Idle,
    Waits(Obstacle),
    Runs,
}

/// Why a mount is not replaced now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("{0} open files would be lost: wait until they are closed, or drain the node")]
    Handles(usize),
    #[error("no other node can take its clients")]
    NoSpare,
    #[error("something is mounted below it: drain the node, and then mount that again")]
    InnerMount,
    #[error("it waits for node {0}")]
    OtherNode(NodeId),
}

/// Asks a node whether it is replacing a mount, or has failed to mount.
#[derive(Debug, Serialize, Deserialize)]
pub struct IsReplacing;

impl PeerCall for IsReplacing {
    const NAME: &str = "is_replacing";
    type Reply = bool;
}

impl Ceph {
    /// Answers [`IsReplacing`].
    #[must_use]
    pub fn is_replacing(&self) -> bool {
        *self.replacement.lock() == Replacement::Runs || !self.mount_failures.lock().is_empty()
    }
}

/// Runs for the life of the process.
pub(crate) async fn run(ceph: &Ceph) {
    loop {
        // Two nodes that have stepped back for each other do not meet again.
        let offset = u32::try_from(ceph.store.node().0 % 16).unwrap_or_default();
        sleep(PAUSE + POLL_PAUSE / 4 * offset).await;
        let outdated = ceph.outdated();
        let state = if outdated.is_empty() || !ceph.store.lease_valid() {
            Replacement::Idle
        } else if let Err(obstacle) = take_turn(ceph, &outdated).await {
            Replacement::Waits(obstacle)
        } else {
            replace_all(ceph, &outdated).await;
            Replacement::Idle
        };
        *ceph.replacement.lock() = state;
    }
}

/// A node shows that it runs before it asks the others, so two nodes never both go on.
async fn take_turn(ceph: &Ceph, outdated: &[Outdated]) -> Result<(), Obstacle> {
    let (store, own) = (&ceph.store, ceph.store.node());
    let has_inner = outdated
        .iter()
        .any(|it| mounting::has_mount_below(&it.storage.mount_point));
    let others = store.with_state(|state| {
        if !is_drained(state, own) {
            has_inner
                .then_some(Obstacle::InnerMount)
                .map_or(Ok(()), Err)?;
            if !served_on(state, own, outdated).is_empty() {
                check_clients(state, own)?;
            }
        }
        let others =
            file_servers(state, own).filter(|id| state.node(*id).is_some_and(|it| it.is_live()));
        Ok(others.collect())
    })?;
    *ceph.replacement.lock() = Replacement::Runs;
    let replies = peers::ask_all(store, others, &IsReplacing, PAUSE).await;
    let busy = replies.answered.iter().filter(|(_, is)| *is);
    let silent = replies.missing.iter().map(|it| NodeId(it.node));
    let first = busy.map(|(id, _)| *id).chain(silent).next();
    first.map_or(Ok(()), |node| Err(Obstacle::OtherNode(node)))
}

fn file_servers(state: &State, own: NodeId) -> impl Iterator<Item = NodeId> {
    let others = state
        .nodes()
        .filter(move |it| it.id != own && !it.is_voter_only());
    others.map(|it| it.id)
}

fn is_drained(state: &State, own: NodeId) -> bool {
    state
        .node(own)
        .is_some_and(|it| it.state == NodeState::Draining)
}

fn serves(state: &State, own: NodeId, share: ShareId) -> bool {
    state.node(own).is_some_and(|it| it.serves(share))
}

fn served_on(state: &State, own: NodeId, outdated: &[Outdated]) -> Vec<ShareId> {
    let storages: Vec<&ManagedStorage> = outdated.iter().map(|it| &it.storage).collect();
    let shares = state
        .shares()
        .filter(|share| storages.iter().any(|it| it.contains(&share.settings.path)));
    let ids = shares.map(|share| share.id);
    ids.filter(|share| serves(state, own, *share)).collect()
}

fn open_files(state: &State, own: NodeId) -> impl Iterator<Item = &Open> {
    let sessions = state.sessions_of_node(own);
    let opens = sessions.flat_map(|session| state.opens_of_session(session.id));
    opens.filter(|open| open.file.is_some() && !open.is_directory)
}

/// A drain can move the clients of every share, so all of them count.
fn check_clients(state: &State, own: NodeId) -> Result<(), Obstacle> {
    let is_alone = file_servers(state, own).next().is_none();
    if !is_alone && !state.can_spare(own) {
        return Err(Obstacle::NoSpare);
    }
    let is_lost = |open: &&Open| is_alone || open.durability == Durability::None;
    match open_files(state, own).filter(is_lost).count() {
        0 => Ok(()),
        count => Err(Obstacle::Handles(count)),
    }
}

async fn replace_all(ceph: &Ceph, outdated: &[Outdated]) {
    let (store, own) = (&ceph.store, ceph.store.node());
    let (shares, drains) = store.with_state(|state| {
        let shares = served_on(state, own, outdated);
        let drains = !shares.is_empty() && !is_drained(state, own) && state.can_spare(own);
        (shares, drains)
    });
    if drains && store.drain(own, true).await.is_ok() {
        let has_moved = |state: &State| open_files(state, own).next().is_none();
        until(MOVE_MAX, || store.with_state(has_moved)).await;
    }
    // A drain whose result is unknown may have happened.
    if !drains || store.with_state(|state| is_drained(state, own)) {
        for mount in outdated {
            if let Err(error) = end_mount(ceph, mount).await {
                let (storage, error) = (&mount.name, error.to_string());
                tracing::warn!(storage, error, "an outdated mount stays; retrying");
            }
        }
        let is_back = |state: &State| shares.iter().all(|share| serves(state, own, *share));
        until(RETURN_MAX, || {
            ceph.has_all_mounts() && store.with_state(is_back)
        })
        .await;
    }
    let is_kept = |state: &State| state.incidents().out_of_service.contains_key(&own);
    while drains && !store.with_state(is_kept) && store.drain(own, false).await.is_err() {
        sleep(PAUSE).await;
    }
}

/// The cluster records one session for each mount point. So nothing is mounted there until the old
/// session has ended: a fence would miss it.
async fn end_mount(ceph: &Ceph, mount: &Outdated) -> Result<(), MountError> {
    let _upkeep_waits = ceph.mounting.lock().await;
    let (own, point) = (ceph.store.node(), &mount.storage.mount_point);
    let mut recorded = ceph.mounts_of(own);
    recorded.retain(|it| it.session.client == mount.client);
    let is_unmounted = mounting::unmount_own(mount.client, point, mount.because).await?;
    if !is_unmounted || recorded.is_empty() {
        return Ok(());
    }
    let ended = async {
        let ids = [mount.client];
        while !mds::addresses_of(&*ceph.monitors, &ids)
            .await
            .is_ok_and(|it| it == [None])
        {
            sleep(POLL_PAUSE).await;
        }
    };
    if timeout(END_MAX, ended).await.is_err() {
        while ceph.evict(own, &recorded).await.is_err() {
            sleep(PAUSE).await;
        }
        let daemons = CephDaemon::all_for(point.as_ref());
        daemons.into_iter().for_each(CephDaemon::kill);
    }
    Ok(())
}

async fn until(limit: Duration, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !is_so() && Instant::now() < deadline {
        sleep(POLL_PAUSE).await;
    }
}
