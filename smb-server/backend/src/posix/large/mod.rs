//! The store for streams, extended attributes and descriptors that the attributes of their file
//! have no room for (docs/formats/records.md, Large values).
//!
//! A file points to its *annex*, a directory with a file for each value. Descriptors are kept by
//! their hash, and never change. Knows nothing of what the values mean.

mod check;
mod values;

use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{SHA256, digest};
use rustix::fs::{self, AtFlags, OFlags, Statx};
use rustix::io::{Errno, Result};

use super::node::key_of;
use super::{marker, tree, volumes};
pub use check::{LargeValues, check_large_values, has_retired_values};
pub(super) use values::is_out_of_room;

/// In the root of a share.
pub(super) const STORE: &str = ".holdfast-volume.large";
/// The attribute with the name of a file's annex.
pub(super) const POINTER: &str = "user.holdfast.large";
/// Annexes of files.
const LIVE: &str = "files";
/// Annexes of deleted files: a copy that was made beside SMB may point there yet.
const RETIRED: &str = "retired";
const DESCRIPTORS: &str = "descriptors";
/// In the place of a descriptor, before its hash.
const BY_HASH: &[u8] = b"HFL1";
/// More than any descriptor or extended attribute has.
const SMALL_BYTES_MAX: u64 = 256 << 10;

/// The store of a share.
#[derive(Debug)]
pub(super) struct LargeStore {
    pub(super) root: Arc<OwnedFd>,
    /// Shares with this volume id may have given a file its values.
    pub(super) volume: Option<u64>,
    /// The annexes of those shares are today's, and not a snapshot's.
    pub(super) is_snapshot: bool,
    pub(super) condition: OnceLock<Condition>,
}

/// Whether the store may be written.
pub(super) struct Condition(Box<dyn Fn() -> bool + Send + Sync>);

impl std::fmt::Debug for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Condition")
    }
}

impl super::PosixBackend {
    /// Refuses large values until this says that all nodes can read them. Counts once.
    pub fn keep_large_values_if(&self, all_read_them: impl Fn() -> bool + Send + Sync + 'static) {
        self.shared
            .home
            .large
            .condition
            .get_or_init(|| Condition(Box::new(all_read_them)));
    }
}

impl LargeStore {
    /// Opens the first of these paths that the own store has, or else that of another share.
    fn find(&self, paths: &[String], flags: OFlags, elsewhere: bool) -> Result<Option<OwnedFd>> {
        let below = |root: &OwnedFd| {
            let open = |path| tree::found(tree::open(root, format!("{STORE}/{path}"), flags));
            paths.iter().find_map(|path| open(path).transpose())
        };
        let of_others = || {
            let roots = volumes::share_roots(self.volume.filter(|_| elsewhere)?);
            roots
                .iter()
                .find_map(|root| below(&marker::open(root).ok()?))
        };
        below(&self.root).or_else(of_others).transpose()
    }

    fn annex(&self, name: &str) -> Result<Option<OwnedFd>> {
        // A check may move it either way between two looks.
        let paths = [LIVE, RETIRED, LIVE].map(|part| format!("{part}/{name}"));
        self.find(
            &paths,
            OFlags::RDONLY | OFlags::DIRECTORY,
            !self.is_snapshot,
        )
    }

    fn part(&self, name: &str) -> Result<OwnedFd> {
        if self.condition.get().is_some_and(|holds| !holds.0()) {
            return Err(Errno::NOSPC);
        }

        tree::own_directory(tree::own_directory(&self.root, STORE)?, name)
    }

    fn shift(&self, name: &str, from: &str, to: &str) -> Result<()> {
        tree::found(fs::renameat(self.part(from)?, name, self.part(to)?, name)).map(drop)
    }

    /// The file of an annex is deleted.
    pub(super) fn retire(&self, name: &str) {
        if let Err(error) = self.shift(name, LIVE, RETIRED) {
            tracing::warn!(%error, "large values of a deleted file stay: `holdfast share check --repair` frees them");
        }
    }

    /// Keeps the value of a descriptor's attribute; gives the short one that stands for it.
    fn keep_descriptor(&self, value: &[u8]) -> Result<Vec<u8>> {
        if value.len() as u64 > SMALL_BYTES_MAX {
            return Err(Errno::TOOBIG);
        }
        let (hash, directory) = (digest(&SHA256, value), self.part(DESCRIPTORS)?);
        let name = hex::encode(hash);
        let kept = tree::open(&directory, &name, OFlags::RDONLY).and_then(read_small);
        if kept.as_deref() != Ok(value) {
            replace(&directory, &name, value, None)?;
        }
        Ok([BY_HASH, hash.as_ref()].concat())
    }

    /// The value that a descriptor's attribute stands for; None: it is lost.
    pub(super) fn descriptor(&self, value: Vec<u8>) -> Result<Option<Vec<u8>>> {
        let Some(hash) = value
            .strip_prefix(BY_HASH)
            .filter(|hash| hash.len() == SHA256.output_len())
        else {
            return Ok(Some(value));
        };
        let path = format!("{DESCRIPTORS}/{}", hex::encode(hash));
        let kept = self
            .find(&[path], OFlags::RDONLY, true)?
            .map(read_small)
            .transpose()?;
        Ok(kept.filter(|kept| digest(&SHA256, kept).as_ref() == hash))
    }
}

/// The start of the names of a file's own annexes.
fn owner_prefix(stat: &Statx) -> String {
    let key = key_of(stat);
    format!("{:x}-{:x}-", key.inode, key.generation)
}

/// Cannot be guessed: local users may set the pointers of their own files.
fn random_name() -> String {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system's random generator works");
    hex::encode(bytes)
}

fn errno(error: std::io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

fn read_small(file: OwnedFd) -> Result<Vec<u8>> {
    let mut value = Vec::new();
    std::fs::File::from(file)
        .take(SMALL_BYTES_MAX)
        .read_to_end(&mut value)
        .map_err(errno)?;
    Ok(value)
}

/// Makes a file, which counts towards the quota of `owner`.
fn create(directory: &OwnedFd, name: &str, owner: Option<&Statx>) -> Result<std::fs::File> {
    let file = tree::open(
        directory,
        name,
        OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
    )?;
    match owner.map(|stat| fs::fchown(&file, Some(fs::Uid::from_raw(stat.stx_uid)), None)) {
        None | Some(Ok(()) | Err(Errno::PERM | Errno::INVAL)) => Ok(file.into()),
        Some(Err(errno)) => Err(errno),
    }
}

/// Puts a value on disk, whole or not at all.
fn replace(directory: &OwnedFd, name: &str, value: &[u8], owner: Option<&Statx>) -> Result<()> {
    let new = format!(".{}", random_name());
    let write = || {
        let mut file = create(directory, &new, owner)?;
        file.write_all(value).map_err(errno)?;
        fs::fsync(file)?;
        fs::renameat(directory, &new, directory, name)
    };
    write().inspect_err(|_| _ = fs::unlinkat(directory, &new, AtFlags::empty()))?;
    tree::sync(directory)
}
