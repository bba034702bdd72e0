//! The store for streams, extended attributes and descriptors that the attributes of their file
//! have no room for (docs/formats/records.md, Large values).
//!
//! A file points to its *annex*, a directory with a file for each value. Descriptors are kept by
//! their hash, and never change. Knows nothing of what the values mean.

mod check;
mod gather;
mod moves;
mod released;
mod renewal;
mod search;
mod stores;
mod values;
pub(super) mod walk;

use std::{
    cell::Cell,
    io::{Read as _, Write as _},
    os::fd::OwnedFd,
    path::PathBuf,
    sync::Arc,
};

use aws_lc_rs::digest::{SHA256, digest};
use rustix::{
    fs::{self, AtFlags, Mode, OFlags, Statx},
    io::{Errno, Result},
};

use super::{own, snapshot::Supplement, stat::key_of, tree};
use crate::own_file::{OwnFile, random_name};

pub use check::{LargeValues, check_large_values, free_released_values, has_retired_values};
pub(super) use gather::Gathering;
pub use released::has_released_values;
pub(super) use renewal::{InPlace, IsRenewed};
pub use stores::RemovedShares;
pub(super) use values::is_out_of_room;

/// In the root of a share.
pub(super) const STORE: &str = OwnFile::LargeValues.name();
/// The attribute with the name of a file's annex.
pub(super) const POINTER: &str = "user.holdfast.large";
/// Retired ones were of no file at the last check.
const ANNEXES: Section = Section {
    live: "files",
    retired: "retired",
    flags: OFlags::DIRECTORY,
};
/// Retired ones were of no file at the last check, which may have missed one.
const DESCRIPTORS: Section = Section {
    live: "descriptors",
    retired: "retired-descriptors",
    flags: OFlags::empty(),
};
/// In the place of a descriptor, before its hash.
const BY_HASH: &[u8] = b"HFL1";
/// More than any descriptor or extended attribute has.
const SMALL_BYTES_MAX: u64 = 256 << 10;

/// The two directories of a store for one kind of entries. Both are read, and only retired entries
/// are ever removed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Section {
    live: &'static str,
    retired: &'static str,
    flags: OFlags,
}

impl Section {
    /// Opens an entry in the store below a root.
    fn open(self, root: &OwnedFd, name: &str) -> Option<Result<OwnedFd>> {
        let store =
            own::OwnPath::from(OwnFile::LargeValues).open(root, OFlags::PATH, Mode::empty());
        let store = match tree::found(store.map_err(Errno::from)).transpose()? {
            Ok(store) => store,
            Err(errno) => return Some(Err(errno)),
        };
        let open = |part| tree::open(&store, format!("{part}/{name}"), self.flags);
        // A check may move it either way between two looks.
        [self.live, self.retired, self.live]
            .into_iter()
            .find_map(|part| tree::found(open(part)).transpose())
    }
}

/// The store of a share.
#[derive(Debug)]
pub(super) struct LargeStore {
    pub(super) root: Arc<OwnedFd>,
    /// Shares with this volume id may have given a file its values.
    pub(super) volume: Option<u64>,
    /// Of a snapshot: its copies of their values, for the annexes of those shares are today's.
    pub(super) supplement: Option<Supplement>,
    /// Of a writable layer that starts empty: the root of its snapshot.
    pub(super) below: Option<Arc<OwnedFd>>,
    pub(super) search: Arc<search::Search>,
    /// The last listing of its unattached annexes (`moves`). It is nearly always empty.
    pub(super) unattached: parking_lot::Mutex<Option<(std::time::Instant, Arc<[String]>)>>,
}

impl LargeStore {
    /// Asks the own store, and then those of a snapshot or of the other shares.
    fn ask_known(
        &self,
        elsewhere: bool,
        ask: impl Fn(&OwnedFd) -> Option<Result<OwnedFd>>,
    ) -> Option<Result<OwnedFd>> {
        let of_supplement = || match self.supplement.as_ref()?.open().transpose()? {
            Ok(root) => ask(&root),
            Err(errno) => Some(Err(errno)),
        };
        let of_others = || elsewhere.then(|| self.in_other_stores(&ask))?;
        let own = ask(&self.root).or_else(|| ask(self.below.as_ref()?));
        own.or_else(of_supplement).or_else(of_others)
    }

