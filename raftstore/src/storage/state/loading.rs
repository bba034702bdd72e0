//! What a node finds when it starts, or gets as a snapshot: whether it fits the log, and into the
//! machine with it.

use std::any::Any;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::super::log::scan::Contents;
use super::super::records::{Batch, Table};
use super::super::snapshot::{self, SnapshotReader};
use super::super::{Database, key};
use super::{Progress, READ_AHEAD_CHUNKS, READ_AHEAD_ENTRIES, codec};
use crate::codec::Kind;
use crate::machine::Machine;
use crate::types::LogId;

/// How a state fits the log and the newest snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The log goes on from it.
    GoesOn,
    /// It lacks what the log has no longer, or what only the snapshot has.
    Behind,
    /// It holds what the log does not.
    Ahead,
}

/// Compares them. `snapshot`: the last entry of the newest one, if there is one. That of another
/// node is stable before the log says that it covers it; and a log that lost its end may end before
/// one's own.
pub(crate) fn fit(applied: Option<LogId>, snapshot: Option<Option<LogId>>, log: &Contents) -> Fit {
    let beyond_log = snapshot.filter(|last| *last > log.last());
    if beyond_log == Some(applied) || (beyond_log.is_none() && explained(applied, log).is_ok()) {
        Fit::GoesOn
    } else if applied < log.purged || beyond_log.is_some_and(|last| applied < last) {
        Fit::Behind
    } else {
        Fit::Ahead
    }
}

/// Why the log does not go on from a state.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("it lacks entries that the log no longer has (up to {purged:?})")]
    Behind { purged: Option<LogId> },
    #[error("it holds entry {applied}, which the log (up to {last:?}) does not")]
    Ahead { applied: LogId, last: Option<LogId> },
}

/// Whether the log goes on from a state that was applied up to here.
pub(crate) fn explained(applied: Option<LogId>, log: &Contents) -> Result<(), Mismatch> {
    let last = log.last();
    match applied {
        _ if applied < log.purged => Err(Mismatch::Behind { purged: log.purged }),
        Some(applied) if Some(applied) == log.purged => Ok(()),
        Some(applied) => {
            let first = log.entries.front().map_or(0, |first| first.log_id.index);
            let at = usize::try_from(applied.index.saturating_sub(first)).unwrap_or(usize::MAX);
            match log.entries.get(at) {
                Some(place) if place.log_id == applied => Ok(()),
                _ => Err(Mismatch::Ahead { applied, last }),
            }
        }
        None => Ok(()),
    }
}

/// Repeats an installation that was cut short. If its file is corrupt or gone, the half-filled
/// state is emptied, and is then rebuilt like any other that is lost.
pub(super) fn resume_installation(database: &Database) -> io::Result<()> {
    let what = "the installation mark";
    let Some(name) = database.read::<String>(Kind::Installing, key::INSTALLING, what)? else {
        return Ok(());
    };
    let path = database.dir().join(snapshot::FOLDER).join(name);
    match snapshot::verify(database.disk(), &path, database.cluster()) {
        Ok(_) => fill(database, &path).map(drop),
        Err(err) if matches!(err.kind(), ErrorKind::InvalidData | ErrorKind::NotFound) => {
            tracing::warn!(%err, "the Raft snapshot that was being installed is unusable");
            database.clear_state()
        }
        Err(err) => Err(err),
    }
}

/// Replaces the state by a snapshot file and removes the installation mark. Can be repeated.
pub(super) fn fill(database: &Database, path: &Path) -> io::Result<Progress> {
    let (mut reader, head) = SnapshotReader::open(database.disk(), path)?;
    let mut batch = Batch::default();
    batch.clear(Table::State);
    // A state that is only half filled must not pass for anything.
    batch.delete(Table::Meta, key::APPLIED);
    database.write(batch, false)?;
    while let Some(piece) = reader.piece()? {
        let mut batch = Batch::default();
        for (key, value) in piece {
            batch.put(Table::State, &key.0[..], codec::wrap(Kind::Value, &value.0));
        }
        database.write(batch, false)?;
    }
    let progress = Progress::of(&head);
    let mut batch = Batch::default();
    batch.put(
        Table::Meta,
        key::APPLIED,
        codec::encode(Kind::Applied, &progress).map_err(io::Error::other)?,
    );
    batch.put(
        Table::Meta,
        key::LEADERSHIPS,
        codec::encode(Kind::Leaderships, &head.leaderships).map_err(io::Error::other)?,
    );
    batch.delete(Table::Meta, key::INSTALLING);
    database.write(batch, true)?;
    Ok(progress)
}

pub(super) enum LoadError {
    Damaged(io::Error),
    Refused(String),
}

/// Hands the whole state to the machine. Reading and checking go on in a thread of their own
/// meanwhile, except in a simulation.
pub(super) fn load(database: &Database, machine: &dyn Machine) -> Result<(), LoadError> {
    let entries = || {
        database.scan(Table::State).map(|item| {
            let (key, value) = item?;
            let value = codec::unwrap(Kind::Value, &value)
                .map_err(|err| database.damaged(&name_of(&key), &err))?
                .to_vec();
            Ok((key.into_vec(), value))
        })
    };
    if database.environment().simulated {
        return load_from(entries(), machine);
    }
    std::thread::scope(|scope| {
        let (give, take) = std::sync::mpsc::sync_channel(READ_AHEAD_CHUNKS);
        let read = move || {
            let mut entries = entries();
            loop {
                let chunk: Vec<io::Result<(Vec<u8>, Vec<u8>)>> =
                    entries.by_ref().take(READ_AHEAD_ENTRIES).collect();
                // The receiver is gone after damage, or when the machine refuses.
                if chunk.is_empty() || give.send(chunk).is_err() {
                    return;
                }
            }
        };
        match std::thread::Builder::new()
            .name("state-read".to_owned())
            .spawn_scoped(scope, read)
        {
            Ok(_) => load_from(take.into_iter().flatten(), machine),
            Err(err) => Err(LoadError::Damaged(err)),
        }
    })
}

pub(super) fn load_from(
    entries: impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>>,
    machine: &dyn Machine,
) -> Result<(), LoadError> {
    let mut damage = None;
    let mut sound = entries.map_while(|read| read.map_err(|err| damage = Some(err)).ok());
    let loaded = machine.load(&mut sound);
    drop(sound);
    match damage {
        Some(err) => Err(LoadError::Damaged(err)),
        None => loaded.map_err(LoadError::Refused),
    }
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "for an unknown reason".to_owned())
}

pub(super) fn name_of(key: &[u8]) -> String {
    format!("the state's value of key {}", key.escape_ascii())
}
