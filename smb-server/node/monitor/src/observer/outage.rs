//! Periods in which this node did not serve. If no node did, a failover's time counts from their
//! beginning: the end of a node is declared only when the cluster is back.

use std::{
    fs::File,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use holdfast_base::may_hang;
use persistence::Store;
use persistence_model::{Incarnation, NodeId};

use super::FailoverHistory;

/// In the data directory. Its modification time is the last moment at which this node served while
/// the cluster had clients. It does not exist while there are none, so an idle node writes nothing.
const FILE: &str = "last-served";
const MARK_PAUSE: Duration = Duration::from_secs(5);
/// An end that is declared later after an outage has another cause.
const AFTERMATH: Duration = Duration::from_mins(1);

pub(super) struct Outage {
    began: SystemTime,
    /// None: it lasts.
    ended: Option<Instant>,
    /// The incarnations that were live before it.
    live: Vec<(NodeId, Incarnation)>,
}

impl Outage {
    fn since(store: &Store, began: SystemTime) -> Self {
        let live = store.with_state(|state| {
            let live = state.nodes().filter(|node| node.is_live());
            live.map(|node| (node.id, node.incarnation)).collect()
        });
        Self {
            began,
            ended: None,
            live,
        }
    }

    /// Its beginning, if an incarnation whose end is declared now has ended in it.
    pub(super) fn began_for(&self, ended: (NodeId, Incarnation)) -> Option<SystemTime> {
        let is_recent = self.ended.is_none_or(|at| at.elapsed() < AFTERMATH);
        (is_recent && self.live.contains(&ended)).then_some(self.began)
    }
}

/// Runs until it is dropped.
pub(super) async fn follow(store: &Store, data_dir: &Path, history: &FailoverHistory) {
    let (file, mut service) = (data_dir.join(FILE), store.watch_service());
    let before = file.metadata().and_then(|file| file.modified()).ok();
    let (mut is_marked, mut served, mut is_out) = (before.is_some(), before, false);
    loop {
        if store.lease_valid() {
            if std::mem::take(&mut is_out) {
                history.with_outage(|outage| {
                    outage
                        .iter_mut()
                        .for_each(|outage| outage.ended = Some(Instant::now()));
                });
            }
            served = Some(SystemTime::now());
            let has_clients =
                store.with_state(|state| state.session_count() + state.open_count() > 0);
            if has_clients || is_marked {
                let file = file.clone();
                // A time that is missing costs one figure of the dashboard.
                let mark = move || match has_clients {
                    true => {
                        File::create(file).and_then(|file| file.set_modified(SystemTime::now()))
                    }
                    false => std::fs::remove_file(file),
                };
                _ = may_hang::start(mark).await;
            }
            is_marked = has_clients;
        } else if let Some(began) = served.filter(|_| !is_out) {
            let new = Outage::since(store, began);
            history.with_outage(|outage| *outage = Some(new));
            is_out = true;
        }
        if let Ok(Err(_)) = tokio::time::timeout(MARK_PAUSE, service.changed()).await {
            return;
        }
    }
}
