//! The data directory: the log in files of its own, the state in RocksDB, snapshots, and the mark
//! of the last run.
//!
//! ```text
//! claim              locked while a process works here
//! identity           cluster and node
//! last-run           whether the last run may have lost something
//! copy-check         whether the directory is a copy
//! log/*.log          the log: entries, vote, marks
//! db/                the state, with the applied mark
//! snapshots/         the whole state at one log entry
//! ```
//! Beside the directory is the mark that its node is a member ([`parts`]). Opens and checks the
//! directory. What is written when is in [`log`], [`state`] and [`snapshot`]; nothing else touches
//! the disk.

pub(crate) mod completeness;
pub(crate) mod copy_check;
mod disk_thread;
pub(crate) mod leaderships;
pub(crate) mod log;
pub(crate) mod records;
pub(crate) mod refill;
pub(crate) mod room;
pub(crate) mod shutdown_marker;
pub(crate) mod snapshot;
mod start_over;
pub(crate) mod state;
pub(crate) mod state_owner;
#[cfg(test)]
mod tests;
pub(crate) mod view;
mod write_behind;

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::completeness::{Marked, Part};
use self::log::backlog::Backlog;
use self::log::scan::{self, Contents, ScanError};
use self::log::segments::{Checkpoint, Segments};
use self::records::{Records, RecordsError, Table};
use self::room::Room;
use self::shutdown_marker::{Doubt, LastRun, Mark};
use self::state::Progress;
use crate::codec::{self, Kind};
use crate::environment::{Disk, Environment, OpenFile};
use crate::error::StartError;

/// Keys of [`Table::Meta`].
pub(crate) mod key {
    pub(crate) const APPLIED: &[u8] = b"applied";
    pub(crate) const LEADERSHIPS: &[u8] = b"leaderships";
    pub(crate) const INSTALLING: &[u8] = b"installing";
    pub(crate) const CLUSTER: &[u8] = b"cluster";
}

/// Folder of the database.
pub(crate) const DATABASE: &str = "db";
/// File with cluster and node.
pub(crate) const IDENTITY: &str = "identity";

/// The owner of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirectoryIdentity {
    pub(crate) cluster: u128,
    pub(crate) node_id: u64,
}

/// The open data directory.
#[derive(Debug)]
pub(crate) struct Database {
    records: Records,
    dir: PathBuf,
    member_mark: Option<PathBuf>,
    environment: Environment,
    identity: DirectoryIdentity,
    segment_bytes: u64,
    room: Arc<Room>,
    backlog: Arc<Backlog>,
    boot_id: String,
    last_run: LastRun,
    is_copy: bool,
    _claim: Box<dyn Any + Send + Sync>,
}

/// How a directory is opened.
#[derive(Debug, Clone)]
pub(crate) struct Opening<'a> {
    pub(crate) dir: &'a Path,
    /// Where the node leaves the mark that it is a member; none in a directory that is only being
    /// prepared.
    pub(crate) member_mark: Option<PathBuf>,
    pub(crate) cluster: Uuid,
    pub(crate) node_id: u64,
    /// Of this boot of the machine and this mount of the directory.
    pub(crate) boot_id: String,
    /// Of a new file of the log.
    pub(crate) segment_bytes: u64,
    pub(crate) environment: Environment,
}

