//! A node reports its own crashes, and ends its own quarantine.
//!
//! Only the node can tell a crash from an orderly stop without quorum. It keeps a file for each
//! incarnation, which it removes when it stops in order or has reported the crash. A restored copy
//! of such a file is no crash.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use holdfast_base::{clock::unix_s, config::Config, data::sealed, may_hang, peers};
use persistence::{Store, StoreError};
use persistence_model::{Command, Incarnation, IncidentCommand, NodeId, Outcome};
use tokio_util::sync::CancellationToken;

use crate::observer::calls::Condition;

const PREFIX: &str = "running-";
/// Pause before a report is repeated, and between two checks of a quarantine.
const PAUSE: Duration = Duration::from_secs(1);
const ASK_MAX: Duration = Duration::from_secs(3);

/// The incarnations that have not stopped in order, and are not reported yet.
#[must_use]
pub fn unreported(data_dir: &Path) -> BTreeSet<Incarnation> {
    let files = fs::read_dir(data_dir).into_iter().flatten().flatten();
    files
        .filter_map(|file| {
            let number = file
                .file_name()
                .to_str()?
                .strip_prefix(PREFIX)?
                .parse()
                .ok()?;
            let read = sealed::read(&file.path());
            // A node can read the files that it has written.
            let of_copy = [io::ErrorKind::InvalidData, io::ErrorKind::PermissionDenied];
            let is_copy = read.is_err_and(|error| of_copy.contains(&error.kind()));
            (!is_copy).then_some(number)
        })
        .map(Incarnation)
        .collect()
}

/// Proposes a change of the incidents.
///
/// # Errors
/// There is no quorum.
pub async fn propose(store: &Store, command: IncidentCommand) -> Result<Outcome, StoreError> {
    store.propose(Command::Incident(command)).await
}

/// Runs until `stop` fires. If `orderly` has not fired by then, this run counts as a crash.
pub async fn run(
    store: Store,
    config: Arc<Config>,
    stop: CancellationToken,
    orderly: CancellationToken,
) {
    let (mut pending, mut service) = (unreported(&config.data_dir), store.watch_service());
    let mut current = None;
    while !stop.is_cancelled() {
        let incarnation = service.borrow_and_update().incarnation;
        if incarnation != current {
            pending.extend(std::mem::replace(&mut current, incarnation));
            if let Some(new) = current {
                mark(&config.data_dir, new, true).await;
            }
        }
        let step = async {
            if current.is_none() || settle(&store, &config, &mut pending).await {
                return service.changed().await;
            }
            tokio::time::timeout(PAUSE, service.changed())
                .await
                .unwrap_or(Ok(()))
        };
        if let Some(Err(_)) = stop.run_until_cancelled(step).await {
            stop.cancelled().await;
        }
    }
    if let Some(last) = current.filter(|_| orderly.is_cancelled()) {
        mark(&config.data_dir, last, false).await;
    }
}

/// Reports the crashes, and ends a quarantine that is due. True: nothing is left to do.
async fn settle(store: &Store, config: &Config, pending: &mut BTreeSet<Incarnation>) -> bool {
    let (node, now, quarantine_s) = (
        store.node(),
        unix_s(SystemTime::now()),
        config.takeover.quarantine_s,
    );
    while let Some(&incarnation) = pending.first() {
        // A length of 0 begins the count anew.
        let is_own_fault = quarantine_s > 0 && was_outlived(store, incarnation).await;
        let quarantine_s = if is_own_fault { quarantine_s } else { 0 };
        if propose(
            store,
            IncidentCommand::Crashed {
                node,
                incarnation,
                unix_s: now,
                quarantine_s,
            },
        )
        .await
        .is_err()
        {
            return false;
        }
        tracing::warn!(
            "this node had crashed or was declared dead: `holdfast failovers` shows the effect on its clients"
        );
        pending.pop_first();
        mark(&config.data_dir, incarnation, false).await;
    }
    let Some(until) = store.with_state(|records| records.quarantined_until(node)) else {
        return true;
    };
    // The clock or the configuration may have changed since the quarantine began.
    let is_over = until <= now
        || until - now > quarantine_s
        || !store.with_state(|records| records.can_spare(node));
    is_over
        && propose(store, IncidentCommand::EndQuarantine(node))
            .await
            .is_ok()
}

/// Whether another file server has served since before an incarnation began. Otherwise the whole
/// site may have failed, which says nothing about this node.
async fn was_outlived(store: &Store, crashed: Incarnation) -> bool {
    let older = || -> Vec<NodeId> {
        store.with_state(|records| {
            let servers = records
                .nodes()
                .filter(|it| it.is_live() && !it.is_voter_only());
            (servers
                .filter(|it| it.incarnation < crashed)
                .map(|it| it.id))
            .collect()
        })
    };
    let asked = peers::ask_all(store, older(), &Condition, ASK_MAX).await;
    // A node that serves again after a restart has another incarnation by now.
    if store.read_barrier().await.is_err() {
        return false;
    }
    let older = older();
    (asked.answered.iter()).any(|(node, condition)| condition.serving && older.contains(node))
}

async fn mark(data_dir: &Path, incarnation: Incarnation, is_running: bool) {
    let directory = PathBuf::from(data_dir);
    let write = move || -> io::Result<()> {
        let file = directory.join(format!("{PREFIX}{}", incarnation.0));
        if is_running {
            return sealed::write(&file, "");
        }
        fs::remove_file(file)?;
        File::open(directory)?.sync_all()
    };
    if let Ok(Err(error)) = may_hang::start(write).await {
        tracing::warn!(%error, "cannot write to the data directory: crashes of this node may be miscounted");
    }
}
