//! Dump and backup for a caller that has no machine at hand. The state is then available only if
//! no command of the log is left to apply, as after a clean stop.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{OfflineError, Replayed, dump_log, failed, replay};
use crate::backup::{BackupHead, BackupSize};
use crate::machine::{KeyChange, Machine};

/// The part to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum What {
    /// Entries of the log.
    Log,
    /// Keys of the state.
    State,
}

/// One line of a dump.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// A log entry.
    Entry {
        /// Its place in the log.
        index: u64,
        /// Its term.
        term: u64,
        /// The leader that wrote it.
        leader: u64,
        /// Log time, for commands.
        time_ms: u64,
        /// Its class, or what else it is.
        what: String,
        /// The command.
        command: Vec<u8>,
    },
    /// A key of the state.
    Value {
        /// The key.
        key: Vec<u8>,
        /// Its value.
        value: Vec<u8>,
    },
}

/// Passes each entry of the log, or each key of the state, to `show`, until `show` fails.
///
/// # Errors
/// As [`dump_log`] and [`export`].
pub fn dump(
    dir: &Path,
    what: What,
    mut show: impl FnMut(Line) -> io::Result<()>,
) -> Result<(), OfflineError> {
    match what {
        What::Log => dump_log(dir, |entry| {
            show(Line::Entry {
                index: entry.index,
                term: entry.term,
                leader: entry.leader,
                time_ms: entry.time_ms,
                what: entry.what,
                command: entry.command,
            })
        }),
        What::State => (whole_state(dir)?.values.into_iter())
            .try_for_each(|(key, value)| show(Line::Value { key, value }))
            .map_err(failed("print the contents of", dir)),
    }
}

/// Writes a backup of a stopped node's state.
///
/// # Errors
/// As [`replay`]; or the state needs a machine to apply the log, or may be incomplete; or `out`
/// fails.
pub fn export<W: io::Write>(
    dir: &Path,
    notes: BTreeMap<String, String>,
    out: W,
) -> Result<(W, BackupHead, BackupSize), OfflineError> {
    let written = whole_state(dir)?.export(notes, out);
    written.map_err(|err| OfflineError::Refused(err.to_string()))
}

fn whole_state(dir: &Path) -> Result<Replayed, OfflineError> {
    let absent = Absent::default();
    let state = replay(dir, &absent)?;
    let is_needed = absent.is_needed.into_inner();
    let needed = is_needed.then_some("its Raft log has commands that the state database lacks");
    match state.incomplete.as_deref().or(needed) {
        Some(because) => Err(OfflineError::Refused(format!(
            "{} needs `offline::replay` with its machine: {because}",
            dir.display()
        ))),
        None => Ok(state),
    }
}

/// Notes whether a real machine would have had to apply a command.
#[derive(Default)]
struct Absent {
    is_needed: AtomicBool,
}

impl Machine for Absent {
    fn apply(&self, _index: u64, _time_ms: u64, _command: &[u8]) -> Vec<u8> {
        self.is_needed.store(true, Ordering::Relaxed);
        Vec::new()
    }

    fn take_changes(&self) -> Vec<KeyChange> {
        Vec::new()
    }

    fn load(&self, _entries: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<(), String> {
        Ok(())
    }

    fn applied(&self, _index: u64) {}
}
