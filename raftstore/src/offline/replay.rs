//! The state of a node that does not run, as its Raft log defines it. Changes nothing.
//!
//! The state database and the snapshots are caches: each holds the result of a prefix of the log.
//! [`replay`] loads the one that leads furthest, and applies the rest of the log in memory. The log
//! learns of a commit only with its next entry, so its last entries may have been acknowledged
//! without a commit mark. They are applied too, and reported.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use openraft::EntryPayload;
use uuid::Uuid;

use super::check::{read_state, words};
use super::dump::{LogEntry, read_entry};
use super::{DataDirectory, OfflineError, failed};
use crate::codec::{self, Kind};
use crate::machine::Machine;
use crate::storage::completeness::Part;
use crate::storage::log::scan::Contents;
use crate::storage::records::{Records, Table};
use crate::storage::shutdown_marker::{self, Doubt};
use crate::storage::snapshot::{self, SnapshotReader};
use crate::storage::state::{Fit, Progress, explained, fit, panic_text};
use crate::storage::{DATABASE, DirectoryIdentity};
use crate::types::LogId;

type Values = BTreeMap<Vec<u8>, Vec<u8>>;

/// The state of a stopped node after the last entry of its log.
#[derive(Debug)]
#[non_exhaustive]
pub struct Replayed {
    /// The node's cluster.
    pub cluster: Uuid,
    /// The node.
    pub node_id: u64,
    /// The last entry in this state.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// That entry's log time.
    pub time_ms: u64,
    /// The members and their addresses.
    pub members: BTreeMap<u64, String>,
    /// The machine's keys and values.
    pub values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The applied entries of which this node does not know whether they were committed.
    pub commit_unknown: Vec<LogEntry>,
    /// The keys that those entries changed.
    pub keys_of_unknown_commit: BTreeSet<Vec<u8>>,
    /// Why changes that this node acknowledged may be missing.
    pub incomplete: Option<String>,
}

/// Gives the state of a stopped node to `machine`, and applies the whole log to it.
///
/// # Errors
/// As [`check`](super::check); or no file yields a state; or the machine refuses it.
pub fn replay(dir: &Path, machine: &dyn Machine) -> Result<Replayed, OfflineError> {
    let place = DataDirectory::open(dir)?;
    let owner = place.known_owner()?;
    let (log, damage) = place.read_log(owner)?;
    let caches = caches(&place)?;
    let reach = |cache: &Cache| match explained(cache.last(), &log) {
        Ok(()) => (log.last(), cache.last()),
        Err(_) => (cache.last(), cache.last()),
    };
    let start = caches.iter().max_by_key(|cache| reach(cache));
    let Some(start) = start.filter(|start| reach(start).0.is_some()) else {
        return Err(no_state(
            &place,
            damage.unwrap_or_else(|| NO_START.to_owned()),
        ));
    };
    let mut replica = Replica::load(&place, start, machine)?;
    let (mut commit_unknown, mut keys_of_unknown_commit) = (Vec::new(), BTreeSet::new());
    if explained(start.last(), &log).is_ok() {
        replica.apply(&log, known_commit(&log, &caches), |_| {})?;
        keys_of_unknown_commit =
            replica.apply(&log, Some(u64::MAX), |entry| commit_unknown.push(entry))?;
    }
    let Replica {
        progress, values, ..
    } = replica;
    let last = progress.log_id;
    Ok(Replayed {
        cluster: Uuid::from_u128(owner.cluster),
        node_id: owner.node_id,
        index: last.map_or(0, |last| last.index),
        term: last.map_or(0, |last| last.leader_id.term),
        time_ms: progress.time_ms,
        members: progress.members(),
        values,
        commit_unknown,
        keys_of_unknown_commit,
        incomplete: damage.or_else(|| why_incomplete(&place, &log, &caches, last)),
    })
}

