//! Shows the entries of a directory's log.

use std::io;
use std::path::Path;

use openraft::EntryPayload;

use crate::codec::Kind;
use crate::layout;
use crate::storage::log::scan::{Contents, EntryPlace};
use crate::storage::log::{self, record};
use crate::types::Entry;

use super::replay::{caches, known_commit};
use super::{DataDirectory, OfflineError, failed};

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEntry {
    /// Its place in the log.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The leader that wrote it.
    pub leader: u64,
    /// Log time, for commands.
    pub time_ms: u64,
    /// Its class, or what else it is.
    pub what: String,
    /// The command.
    pub command: Vec<u8>,
    /// This node knows that the entry was committed.
    pub is_known_committed: bool,
}

impl LogEntry {
    pub(super) fn of(entry: &Entry, is_known_committed: bool) -> Self {
        let (what, time_ms, command) = match &entry.payload {
            EntryPayload::Blank => ("blank".to_owned(), 0, Vec::new()),
            EntryPayload::Normal(command) => (
                format!("{:?}", command.class).to_lowercase(),
                command.time_ms,
                command.data.0.to_vec(),
            ),
            EntryPayload::Membership(members) => (format!("members {members}"), 0, Vec::new()),
        };
        Self {
            index: entry.log_id.index,
            term: entry.log_id.leader_id.term,
            leader: entry.log_id.leader_id.node_id,
            time_ms,
            what,
            command,
            is_known_committed,
        }
    }
}

/// Passes each entry of a directory's log to `show`, until `show` fails.
///
/// # Errors
/// As [`check`](super::check); or the log is corrupt after the entries that were shown.
pub fn dump_log(
    dir: &Path,
    mut show: impl FnMut(LogEntry) -> io::Result<()>,
) -> Result<(), OfflineError> {
    let place = DataDirectory::open(dir)?;
    let folder = place.dir.join(log::FOLDER);
    let (log, damage) = place.read_log(place.known_owner()?)?;
    let committed = known_commit(&log, &caches(&place)?);
    for entry in &log.entries {
        let is_known_committed = Some(entry.log_id.index) <= committed;
        show(LogEntry::of(&read_entry(&log, entry)?, is_known_committed))
            .map_err(failed("print the contents of", &folder))?;
    }
    match damage {
        Some(text) => Err(OfflineError::Refused(format!(
            "the remaining entries cannot be read: {text}"
        ))),
        None if log.segments.is_empty() => Err(OfflineError::Refused(format!(
            "{} contains no readable Raft log file",
            folder.display()
        ))),
        None => Ok(()),
    }
}

/// Reads an entry that a scan has found.
pub(super) fn read_entry(log: &Contents, place: &EntryPlace) -> Result<Entry, OfflineError> {
    let corrupt = |because: &dyn std::fmt::Display| {
        let index = place.log_id.index;
        OfflineError::Refused(format!("the Raft log entry {index} is {because}"))
    };
    let mut segments = log.segments.iter();
    let segment = segments.find(|segment| segment.number == place.at.segment());
    let segment = segment.ok_or_else(|| corrupt(&"in no file"))?;
    let mut bytes = vec![0; record::padded(place.bytes as usize)];
    segment
        .file
        .read_exact_at(&mut bytes, u64::from(place.at.offset()))
        .map_err(failed("read", &segment.path))?;
    for (byte, right) in &log.corrections {
        let at = byte.0.checked_sub(place.at.0).map(usize::try_from);
        if let Some(wrong) = at.and_then(|at| bytes.get_mut(at.ok()?)) {
            *wrong = *right;
        }
    }
    let (_, _, envelope) = record::read(&bytes, place.at)
        .and_then(|record| record::split_entry(record.payload))
        .ok_or_else(|| corrupt(&"corrupt"))?;
    layout::decode(Kind::Entry, envelope).map_err(|err| corrupt(&err))
}
