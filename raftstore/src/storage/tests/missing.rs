//! Files that vanish, one at a time and together: missing files are named, those that can be
//! rebuilt are, and nothing is taken for a first start.

use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};

use super::*;
use crate::types::Vote;

const DIR: &str = "/node";
const MARK: &str = "/node.member";

/// What a start says.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// The log and the vote are as before, and the state is at this entry.
    AsBefore { applied: u64 },
    /// It starts as a node that never was.
    New,
    /// It does not start, and names these parts.
    Missing(&'static [&'static str]),
    /// It does not start, and names a file of the log.
    Damaged,
}

fn of_member(disk: &SimulatedDisk) -> Opening<'static> {
    Opening {
        member_mark: Some(PathBuf::from(MARK)),
        segment_bytes: 16 << 10,
        ..opening(Path::new(DIR), simulated(disk))
    }
}

fn vote() -> Vote {
    Vote {
        leader_id: LeaderId {
            term: 7,
            node_id: 3,
        },
        committed: false,
    }
}

/// A member that was killed: log 61 to 399 in several files, snapshot at 200, state at 300.
async fn killed_member() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    let (mut log, state) = open_with(of_member(&disk)).unwrap();
    let database = state.database();
    database
        .mark(&Mark::Running {
            boot_id: "boot".to_owned(),
        })
        .unwrap();
    log.blocking_append((1..400).map(entry)).await.unwrap();
    log.save_vote(&vote()).await.unwrap();
    log.purge(entry(60).log_id).await.unwrap();
    set_applied(database, 300);
    let head = snapshot::Head {
        meta: state::tests_meta(entry(200).log_id),
        time_ms: 5,
        ..Default::default()
    };
    let mut writer = snapshot::SnapshotWriter::create(database, &head).unwrap();
    writer.put(b"key", b"value").unwrap();
    writer.finish().unwrap();
    drop((log, state));
    tokio::task::yield_now().await;
    disk.kill();
    disk
}

fn set_applied(database: &Database, index: u64) {
    let mut batch = records::Batch::default();
    batch.put(
        Table::Meta,
        key::APPLIED,
        codec::encode(Kind::Applied, &state::tests_progress(entry(index).log_id)).unwrap(),
    );
    database.write(batch, true).unwrap();
}

fn vanish(disk: &SimulatedDisk, is_gone: impl Fn(&str) -> bool) {
    let process = disk.boot();
    for (path, _) in disk.files() {
        if is_gone(path.to_str().unwrap()) {
            process.remove(&path).unwrap();
        }
    }
    disk.kill();
}

async fn start(disk: &SimulatedDisk) -> Found {
    let opened = open_with(of_member(disk));
    let found = match &opened {
        Err(StartError::Incomplete {
            path,
            node: 1,
            missing,
        }) if path == Path::new(DIR) => {
            let parts: Vec<&str> = missing.split(", ").collect();
            let known = [
                &["last Raft log entries"][..],
                &["identity"],
                &["last-run"],
                &["log"],
                &["last-run", "log"],
                &["identity", "last-run", "log"],
            ];
            let fits = |known: &&[&str]| {
                known.len() == parts.len()
                    && known
                        .iter()
                        .zip(&parts)
                        .all(|(word, part)| part.contains(word))
            };
            Found::Missing(
                known
                    .into_iter()
                    .find(fits)
                    .unwrap_or_else(|| panic!("{missing}")),
            )
        }
        Err(StartError::Damaged { because, .. }) if because.contains("/node/log/") => {
            Found::Damaged
        }
        Err(err) => panic!("{err}"),
        Ok((log, state)) => {
            let (mut log, mut state) = (log.clone(), state.clone());
            let applied = state
                .applied_state()
                .await
                .unwrap()
                .0
                .map_or(0, |log_id| log_id.index);
            let entries: Vec<u64> = log
                .try_get_log_entries(..)
                .await
                .unwrap()
                .iter()
                .map(|entry| entry.log_id.index)
                .collect();
            let vote_now = log.read_vote().await.unwrap();
            if state.database().last_run().doubt == Some(Doubt::New) {
                assert_eq!((applied, entries, vote_now), (0, Vec::new(), None));
                Found::New
            } else {
                assert_eq!((entries, vote_now), ((61..400).collect(), Some(vote())));
                Found::AsBefore { applied }
            }
        }
    };
    drop(opened);
    tokio::task::yield_now().await;
    disk.kill();
    found
}