impl Database {
    /// Opens the directory of this node, or makes it, and reads its log.
    pub(crate) fn open(opening: Opening<'_>) -> Result<(Arc<Self>, Contents), StartError> {
        let Opening {
            dir,
            member_mark,
            cluster,
            node_id,
            boot_id,
            segment_bytes,
            environment,
        } = opening;
        let identity = DirectoryIdentity {
            cluster: cluster.as_u128(),
            node_id,
        };
        let path = || dir.to_owned();
        let data_dir = |source: io::Error| match source.kind() {
            io::ErrorKind::StorageFull => StartError::DiskFull {
                path: dir.to_owned(),
            },
            io::ErrorKind::InvalidData => StartError::Damaged {
                path: dir.to_owned(),
                what: "the data directory".to_owned(),
                because: source.to_string(),
            },
            _ => StartError::DataDir {
                path: dir.to_owned(),
                source,
            },
        };
        let disk = environment.disk.clone();
        // Before anything is made: missing files may be on a disk that is not mounted.
        let mark = shutdown_marker::read(disk.as_ref(), dir).map_err(data_dir)?;
        let last_run = shutdown_marker::judge(mark.as_ref(), &boot_id);
        match last_run.doubt {
            // The directory is void, whatever it holds.
            Some(because) if because.is_void() => {}
            Some(Doubt::HoldsMore) => {
                return Err(StartError::HoldsMore {
                    path: path(),
                    node: node_id,
                });
            }
            _ => {
                let marked = member_mark.as_ref().map_or(Ok(Marked::No), |mark| {
                    completeness::read_mark(disk.as_ref(), mark)
                });
                let is_member = marked.map_err(data_dir)?.speaks_of(identity);
                let missing =
                    completeness::missing(disk.as_ref(), dir, is_member).map_err(data_dir)?;
                if !missing.is_empty() {
                    return Err(incomplete(dir, node_id, &missing));
                }
            }
        }
        prepare_directories(disk.as_ref(), dir).map_err(data_dir)?;
        let claim = disk.claim(dir).map_err(|err| match err.kind() {
            io::ErrorKind::WouldBlock => StartError::DataDirInUse { path: path() },
            _ => data_dir(err),
        })?;
        let records = if environment.simulated {
            Records::open_journal(disk.as_ref(), &dir.join(DATABASE))
        } else {
            Records::open(&dir.join(DATABASE))
        };
        let records = records.map_err(|err| match err {
            RecordsError::InUse => StartError::DataDirInUse { path: path() },
            RecordsError::Full => StartError::DiskFull { path: path() },
            RecordsError::Denied(text) => data_dir(io::Error::other(text)),
            RecordsError::Failed(because) => StartError::Database {
                path: path(),
                because,
            },
        })?;
        let is_copy = copy_check::is_copy(disk.as_ref(), dir).map_err(data_dir)?;
        let dir = dir.to_owned();
        let room = Room::new(environment.disk.clone(), dir.clone(), segment_bytes);
        let mut database = Self {
            records,
            room: Arc::new(room),
            backlog: Arc::default(),
            dir,
            member_mark,
            environment,
            identity,
            segment_bytes,
            boot_id,
            last_run,
            is_copy,
            _claim: claim,
        };
        database.check_identity()?;
        if last_run.doubt.is_some_and(Doubt::is_void) {
            database.start_over()?;
        }
        let contents = match scan::scan(
            disk.as_ref(),
            &database.dir.join(log::FOLDER),
            database.owner(),
            last_run,
        ) {
            Ok(contents) => contents,
            Err(ScanError::Io(err)) => return Err(database.start_error("the log", &err)),
            Err(ScanError::Damage(damage)) => {
                return Err(StartError::Damaged {
                    path: path(),
                    what: "the log".to_owned(),
                    because: damage.text(),
                });
            }
        };
        if mark.is_none() {
            database.check_new(&contents)?;
        }
        database.last_run = database.last_run.with_log_end(contents.end);
        database.log_doubt();
        Ok((Arc::new(database), contents))
    }

    fn log_doubt(&self) {
        match self.doubt() {
            Some(Doubt::Copied) => {
                let file = copy_check::path(&self.dir);
                tracing::warn!(
                    "the data directory is a copy, and may be stale: this node does not vote until \
                     it has caught up, or all voters answer. If they cannot, and no node has run \
                     on the original since it was copied, stop this node, delete {} and start it",
                    file.display()
                );
            }
            Some(Doubt::New) => {
                tracing::info!("this node has no data yet: it votes once it has caught up")
            }
            Some(because) => {
                tracing::warn!(
                    ?because,
                    "acknowledged entries may be lost after a power loss or a remount of the file \
                     system: this node does not vote until it has caught up"
                );
            }
            None => {}
        }
    }