/// Loads a stopped node's state database into `stored`, and applies the log up to the same entry to
/// `replayed`. The two machines must then be equal. Returns the entries that were applied: they
/// begin at 0, unless the log was purged and a snapshot takes the place of its beginning.
///
/// # Errors
/// As [`replay`]; or the state database or the log is corrupt.
pub fn replay_from_start(
    dir: &Path,
    stored: &dyn Machine,
    replayed: &dyn Machine,
) -> Result<RangeInclusive<u64>, OfflineError> {
    let place = DataDirectory::open(dir)?;
    let (log, damage) = place.read_log(place.known_owner()?)?;
    if let Some(damage) = damage {
        return Err(no_state(&place, damage));
    }
    let (databases, others): (Vec<_>, Vec<_>) = caches(&place)?
        .into_iter()
        .filter(|cache| explained(cache.last(), &log).is_ok())
        .partition(|cache| matches!(cache.source, Source::Database));
    let start = others.iter().min_by_key(|cache| cache.last());
    let (Some(database), Some(start)) = (databases.first(), start) else {
        return Err(no_state(&place, NO_START.to_owned()));
    };
    Replica::load(&place, database, stored)?;
    let last = database.last().map(|last| last.index);
    Replica::load(&place, start, replayed)?.apply(&log, last, |_| {})?;
    Ok(start.last().map_or(0, |last| last.index + 1)..=last.unwrap_or(0))
}

const NO_START: &str = "no intact state database or Raft snapshot matches the Raft log";

fn no_state(place: &DataDirectory, because: String) -> OfflineError {
    OfflineError::NoState {
        path: place.dir.clone(),
        because,
    }
}

/// The result of a prefix of the log.
pub(super) struct Cache {
    source: Source,
    progress: Progress,
}

enum Source {
    /// The state before entry 0.
    Empty,
    Snapshot(PathBuf),
    Database,
}

impl Cache {
    fn last(&self) -> Option<LogId> {
        self.progress.log_id
    }
}

/// The caches of a directory that are intact.
pub(super) fn caches(place: &DataDirectory) -> Result<Vec<Cache>, OfflineError> {
    let mut caches = vec![Cache {
        source: Source::Empty,
        progress: Progress::default(),
    }];
    let cluster = place.known_owner()?.cluster;
    let folder = place.dir.join(snapshot::FOLDER);
    for path in place.disk.list(&folder).map_err(failed("list", &folder))? {
        if path.extension().is_none()
            && let Ok(head) = snapshot::verify(place.disk.as_ref(), &path, cluster)
        {
            caches.push(Cache {
                source: Source::Snapshot(path),
                progress: Progress::of(&head),
            });
        }
    }
    let mut problems = Vec::new();
    let progress = Records::open_to_read(&place.dir.join(DATABASE))
        .ok()
        .and_then(|database| read_state(place, &database, &mut 0, &mut problems));
    // Without an applied mark, a snapshot was being installed.
    caches.extend(
        progress
            .filter(|progress| problems.is_empty() && progress.log_id.is_some())
            .map(|progress| Cache {
                source: Source::Database,
                progress,
            }),
    );
    Ok(caches)
}

/// Tells whether the node is the only member of its cluster, by the end of its log.
pub(super) fn is_only_member(place: &DataDirectory, log: &Contents) -> Result<bool, OfflineError> {
    let caches = caches(place)?;
    let usable = caches.iter().filter(|it| explained(it.last(), log).is_ok());
    let Some(start) = usable.max_by_key(|cache| cache.last()) else {
        return Ok(false);
    };
    let mut members: Vec<u64> = start.progress.members().into_keys().collect();
    for entry in (log.entries.iter()).filter(|entry| Some(entry.log_id) > start.last()) {
        if let EntryPayload::Membership(new) = read_entry(log, entry)?.payload {
            members = new.nodes().map(|(id, _)| *id).collect();
        }
    }
    Ok(members == [place.known_owner()?.node_id])
}

/// The last entry that is known to be committed: a cache holds only such entries.
pub(super) fn known_commit(log: &Contents, caches: &[Cache]) -> Option<u64> {
    let cached = caches.iter().map(Cache::last);
    let in_log = cached.filter(|last| explained(*last, log).is_ok());
    let last = in_log.chain([log.committed]).max().flatten();
    last.map(|last| last.index)
}

