//! A data directory whose node does not run: looked at, shown, repaired.
//!
//! [`check`] reads every byte and changes nothing. [`replay`] is the only source of the state.
//! [`repair`] does only what is safe, and keeps everything that it takes out of the way: it has the
//! state made anew from snapshot and log, or has the node forget what it holds and get it from the
//! others. It never guesses: a log that is damaged in the middle is not cut off, because what came
//! after it may have been promised.

mod check;
mod dump;
mod export;
mod repair;
mod replay;
mod without_machine;

pub use check::check;
pub use dump::{LogEntry, dump_log};
pub use repair::{Plan, RepairStep, plan, repair};
pub use replay::{Replayed, replay, replay_from_start};
pub use without_machine::{Line, What, dump, export};

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Serialize, Serializer};
use uuid::Uuid;

use crate::codec::{self, Kind};
use crate::environment::{Disk, Environment, OpenFile, boot};
use crate::storage::completeness::{self, Marked, Part, member_mark};
use crate::storage::log::record;
use crate::storage::log::scan::{self, Contents, ScanError};
use crate::storage::shutdown_marker::{self, Mark};
use crate::storage::{DATABASE, DirectoryIdentity, IDENTITY, log};

/// Why the directory cannot be looked at or repaired.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// It is not there.
    #[error("{0} does not exist; specify the directory of a node's database")]
    Missing(PathBuf),
    /// It holds no node's records.
    #[error(
        "{0} is not a node's database: it has neither a Raft log nor a state; specify the \
         directory `records` in a node's data_dir"
    )]
    Foreign(PathBuf),
    /// It was a member's.
    #[error(
        "this node is a member, but its database is missing from {0}. If the files are on an \
         unmounted disk or in a copy, restore them. If they are lost and other nodes of the \
         cluster are running, resynchronize this node with `holdfast serve --refill`"
    )]
    Lost(PathBuf),
    /// A node works on it.
    #[error("{0} is in use: stop its node first")]
    InUse(PathBuf),
    /// A file cannot be read or written.
    #[error("cannot {what} {path}: {source}")]
    Io {
        /// The operation that was tried.
        what: &'static str,
        /// With which file.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// None of its files yields a state.
    #[error(
        "the state in {path} cannot be read: {because}. Run `holdfast store check` for details, \
         and use another node or a backup"
    )]
    NoState {
        /// The directory.
        path: PathBuf,
        /// The cause.
        because: String,
    },
    /// The machine refuses the stored state or an entry.
    #[error(
        "this version cannot use the data in {path}: {because}. Use the version that wrote it, or \
         a newer one"
    )]
    NotUnderstood {
        /// The directory.
        path: PathBuf,
        /// The machine's reason.
        because: String,
    },
    /// The repair would lose what only other nodes may hold.
    #[error("{0}")]
    Refused(String),
}

/// What a file is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// Cluster and node.
    Identity,
    /// The mark of the last run.
    ShutdownMarker,
    /// A part of the log.
    Log,
    /// The database of the state, which is several files.
    State,
    /// A snapshot.
    Snapshot,
}

/// One file, or the database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FileReport {
    /// Where it is.
    pub path: PathBuf,
    /// What it is for.
    pub kind: FileKind,
    /// Its length.
    pub bytes: u64,
    /// What it holds: log records, keys of the state, entries of a snapshot.
    pub records: u64,
    /// The problems found in it.
    pub problems: Vec<String>,
}

/// What a directory holds, and what is wrong with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The directory.
    pub dir: PathBuf,
    /// Its cluster.
    #[serde(serialize_with = "as_text")]
    pub cluster: Option<Uuid>,
    /// Its node.
    pub node: Option<u64>,
    /// The term of the vote.
    pub term: Option<u64>,
    /// For whom the node voted.
    pub voted_for: Option<u64>,
    /// First and last entry of the log.
    pub first: Option<u64>,
    /// The last entry of the log.
    pub last: Option<u64>,
    /// The last entry that was purged.
    pub purged: Option<u64>,
    /// The last entry that is known to be committed.
    pub committed: Option<u64>,
    /// The last entry that the state holds.
    pub applied: Option<u64>,
    /// The last entry that a good snapshot holds.
    pub snapshot: Option<u64>,
    /// The last run ended cleanly.
    pub clean_stop: bool,
    /// Why the node would not vote at first.
    pub doubt: Option<String>,
    /// Its files.
    pub files: Vec<FileReport>,
    /// What does not fit together.
    pub problems: Vec<String>,
    #[serde(skip)]
    missing: Vec<Part>,
    #[serde(skip)]
    holds_more: bool,
    #[serde(skip)]
    has_unfit_state: bool,
}

fn as_text<S: Serializer>(id: &Option<Uuid>, serializer: S) -> Result<S::Ok, S::Error> {
    id.map(|id| id.to_string()).serialize(serializer)
}