    /// Why this node starts in doubt.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        let of_copy = self.is_copy.then(|| self.last_run.doubt_of_copy());
        of_copy.or(self.last_run.doubt)
    }

    /// A node that never ran has acknowledged nothing: neither its log nor its state can hold
    /// anything.
    fn check_new(&self, log: &Contents) -> Result<(), StartError> {
        let has_log = log.vote.is_some() || log.last().is_some();
        let applied: Option<Progress> =
            self.read_start(Kind::Applied, key::APPLIED, "the applied mark")?;
        match (has_log, applied) {
            (false, None) => Ok(()),
            (true, _) => Err(self.incomplete(&[Part::LastRun])),
            (false, Some(_)) => Err(self.incomplete(&[Part::LastRun, Part::Log])),
        }
    }

    /// The error of a start that misses parts of the directory.
    pub(crate) fn incomplete(&self, missing: &[Part]) -> StartError {
        incomplete(&self.dir, self.identity.node_id, missing)
    }

    fn check_identity(&self) -> Result<(), StartError> {
        let path = self.dir.clone();
        match self
            .read_identity()
            .map_err(|err| self.start_error("the identity", &err))?
        {
            Some(found) if found.cluster != self.identity.cluster => {
                Err(StartError::WrongCluster {
                    path,
                    expected: Uuid::from_u128(self.identity.cluster),
                    found: Uuid::from_u128(found.cluster),
                })
            }
            Some(found) if found.node_id != self.identity.node_id => Err(StartError::WrongNode {
                path,
                expected: self.identity.node_id,
                found: found.node_id,
            }),
            Some(_) => Ok(()),
            None => self
                .write_identity()
                .map_err(|err| self.start_error("the identity", &err)),
        }
    }

    fn read_identity(&self) -> io::Result<Option<DirectoryIdentity>> {
        let (disk, path) = (&self.environment.disk, self.dir.join(IDENTITY));
        if !disk.list(&self.dir)?.contains(&path) {
            return Ok(None);
        }
        let file = disk.open(&path, OpenFile::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        codec::decode(Kind::Identity, &bytes)
            .map(Some)
            .map_err(|err| self.damaged("the file identity", &err))
    }

    fn write_identity(&self) -> io::Result<()> {
        let bytes = codec::encode(Kind::Identity, &self.identity).map_err(io::Error::other)?;
        completeness::write_synced(self.disk(), &self.dir.join(IDENTITY), &bytes)
    }

    /// Leaves the mark of this run. Not before the log goes on in a place of its own: a start that
    /// is cut short must not make the next one believe that the power was never lost, for what a
    /// loss of power has left of the log still stands there.
    pub(crate) fn begin_run(&self) -> io::Result<()> {
        let boot_id = self.boot_id.clone();
        self.mark(&match self.last_run.doubt {
            Some(because) => Mark::InDoubt { boot_id, because },
            None => Mark::Running { boot_id },
        })?;
        if !self.is_copy {
            self.become_original()?;
        }
        // Last, so that a first start that is cut short misses nothing; and before anything is
        // acknowledged.
        match &self.member_mark {
            Some(mark) => completeness::leave_mark(self.disk(), mark, self.identity),
            None => Ok(()),
        }
    }

    /// Replaces the mark of the last run.
    pub(crate) fn mark(&self, mark: &Mark) -> io::Result<()> {
        shutdown_marker::write(self.disk(), &self.dir, mark)
    }

    /// Makes every earlier copy of this directory recognizable, and ends its own doubt as a copy.
    pub(crate) fn become_original(&self) -> io::Result<()> {
        copy_check::renew(self.disk(), &self.dir)
    }

    /// Of this boot of the machine.
    pub(crate) fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// The room that is left on its disk.
    pub(crate) fn room(&self) -> &Arc<Room> {
        &self.room
    }

    /// The changes of the log that are not in its files yet.
    pub(crate) fn backlog(&self) -> &Arc<Backlog> {
        &self.backlog
    }

    /// How the run before this one ended, as far as that is known.
    pub(crate) fn last_run(&self) -> LastRun {
        self.last_run
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.environment
    }

    /// This node.
    pub(crate) fn node_id(&self) -> u64 {
        self.identity.node_id
    }

    /// This node's cluster.
    pub(crate) fn cluster(&self) -> u128 {
        self.identity.cluster
    }

    fn owner(&self) -> (u128, u64) {
        (self.identity.cluster, self.identity.node_id)
    }

    pub(crate) fn open_segments(
        &self,
        contents: &Contents,
        fresh: bool,
        checkpoint: &Checkpoint,
    ) -> io::Result<Segments> {
        let folder = self.dir.join(log::FOLDER);
        Segments::open(
            &self.environment,
            &folder,
            self.owner(),
            self.segment_bytes,
            contents,
            fresh,
            checkpoint,
        )
    }

    /// Ends the database's own threads. Reading still works; nothing is lost.
    pub(crate) fn rest(&self) {
        self.records.rest();
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.environment.disk.as_ref()
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Writes a batch, and with `sync` waits until it is on disk.
    pub(crate) fn write(&self, batch: records::Batch, sync: bool) -> io::Result<()> {
        self.records
            .write(batch, sync)
            .map_err(|err| self.io_error("writing to", &err))
    }

    /// All keys and values of a table, sorted, as they are now.
    pub(crate) fn scan(
        &self,
        table: Table,
    ) -> impl Iterator<Item = io::Result<records::Item>> + '_ {
        self.records
            .scan(table)
            .map(|item| item.map_err(|err| self.io_error("reading", &err)))
    }

    /// Reads a value of [`Table::Meta`].
    pub(crate) fn read<T: DeserializeOwned>(
        &self,
        kind: Kind,
        key: &[u8],
        what: &str,
    ) -> io::Result<Option<T>> {
        let bytes = self
            .records
            .get(Table::Meta, key)
            .map_err(|err| self.io_error("reading", &err))?;
        bytes
            .map(|bytes| codec::decode(kind, &bytes).map_err(|err| self.damaged(what, &err)))
            .transpose()
    }

    /// As [`Database::read`], with the errors of a start.
    pub(crate) fn read_start<T: DeserializeOwned>(
        &self,
        kind: Kind,
        key: &[u8],
        what: &str,
    ) -> Result<Option<T>, StartError> {
        self.read(kind, key, what)
            .map_err(|err| self.start_error(what, &err))
    }

    pub(crate) fn start_error(&self, what: &str, err: &io::Error) -> StartError {
        match err.kind() {
            io::ErrorKind::StorageFull => StartError::DiskFull {
                path: self.dir.clone(),
            },
            io::ErrorKind::InvalidData => StartError::Damaged {
                path: self.dir.clone(),
                what: what.to_owned(),
                because: err.to_string(),
            },
            // The files may be whole: the disk did not do what was asked.
            kind => StartError::DataDir {
                path: self.dir.clone(),
                source: io::Error::new(kind, format!("{what}: {err}")),
            },
        }
    }

    pub(crate) fn damaged(&self, what: &str, because: &impl ToString) -> io::Error {
        let text = format!(
            "{what} in {} is corrupt: {}",
            self.dir.display(),
            because.to_string()
        );
        io::Error::new(io::ErrorKind::InvalidData, text)
    }

    fn io_error(&self, doing: &str, err: &RecordsError) -> io::Error {
        let dir = self.dir.display();
        match err {
            RecordsError::Full => io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "no space is left on the disk of {dir}; free disk space and restart the node"
                ),
            ),
            RecordsError::InUse => io::Error::other(format!(
                "{doing} the database in {dir} failed: it is in use"
            )),
            RecordsError::Denied(text) | RecordsError::Failed(text) => {
                let kind = if text.contains("Corruption") {
                    io::ErrorKind::InvalidData
                } else {
                    io::ErrorKind::Other
                };
                io::Error::new(
                    kind,
                    format!("{doing} the database in {dir} failed: {text}"),
                )
            }
        }
    }
}

/// Creates the directories, and syncs the names in them. An earlier process may have ended between
/// a rename and its sync, and this one relies on every file that it finds.
fn prepare_directories(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for folder in [dir.join(snapshot::FOLDER), dir.join(log::FOLDER)] {
        disk.create_dir_all(&folder)?;
        disk.sync_dir(&folder)?;
    }
    disk.sync_dir(dir)
}

fn incomplete(dir: &Path, node: u64, missing: &[Part]) -> StartError {
    StartError::Incomplete {
        path: dir.to_owned(),
        node,
        missing: completeness::names(missing),
    }
}
