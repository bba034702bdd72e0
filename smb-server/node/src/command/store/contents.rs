//! `store dump` and `store backup`: the contents of a stopped node's database. The state always
//! comes from [`offline::read`], which applies the Raft log first.

use std::{collections::BTreeMap, io, os::unix::fs::OpenOptionsExt as _, path::Path};

use holdfast_base::exit::{CANNOT_CREATE, DATA, Failure, IO};
use holdfast_cli::command::{say, say_json, warn};
use persistence::offline::{self, LogEntry, Replayed};
use serde::Serialize;

use super::{DumpArgs, DumpWhat, StoreBackupArgs, failure, records};
use crate::command::backup::{BackupView, INCOMPLETE};

/// Entries of unknown commit that a text report lists. JSON has all of them.
const LISTED_MAX: usize = 20;

/// How far a stopped node's state is, and what is uncertain about its end.
#[derive(Debug, Serialize)]
pub(super) struct LogEnd {
    /// The last entry in the state.
    replayed: u64,
    replayed_term: u64,
    commit_unknown: Vec<DumpLine>,
    incomplete: Option<String>,
}

impl LogEnd {
    pub(super) fn of(state: &Replayed) -> Self {
        Self {
            replayed: state.index,
            replayed_term: state.term,
            commit_unknown: state.commit_unknown.iter().map(DumpLine::of).collect(),
            incomplete: state.incomplete.clone(),
        }
    }

    pub(super) fn print(&self) {
        say(&format!(
            "  with the Raft log applied: term {}, entry {}",
            self.replayed_term, self.replayed
        ));
        if let Some(unknown) = self.unknown_commits() {
            say(&format!("  {unknown}:"));
        }
        for entry in self.commit_unknown.iter().take(LISTED_MAX) {
            say(&entry.text());
        }
        if self.commit_unknown.len() > LISTED_MAX {
            say("  `holdfast store dump` lists the others");
        }
    }

    fn unknown_commits(&self) -> Option<String> {
        let (count, last) = (self.commit_unknown.len() as u64, self.replayed);
        let entries = match count.checked_sub(1)? {
            0 => format!("entry {last} is included, but its"),
            more => format!("entries {} to {last} are included, but their", last - more),
        };
        Some(format!("{entries} commit is unknown to this node"))
    }

    /// Fails if acknowledged changes may be missing from `what`.
    fn require_complete(&self, what: &str) -> Result<(), Failure> {
        let Some(because) = &self.incomplete else {
            return Ok(());
        };
        let message = format!(
            "{what} ends at entry {}, and may lack acknowledged changes: {because}. Prefer another \
             node if one survives",
            self.replayed
        );
        Err(Failure::new(DATA, message))
    }
}

/// An entry of the Raft log or a record of the state, without its secrets.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum DumpLine {
    Entry {
        index: u64,
        term: u64,
        leader: u64,
        time_ms: u64,
        what: String,
        command: String,
        bytes: usize,
        commit_unknown: bool,
    },
    Value {
        key: String,
        record: String,
        bytes: usize,
        commit_unknown: bool,
    },
}

impl DumpLine {
    fn of(entry: &LogEntry) -> Self {
        Self::Entry {
            index: entry.index,
            term: entry.term,
            leader: entry.leader,
            time_ms: entry.time_ms,
            what: entry.what.clone(),
            command: persistence::describe_entry(&entry.command),
            bytes: entry.command.len(),
            commit_unknown: !entry.is_known_committed,
        }
    }

    fn print(&self, is_json: bool) -> Result<(), Failure> {
        if is_json {
            return say_json(self);
        }
        say(&self.text());
        Ok(())
    }