/// Why a state that ends at `reached` may lack what the node acknowledged, though no file of the
/// log is corrupt.
fn why_incomplete(
    place: &DataDirectory,
    log: &Contents,
    caches: &[Cache],
    reached: Option<LogId>,
) -> Option<String> {
    let last_run = shutdown_marker::judge(place.mark().as_ref(), &place.boot_id);
    let snapshots = caches
        .iter()
        .filter(|cache| matches!(cache.source, Source::Snapshot(_)));
    let is_ahead = fit(reached, snapshots.map(Cache::last).max(), log) == Fit::Ahead;
    if last_run.doubt.is_some_and(Doubt::is_void) {
        Some("this node was about to discard its data and resynchronize".to_owned())
    } else if log.segments.is_empty() {
        Some(format!("{} are missing", Part::Log))
    } else if reached < log.last() {
        Some(NO_START.to_owned())
    } else {
        (is_ahead && last_run.pages_kept).then(|| format!("{} are missing", Part::LogEnd))
    }
}

/// A machine, with the keys and values that a state database would hold for it.
struct Replica<'a> {
    place: &'a DataDirectory,
    machine: &'a dyn Machine,
    progress: Progress,
    values: Values,
}

impl<'a> Replica<'a> {
    fn load(
        place: &'a DataDirectory,
        cache: &Cache,
        machine: &'a dyn Machine,
    ) -> Result<Self, OfflineError> {
        let values = match &cache.source {
            Source::Empty => Values::new(),
            Source::Snapshot(path) => snapshot_values(place, path).map_err(failed("read", path))?,
            Source::Database => database_values(place)?,
        };
        let mut copies = values.iter().map(|(k, v)| (k.clone(), v.clone()));
        machine
            .load(&mut copies)
            .map_err(|because| not_understood(place, because))?;
        machine.applied(cache.last().map_or(0, |last| last.index));
        Ok(Self {
            place,
            machine,
            progress: cache.progress.clone(),
            values,
        })
    }

    /// Applies the next entries up to the index `last`, and passes each to `applied`. Returns the
    /// keys that they changed.
    fn apply(
        &mut self,
        log: &Contents,
        last: Option<u64>,
        mut applied: impl FnMut(LogEntry),
    ) -> Result<BTreeSet<Vec<u8>>, OfflineError> {
        let done = self.progress.log_id.map(|done| done.index);
        let next = log.entries.iter().filter(|place| {
            let index = Some(place.log_id.index);
            done < index && index <= last
        });
        for place in next {
            let entry = read_entry(log, place)?;
            let apply = || self.progress.apply(&entry, self.machine);
            catch_unwind(AssertUnwindSafe(apply))
                .map_err(|panic| not_understood(self.place, panic_text(panic.as_ref())))?;
            applied(LogEntry::of(&entry, false));
        }
        let mut changed = BTreeSet::new();
        for (key, value) in self.machine.take_changes() {
            let before = match &value {
                Some(value) => self.values.insert(key.clone(), value.clone()),
                None => self.values.remove(&key),
            };
            changed.extend((before != value).then_some(key));
        }
        self.machine
            .applied(self.progress.log_id.map_or(0, |last| last.index));
        Ok(changed)
    }
}

fn not_understood(place: &DataDirectory, because: String) -> OfflineError {
    OfflineError::NotUnderstood {
        path: place.dir.clone(),
        because,
    }
}

fn snapshot_values(place: &DataDirectory, path: &Path) -> std::io::Result<Values> {
    let (mut reader, _) = SnapshotReader::open(place.disk.as_ref(), path)?;
    let mut values = Values::new();
    while let Some(piece) = reader.piece()? {
        values.extend(piece.iter().map(|(k, v)| (k.0.to_vec(), v.0.to_vec())));
    }
    Ok(values)
}

fn database_values(place: &DataDirectory) -> Result<Values, OfflineError> {
    let unreadable = |err| no_state(place, words(&err));
    let database = Records::open_to_read(&place.dir.join(DATABASE)).map_err(unreadable)?;
    let values = database.scan(Table::State).map(|item| {
        let (key, value) = item.map_err(unreadable)?;
        let value = codec::unwrap(Kind::Value, &value)
            .map_err(|err| no_state(place, format!("a value is {err}")))?;
        Ok((key.into_vec(), value.to_vec()))
    });
    values.collect()
}

impl DataDirectory {
    pub(super) fn known_owner(&self) -> Result<DirectoryIdentity, OfflineError> {
        self.owner()
            .ok_or_else(|| no_state(self, "no file identifies its node".to_owned()))
    }
}
