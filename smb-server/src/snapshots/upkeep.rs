//! Work without a request: scheduled snapshots, those to remove, and forgotten shadow copy sets.

use std::collections::BTreeSet;
use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use persistence_model::{
    Command, Node, NodeId, ShadowCommand, ShareId, ShareSnapshots, ShareTrouble, Snapshot,
    SnapshotCommand, SnapshotOrigin, SnapshotState, State,
};
use smb_types::Guid;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{
    CACHE_WAIT, Means, SnapshotError, SnapshotMaker, SnapshotOrder, begin, call_maker, change,
    now_s, propose,
};
use crate::{Peers, Server, StoreExt as _};

/// Between two looks at the records.
const PAUSE: Duration = Duration::from_secs(5);
/// Before a chore that has failed is tried again.
const RETRY: Duration = Duration::from_mins(1);
/// Chores on disk at once, of each kind.
const AT_ONCE: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Chore {
    Make(ShareId),
    GiveUp(ShareId, u64),
    Remove(ShareId, u64),
    Expire(Guid),
}

/// Lets the server make snapshots from now on; the future does the upkeep until `stop`.
pub fn run(
    server: Arc<Server>,
    maker: Arc<dyn SnapshotMaker>,
    peers: Arc<dyn Peers>,
    stop: CancellationToken,
) -> impl Future<Output = ()> {
    server
        .snapshots
        .means
        .get_or_init(|| Means { maker, peers });
    async move {
        let places = [Semaphore::new(AT_ONCE), Semaphore::new(AT_ONCE)];
        let (mut begun, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        while !stop.is_cancelled() {
            let new = chores(&server)
                .into_iter()
                .filter(|chore| begun.insert(*chore));
            running.extend(new.map(|chore| attempt(&server, chore, &places)));
            tokio::select! {
                () = stop.cancelled() => {}
                () = server.snapshots.changed.notified() => {}
                () = tokio::time::sleep(PAUSE) => {}
                Some(chore) = running.next() => { begun.remove(&chore); }
            }
        }
        for progress in server.snapshots.under_way.lock().values() {
            progress.is_cancelled.store(true, Ordering::Relaxed);
        }
    }
}

/// Tells whether a node is the first one that can change a share: its upkeep falls to that one.
#[must_use]
pub fn is_caretaker(state: &State, node: NodeId, share: ShareId) -> bool {
    let can = |node: &&Node| {
        node.is_live() && matches!(node.troubles.get(&share), None | Some(ShareTrouble::Full))
    };
    state
        .nodes()
        .find(can)
        .is_some_and(|first| first.id == node)
}

fn chores(server: &Server) -> Vec<Chore> {
    let (own, now) = (server.store.node(), server.store.log_time());
    let by_us = SnapshotState::Making(own, server.store.incarnation());
    server.store.with_state(|state| {
        let is_first = state
            .nodes()
            .find(|node| node.is_live())
            .is_some_and(|first| first.id == own);
        let expired = state
            .shadow_sets()
            .filter(|set| is_first && set.expires.is_some_and(|at| at <= now));
        let mut chores: Vec<Chore> = expired.map(|set| Chore::Expire(set.id)).collect();
        for all @ &ShareSnapshots { share, .. } in state.all_snapshots() {
            let is_ours = is_caretaker(state, own, share);
            chores.extend((is_ours && all.is_due(now_s(server))).then_some(Chore::Make(share)));
            for (&time_s, snapshot) in all
                .snapshots
                .iter()
                .filter(|(_, one)| one.content().is_none())
            {
                match (&snapshot.state, server.snapshots.progress(share, time_s)) {
                    (SnapshotState::Removing, Some(work)) => {
                        work.is_cancelled.store(true, Ordering::Relaxed)
                    }
                    (SnapshotState::Removing, None) if is_ours => {
                        chores.push(Chore::Remove(share, time_s))
                    }
                    (making, None)
                        if *making == by_us || (is_ours && state.is_abandoned(snapshot)) =>
                    {
                        chores.push(Chore::GiveUp(share, time_s));
                    }
                    _ => {}
                }
            }
        }
        chores
    })
}

async fn attempt(server: &Arc<Server>, chore: Chore, [making, removing]: &[Semaphore; 2]) -> Chore {
    let done = match chore {
        Chore::Make(share) => make(server, share, making).await,
        Chore::GiveUp(share, time_s) => {
            change(server, share, SnapshotCommand::Remove(time_s)).await
        }
        Chore::Remove(share, time_s) => remove(server, share, time_s, removing).await,
        Chore::Expire(set) => propose(server, Command::Shadow(set, ShadowCommand::Expire)).await,
    };
    match done {
        // A snapshot that is due again at once was removed by the retention rule: no busy loop.
        Ok(()) if matches!(chore, Chore::Make(_)) && chores(server).contains(&chore) => {
            tokio::time::sleep(RETRY).await;
        }
        Ok(()) => {}
        Err(
            error @ (SnapshotError::Unavailable(_)
            | SnapshotError::Rejected(persistence_model::Rejection::LimitReached)),
        ) => {
            tracing::warn!(?chore, %error, "snapshot maintenance failed, retrying in one minute");
            tokio::time::sleep(RETRY).await;
        }
        // Another node was faster.
        Err(SnapshotError::Rejected(_)) => tokio::time::sleep(PAUSE).await,
    }
    chore
}

async fn make(
    server: &Arc<Server>,
    share: ShareId,
    places: &Semaphore,
) -> Result<(), SnapshotError> {
    let _place = places.acquire().await;
    let over_limit = |state: &State| Some(state.snapshots_of(share)?.over_cephfs_limit());
    for time_s in server.store.with_state(over_limit).unwrap_or_default() {
        change(server, share, SnapshotCommand::Remove(time_s)).await?;
    }
    let (_, task) = begin(server, share, SnapshotOrigin::Schedule, CACHE_WAIT).await?;
    task.await
        .map_err(|error| SnapshotError::Unavailable(error.to_string()))
}

async fn remove(
    server: &Server,
    share: ShareId,
    time_s: u64,
    places: &Semaphore,
) -> Result<(), SnapshotError> {
    let _place = places.acquire().await;
    let order = server.store.with_state(|state| {
        let Snapshot { volume, method, .. } = state
            .snapshot_at(share, time_s)
            .filter(|one| one.state == SnapshotState::Removing)?;
        Some(SnapshotOrder::new(
            state.share(share)?.clone(),
            time_s,
            *volume,
            (*method)?,
        ))
    });
    if let Some(order) = order {
        let maker = server.snapshots.means()?.maker;
        call_maker(move || maker.remove(&order))
            .await
            .map_err(SnapshotError::Unavailable)?;
    }
    change(server, share, SnapshotCommand::Forget(time_s)).await
}
