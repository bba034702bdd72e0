//! Shows what a directory holds, line by line.

use std::io;
use std::path::Path;

use crate::codec::{self, Kind};
use crate::layout;
use crate::storage::log::record;
use crate::storage::log::scan::ScanError;
use crate::storage::records::{Records, Table};
use crate::storage::shutdown_marker::{self};
use crate::storage::{DATABASE, log};
use crate::types::Entry;

use super::check::words;
use super::{DataDirectory, OfflineError, failed, owner_of};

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

/// Shows what a directory holds, line by line, until `show` says that it is enough.
///
/// # Errors
/// As [`check`]; or what should be shown is damaged.
pub fn dump(
    dir: &Path,
    what: What,
    mut show: impl FnMut(Line) -> io::Result<()>,
) -> Result<(), OfflineError> {
    let place = DataDirectory::open(dir)?;
    match what {
        What::Log => dump_log(&place, &mut show),
        What::State => dump_state(&place, &mut show),
    }
}

fn dump_log(
    place: &DataDirectory,
    show: &mut dyn FnMut(Line) -> io::Result<()>,
) -> Result<(), OfflineError> {
    let folder = place.dir.join(log::FOLDER);
    let owner = owner_of(place).ok_or_else(|| {
        OfflineError::Refused(format!(
            "{} contains no readable Raft log file",
            folder.display()
        ))
    })?;
    let mark = shutdown_marker::read(place.disk.as_ref(), &place.dir)
        .ok()
        .flatten();
    let (contents, damage) = match place.scan_log(owner, mark.as_ref()) {
        Ok(contents) => (contents, None),
        Err(ScanError::Damage(damage)) => {
            let text = damage.text();
            (*damage.before, Some(text))
        }
        Err(ScanError::Io(err)) => return Err(failed("read the log in", &folder)(err)),
    };
    for entry in &contents.entries {
        let Some(segment) = contents
            .segments
            .iter()
            .find(|segment| segment.number == entry.at.segment())
        else {
            continue;
        };
        let mut bytes = vec![0; record::padded(entry.bytes as usize)];
        segment
            .file
            .read_exact_at(&mut bytes, u64::from(entry.at.offset()))
            .map_err(failed("read", &segment.path))?;
        let read =
            record::read(&bytes, entry.at).and_then(|record| record::split_entry(record.payload));
        let Some((log_id, time_ms, envelope)) = read else {
            continue;
        };
        let (what, command) =
            match layout::decode::<Entry>(Kind::Entry, envelope).map(|entry| entry.payload) {
                Ok(openraft::EntryPayload::Blank) => ("blank".to_owned(), Vec::new()),
                Ok(openraft::EntryPayload::Normal(command)) => (
                    format!("{:?}", command.class).to_lowercase(),
                    command.data.0.to_vec(),
                ),
                Ok(openraft::EntryPayload::Membership(members)) => {
                    (format!("members {members}"), Vec::new())
                }
                Err(err) => (format!("damaged: {err}"), Vec::new()),
            };
        let (index, term, leader) = (
            log_id.index,
            log_id.leader_id.term,
            log_id.leader_id.node_id,
        );
        show(Line::Entry {
            index,
            term,
            leader,
            time_ms,
            what,
            command,
        })
        .map_err(failed("print the contents of", &folder))?;
    }
    damage.map_or(Ok(()), |text| {
        Err(OfflineError::Refused(format!(
            "the remaining entries cannot be read: {text}"
        )))
    })
}

fn dump_state(
    place: &DataDirectory,
    show: &mut dyn FnMut(Line) -> io::Result<()>,
) -> Result<(), OfflineError> {
    let path = place.dir.join(DATABASE);
    let unreadable = |because: String| {
        OfflineError::Refused(format!("{} cannot be read: {because}", path.display()))
    };
    let database = Records::open_to_read(&path).map_err(|err| unreadable(words(&err)))?;
    for item in database.scan(Table::State) {
        let (key, value) = item.map_err(|err| unreadable(words(&err)))?;
        let value = codec::unwrap(Kind::Value, &value)
            .map_err(|err| unreadable(format!("the value of key {} is {err}", key.escape_ascii())))?
            .to_vec();
        show(Line::Value {
            key: key.into_vec(),
            value,
        })
        .map_err(failed("print the contents of", &path))?;
    }
    Ok(())
}