impl Report {
    /// Tells whether nothing is wrong.
    pub fn is_sound(&self) -> bool {
        self.problems.is_empty() && self.files.iter().all(|file| file.problems.is_empty())
    }

    fn is_bad(&self, kind: FileKind) -> bool {
        self.files
            .iter()
            .any(|file| file.kind == kind && !file.problems.is_empty())
    }
}

/// The parts of a directory that an inspection needs.
struct DataDirectory {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    boot_id: String,
    marked: Marked,
    _claim: Box<dyn std::any::Any + Send + Sync>,
}

fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> OfflineError {
    let path = path.to_owned();
    move |source| OfflineError::Io { what, path, source }
}

impl DataDirectory {
    fn open(dir: &Path) -> Result<Self, OfflineError> {
        let disk = Environment::default().disk;
        let mark = member_mark(dir);
        let marked =
            completeness::read_mark(disk.as_ref(), &mark).map_err(failed("read", &mark))?;
        match (dir.is_dir(), marked) {
            (false, Marked::No) => return Err(OfflineError::Missing(dir.to_owned())),
            (false, _) => return Err(OfflineError::Lost(dir.to_owned())),
            (true, Marked::No)
                if !dir.join(log::FOLDER).is_dir() && !dir.join(DATABASE).is_dir() =>
            {
                return Err(OfflineError::Foreign(dir.to_owned()));
            }
            (true, _) => {}
        }
        let claim = disk.claim(dir).map_err(|err| match err.kind() {
            io::ErrorKind::WouldBlock => OfflineError::InUse(dir.to_owned()),
            _ => failed("claim", dir)(err),
        })?;
        let boot_id = boot::surroundings(&dir.join(log::FOLDER));
        Ok(Self {
            dir: dir.to_owned(),
            disk,
            boot_id,
            marked,
            _claim: claim,
        })
    }

    /// The directory's owner, from any file that names it.
    fn owner(&self) -> Option<DirectoryIdentity> {
        let marked = if let Marked::Node(node) = self.marked {
            Some(node)
        } else {
            None
        };
        let by_file = self.identity().ok().flatten().map(|(identity, _)| identity);
        by_file
            .or_else(|| {
                owner_of(self).map(|(cluster, node_id)| DirectoryIdentity { cluster, node_id })
            })
            .or(marked)
    }

    fn identity(&self) -> io::Result<Option<(DirectoryIdentity, u64)>> {
        let path = self.dir.join(IDENTITY);
        let bytes = match read_all(self.disk.as_ref(), &path) {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err),
        };
        codec::decode(Kind::Identity, &bytes)
            .map(|identity| Some((identity, bytes.len() as u64)))
            .map_err(|err| io::Error::new(io::ErrorKind::InvalidData, err))
    }

    /// The run marker, if it can be read.
    fn mark(&self) -> Option<Mark> {
        let mark = shutdown_marker::read(self.disk.as_ref(), &self.dir);
        mark.ok().flatten()
    }

    /// The log as far as it can be read, and the corruption that ends it.
    fn read_log(
        &self,
        owner: DirectoryIdentity,
    ) -> Result<(Contents, Option<String>), OfflineError> {
        match self.scan_log((owner.cluster, owner.node_id), self.mark().as_ref()) {
            Ok(contents) => Ok((contents, None)),
            Err(ScanError::Damage(damage)) => {
                let text = damage.text();
                Ok((*damage.before, Some(text)))
            }
            Err(ScanError::Io(err)) => {
                Err(failed("read the log in", &self.dir.join(log::FOLDER))(err))
            }
        }
    }

    fn scan_log(&self, owner: (u128, u64), mark: Option<&Mark>) -> Result<Contents, ScanError> {
        scan::scan(
            self.disk.as_ref(),
            &self.dir.join(log::FOLDER),
            owner,
            shutdown_marker::judge(mark, &self.boot_id),
        )
    }
}

fn read_all(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenFile::Read)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

fn length(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |meta| meta.len())
}

fn folder_length(dir: &Path) -> u64 {
    std::fs::read_dir(dir).map_or(0, |items| {
        items.flatten().map(|item| length(&item.path())).sum()
    })
}

/// The log's owner, by the heads of its files.
fn owner_of(place: &DataDirectory) -> Option<(u128, u64)> {
    place
        .disk
        .list(&place.dir.join(log::FOLDER))
        .ok()?
        .iter()
        .find_map(|path| {
            let mut head = [0; record::HEAD_BYTES as usize];
            place
                .disk
                .open(path, OpenFile::Read)
                .ok()?
                .read_exact_at(&mut head, 0)
                .ok()?;
            record::Head::decode(&head)
                .ok()
                .map(|head| (head.cluster, head.node))
        })
}
