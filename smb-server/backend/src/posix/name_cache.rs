//! The cached directories of all shares of this process, within one limit of memory.
//!
//! Knows nothing of when an entry is valid.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::NameList;

const DEFAULT_BYTES: usize = 256 << 20;
/// A directory that nobody has used for so long makes room for the next one.
const UNUSED_MAX: Duration = Duration::from_mins(10);
/// Estimates of what a directory takes besides its lists, and one change of it.
const DIRECTORY_BYTES: usize = 1024;
const CHANGE_BYTES: usize = 128;

pub(super) static OF_PROCESS: LazyLock<Arc<Mutex<NameCache>>> =
    LazyLock::new(|| Arc::new(Mutex::new(NameCache::new(DEFAULT_BYTES))));

/// Limits the memory of the cached directories of this process. A directory that is larger alone
/// is cached until another one is.
pub fn set_name_cache_bytes(bytes: usize) {
    OF_PROCESS.lock().limit_bytes = bytes;
}

/// A directory, and the backend that has read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    pub(super) backend: u64,
    pub(super) device: (u32, u32),
    pub(super) inode: u64,
}

/// What one read of a directory has found.
#[derive(Debug)]
pub(super) struct Contents {
    pub(super) listed: Arc<NameList>,
    /// Devices, pipes and sockets: their names are taken, but not listed.
    pub(super) special: NameList,
    pub(super) began: Instant,
    /// The directory's times, if every change after the start of the read alters them.
    pub(super) exact_for: Option<u64>,
}

/// A cached directory.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) contents: Contents,
    /// While the directory has one of these times, each of its names is in `contents`, `own` or
    /// `foreign`. Some of those may be gone.
    pub(super) stamps: HashSet<u64>,
    /// The names that this backend has added, each behind its hash.
    pub(super) own: BTreeSet<(u64, Box<str>)>,
    /// The hashes of the names that others have added.
    pub(super) foreign: HashSet<u64>,
    pub(super) read_in: Duration,
    /// A node has changed it since it was read.
    pub(super) is_changed: bool,
    /// The changes of other nodes are known up to here.
    pub(super) asked: Instant,
    pub(super) until: Instant,
}

impl Directory {
    fn bytes(&self) -> usize {
        let changes = self.stamps.len().max(self.own.len() + self.foreign.len());
        let lists = self.contents.listed.bytes() + self.contents.special.bytes();
        DIRECTORY_BYTES + lists + changes * CHANGE_BYTES
    }
}

/// Directories, of which the least recently used leave first.
#[derive(Debug)]
pub(super) struct NameCache {
    /// Each with its key in `by_use`.
    directories: HashMap<Identity, (u64, Directory)>,
    by_use: BTreeMap<u64, (Instant, Identity)>,
    uses: u64,
    bytes: usize,
    limit_bytes: usize,
}

impl NameCache {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self {
            directories: HashMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            bytes: 0,
            limit_bytes,
        }
    }

    pub(super) const fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    /// Uses a directory, if it is cached.
    pub(super) fn with<T>(
        &mut self,
        identity: Identity,
        work: impl FnOnce(&mut Directory) -> T,
    ) -> Option<T> {
        let (used, directory) = self.directories.get_mut(&identity)?;
        self.uses += 1;
        self.by_use.remove(&std::mem::replace(used, self.uses));
        self.by_use.insert(self.uses, (Instant::now(), identity));
        self.bytes -= directory.bytes();
        let result = work(directory);
        self.bytes += directory.bytes();
        self.make_room();
        Some(result)
    }

    pub(super) fn insert(&mut self, identity: Identity, directory: Directory) {
        self.remove(identity);
        self.uses += 1;
        self.bytes += directory.bytes();
        self.by_use.insert(self.uses, (Instant::now(), identity));
        self.directories.insert(identity, (self.uses, directory));
        self.make_room();
    }

    pub(super) fn remove(&mut self, identity: Identity) {
        if let Some((used, directory)) = self.directories.remove(&identity) {
            self.by_use.remove(&used);
            self.bytes -= directory.bytes();
        }
    }

    pub(super) fn remove_backend(&mut self, backend: u64) {
        let all = self.by_use.values().map(|(_, identity)| *identity);
        let own: Vec<_> = all.filter(|it| it.backend == backend).collect();
        own.into_iter().for_each(|identity| self.remove(identity));
    }

    fn make_room(&mut self) {
        while self.by_use.len() > 1
            && let Some(&(at, oldest)) = self.by_use.values().next()
            && (self.bytes > self.limit_bytes || at.elapsed() > UNUSED_MAX)
        {
            self.remove(oldest);
        }
    }
}