    /// Opens an entry of the own store, or else of another share's.
    fn find(&self, section: Section, name: &str, elsewhere: bool) -> Result<Option<OwnedFd>> {
        (self.ask_known(elsewhere, |root| section.open(root, name))).transpose()
    }

    /// As [`Self::find`], then in the stores above the file that points to the entry, and last in
    /// all stores of the share.
    ///
    /// # Errors
    /// [`own::REFUSED`] if it may be behind a refused directory: it must not be taken for lost.
    fn find_for(
        &self,
        section: Section,
        name: &str,
        elsewhere: bool,
        file: impl FnOnce() -> Option<PathBuf>,
    ) -> Result<Option<OwnedFd>> {
        let has_refused = Cell::new(false);
        let ask = |root: &OwnedFd| {
            let mut found = section.open(root, name);
            if found
                .take_if(|it| matches!(it, Err(own::REFUSED)))
                .is_some()
            {
                has_refused.set(true);
            }
            found
        };
        let above = || self.in_stores_above(&file()?, ask);
        let found = self.ask_known(elsewhere, ask).or_else(above);
        let found = found.or_else(|| self.in_stores_below(ask)).transpose()?;
        if found.is_none() {
            own::refuse_untrusted(&self.root, &[OwnFile::FormerShares])?;
            if has_refused.get() {
                return Err(own::REFUSED);
            }
        }
        Ok(found)
    }

    fn annex(&self, name: &str, file: &OwnedFd) -> Result<Option<OwnedFd>> {
        let elsewhere = self.supplement.is_none();
        self.find_for(ANNEXES, name, elsewhere, || self.place_of(file))
    }

    fn part(&self, name: &str) -> Result<OwnedFd> {
        tree::own_directory(tree::own_directory(&self.root, STORE)?, name)
    }

    fn shift(&self, name: &str, from: &str, to: &str) -> Result<()> {
        tree::found(fs::renameat(self.part(from)?, name, self.part(to)?, name)).map(drop)
    }

    /// Keeps the value of a descriptor's attribute; gives the short one that stands for it. A new
    /// one counts towards the quota of `owner`.
    fn keep_descriptor(&self, value: &[u8], owner: &Statx) -> Result<Vec<u8>> {
        if value.len() as u64 > SMALL_BYTES_MAX {
            return Err(Errno::TOOBIG);
        }
        let (hash, directory) = (digest(&SHA256, value), self.part(DESCRIPTORS.live)?);
        let name = hex::encode(hash);
        let kept = tree::open(&directory, &name, OFlags::RDONLY).and_then(read_small);
        if kept.as_deref() != Ok(value) {
            replace(&directory, &name, value, Some(owner))?;
        }
        Ok([BY_HASH, hash.as_ref()].concat())
    }

    /// The value that a descriptor's attribute stands for; None: it is lost.
    pub(super) fn descriptor(&self, value: Vec<u8>, file: &OwnedFd) -> Result<Option<Vec<u8>>> {
        let Some(name) = descriptor_name(&value) else {
            return Ok(Some(value));
        };
        let kept = self.find_for(DESCRIPTORS, &name, true, || self.place_of(file))?;
        let kept = kept.map(read_small).transpose()?;
        Ok(kept.filter(|kept| hex::encode(digest(&SHA256, kept)) == name))
    }
}

/// The entry that the value of a descriptor's attribute stands for, if any.
fn descriptor_name(value: &[u8]) -> Option<String> {
    let hash = value.strip_prefix(BY_HASH)?;
    (hash.len() == SHA256.output_len()).then(|| hex::encode(hash))
}

/// The start of the names of a file's own annexes.
fn owner_prefix(stat: &Statx) -> String {
    let key = key_of(stat);
    format!("{:x}-{:x}-", key.inode, key.generation)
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
    super::unstriped::leave_stripes(&file)?;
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