    fn text(&self) -> String {
        let (start, bytes, commit_unknown) = match self {
            Self::Entry {
                index,
                term,
                leader,
                time_ms,
                what,
                command,
                bytes,
                commit_unknown,
            } => {
                let place = format!("{index:>10}  term {term:<4} by {leader:<3}");
                let start = format!("{place} at {time_ms:>10} ms  {what:<11} {command}");
                (start, bytes, commit_unknown)
            }
            Self::Value {
                key,
                record,
                bytes,
                commit_unknown,
            } => (format!("{record:<14} {key}"), bytes, commit_unknown),
        };
        let mark = if *commit_unknown {
            ", commit unknown"
        } else {
            ""
        };
        format!("{start} ({bytes} bytes){mark}")
    }
}

pub(super) fn dump(args: &DumpArgs) -> Result<(), Failure> {
    let dir = records(&args.dir);
    match args.what {
        DumpWhat::Log => dump_log(&dir, args.json),
        DumpWhat::State => dump_state(&dir, args.json),
    }
}

fn dump_log(dir: &Path, is_json: bool) -> Result<(), Failure> {
    let shown = offline::dump_log(dir, |entry| {
        let printed = DumpLine::of(&entry).print(is_json);
        printed.map_err(|failure| io::Error::other(failure.message))
    });
    shown.map_err(failure)
}

fn dump_state(dir: &Path, is_json: bool) -> Result<(), Failure> {
    let state = offline::read(dir).map_err(failure)?;
    for (key, value) in &state.values {
        let line = DumpLine::Value {
            key: hex::encode(key),
            record: persistence::describe_key(key),
            bytes: value.len(),
            commit_unknown: state.keys_of_unknown_commit.contains(key),
        };
        line.print(is_json)?;
    }
    let log_end = LogEnd::of(&state);
    log_end.unknown_commits().iter().for_each(|it| warn(it));
    log_end.require_complete("this state")
}

/// What `store backup --json` prints.
#[derive(Debug, Serialize)]
struct BackedUp<'a> {
    #[serde(flatten)]
    backup: &'a BackupView,
    #[serde(flatten)]
    log_end: &'a LogEnd,
}

pub(super) fn backup(args: &StoreBackupArgs) -> Result<(), Failure> {
    if args.to.exists() {
        return Err(Failure::new(
            CANNOT_CREATE,
            format!("{} exists; specify another file", args.to.display()),
        ));
    }
    let state = offline::read(&records(&args.dir)).map_err(failure)?;
    write_backup(&state, &args.to)?;
    let (backup, log_end) = (&BackupView::read(&args.to, args.json)?, &LogEnd::of(&state));
    if args.json {
        say_json(&BackedUp { backup, log_end })?;
    } else {
        backup.print();
        log_end.print();
    }
    log_end.require_complete(&format!("{} was written, but it", args.to.display()))?;
    if !args.json {
        say(
            "the backup was written and verified; it contains password hashes, so store it securely",
        );
    }
    Ok(())
}

fn write_backup(state: &Replayed, to: &Path) -> Result<(), Failure> {
    let io = |e: io::Error| Failure::file("write", to, &e);
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(to)
        .map_err(io)?;
    let made_by = "holdfast store backup, of one node that did not run";
    let notes = [
        ("program", Some(env!("CARGO_PKG_VERSION").to_owned())),
        ("made by", Some(made_by.to_owned())),
        ("commit unknown", LogEnd::of(state).unknown_commits()),
        (INCOMPLETE, state.incomplete.clone()),
    ];
    let notes: BTreeMap<String, String> = notes
        .into_iter()
        .filter_map(|(key, note)| Some((key.to_owned(), note?)))
        .collect();
    let written = state
        .export(notes, io::BufWriter::new(file))
        .map_err(|error| Failure::new(IO, format!("{}: {error}", to.display())))
        .and_then(|(out, _, _)| {
            let file = out.into_inner().map_err(|e| io(e.into_error()))?;
            file.sync_all().map_err(io)
        });
    // A part of a backup is of no use.
    written.inspect_err(|_| drop(std::fs::remove_file(to)))
}