#[tokio::test(start_paused = true)]
async fn each_missing_file_is_named_or_made_anew() {
    let in_log = |path: &str| path.starts_with("/node/log/");
    let in_db = |path: &str| path.starts_with("/node/db/");
    let in_snapshots = |path: &str| path.starts_with("/node/snapshots/");
    let in_dir = |path: &str| path.starts_with("/node/");
    let log_of = |disk: &SimulatedDisk| -> Vec<String> {
        let files = disk
            .files()
            .into_iter()
            .map(|(path, _)| path.to_str().unwrap().to_owned());
        files
            .filter(|path| path.starts_with("/node/log/") && path.ends_with(".log"))
            .collect()
    };
    type Gone<'a> = Box<dyn Fn(&str) -> bool + 'a>;
    let files = log_of(&killed_member().await);
    assert!(files.len() >= 3, "{files:?}");
    let table: Vec<(&str, Gone<'_>, Found)> = vec![
        (
            "nothing",
            Box::new(|_| false),
            Found::AsBefore { applied: 300 },
        ),
        (
            "the identity",
            Box::new(|path| path == "/node/identity"),
            Found::Missing(&["identity"]),
        ),
        (
            "the mark of the last run",
            Box::new(|path| path == "/node/last-run"),
            Found::Missing(&["last-run"]),
        ),
        (
            "the mark of the member",
            Box::new(|path| path == MARK),
            Found::AsBefore { applied: 300 },
        ),
        ("the log", Box::new(in_log), Found::Missing(&["log"])),
        (
            "the first file of the log that is needed",
            Box::new(|path| path == files[0]),
            Found::Damaged,
        ),
        (
            "one in the middle",
            Box::new(|path| path == files[1]),
            Found::Damaged,
        ),
        (
            "the state",
            Box::new(in_db),
            Found::AsBefore { applied: 200 },
        ),
        (
            "the snapshot",
            Box::new(in_snapshots),
            Found::AsBefore { applied: 300 },
        ),
        (
            "everything",
            Box::new(in_dir),
            Found::Missing(&["identity", "last-run", "log"]),
        ),
        (
            "log and mark of the run",
            Box::new(|path| in_log(path) || path == "/node/last-run"),
            Found::Missing(&["last-run", "log"]),
        ),
        (
            "log and both marks",
            Box::new(|path| in_log(path) || path == "/node/last-run" || path == MARK),
            Found::Missing(&["last-run", "log"]),
        ),
        (
            "all but the state",
            Box::new(|path| !in_db(path) && path != "/node/identity"),
            Found::Missing(&["last-run", "log"]),
        ),
        (
            "all but the snapshot",
            Box::new(|path| !in_snapshots(path) && path != "/node/identity"),
            Found::Missing(&["last-run", "log"]),
        ),
        (
            "all but the log",
            Box::new(|path| !in_log(path) && path != "/node/identity"),
            Found::Missing(&["last-run"]),
        ),
        // Nothing says any more that the node ever was: it gives no vote before it holds what the
        // others do.
        (
            "everything, and the mark beside it",
            Box::new(|_| true),
            Found::New,
        ),
    ];
    for (what, is_gone, expected) in table {
        let disk = killed_member().await;
        vanish(&disk, is_gone);
        assert_eq!(start(&disk).await, expected, "without {what}");
        // What cannot start says so every time, and changes nothing.
        if !matches!(expected, Found::New) {
            assert_eq!(start(&disk).await, expected, "without {what}, again");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_ahead_of_its_log_is_not_thrown_away_unless_the_power_was_lost() {
    for power_lost in [false, true] {
        let disk = killed_member().await;
        {
            let (_log, state) = open_with(of_member(&disk)).unwrap();
            set_applied(state.database(), 500);
        }
        tokio::task::yield_now().await;
        disk.kill();
        if power_lost {
            let opened = open_with(Opening {
                boot_id: "next".to_owned(),
                ..of_member(&disk)
            });
            let mut state = opened.unwrap().1;
            assert_eq!(
                state.applied_state().await.unwrap().0.unwrap().index,
                200,
                "made anew from the snapshot"
            );
            assert_eq!(state.database().last_run().doubt, Some(Doubt::PowerLost));
        } else {
            assert_eq!(
                start(&disk).await,
                Found::Missing(&["last Raft log entries"])
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_refilled_directory_begins_with_nothing_and_keeps_everything_aside() {
    let disk = killed_member().await;
    vanish(&disk, |path| path == "/node/last-run");
    let before = disk
        .files()
        .into_iter()
        .filter(|(path, _)| !path.starts_with("/node/db"))
        .collect::<Vec<_>>();
    let node = DirectoryIdentity {
        cluster: CLUSTER.as_u128(),
        node_id: 1,
    };
    let kept_in = refill::refill(disk.boot().as_ref(), Path::new(DIR), node, "boot").unwrap();
    assert_eq!(kept_in, Path::new("/node/damaged-1"));
    disk.kill();
    let (mut log, mut state) = open_with(of_member(&disk)).unwrap();
    assert_eq!(
        state.database().last_run().doubt,
        Some(Doubt::Repaired),
        "it does not vote, nor count as one that only lost power"
    );
    assert_eq!(
        (
            log.try_get_log_entries(..).await.unwrap(),
            state.applied_state().await.unwrap().0
        ),
        (Vec::new(), None)
    );
    assert_eq!(
        log.read_vote().await.unwrap(),
        Some(vote()),
        "what can be read of the vote still holds"
    );
    let now: Vec<PathBuf> = disk.files().into_iter().map(|(path, _)| path).collect();
    for (path, _) in before
        .iter()
        .filter(|(path, _)| path.starts_with("/node/log") || path.starts_with("/node/snapshots"))
    {
        let kept = kept_in.join(path.strip_prefix(DIR).unwrap());
        assert!(now.contains(&kept), "{} is not kept", path.display());
    }
    drop((log, state));
    tokio::task::yield_now().await;
    disk.kill();
    let again = refill::refill(disk.boot().as_ref(), Path::new(DIR), node, "boot").unwrap();
    assert_eq!(again, Path::new("/node/damaged-2"), "what was kept stays");
}
