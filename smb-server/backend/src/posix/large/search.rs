//! Searches a share for the stores of former inner shares that nothing refers to: those that were
//! removed before this share was added. It runs when a value is in no known store.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rustix::fs::{Dir, FileType};
use rustix::io::{Errno, Result};

use super::super::tree;
use super::{LargeStore, STORE};
use crate::name::MARKER;

/// How long a call waits for the search. A large share takes longer, and must not appear to hang.
const WAIT: Duration = Duration::from_secs(2);

/// The one search of a share while it is open.
#[derive(Debug)]
pub(in crate::posix) struct Search {
    started: Once,
    /// The directories with a store, relative to the root. None: not finished.
    found: Arc<(Mutex<Option<Vec<PathBuf>>>, Condvar)>,
    /// By location. A snapshot is open only while it has open files, and its search must go on.
    of_snapshots: Mutex<BTreeMap<String, Arc<Self>>>,
}

impl Default for Search {
    fn default() -> Self {
        Self {
            started: Once::new(),
            found: Arc::default(),
            of_snapshots: Mutex::default(),
        }
    }
}

impl Search {
    /// The search of a snapshot of the share.
    pub(in crate::posix) fn of_snapshot(&self, location: &str) -> Arc<Self> {
        let mut all = self.of_snapshots.lock();
        all.retain(|_, search| search.started.is_completed() || Arc::strong_count(search) > 1);
        Arc::clone(all.entry(location.to_owned()).or_default())
    }

    fn start(&self, root: &Arc<OwnedFd>) {
        let (root, found) = (Arc::clone(root), Arc::clone(&self.found));
        let search = move || {
            *found.0.lock() = Some(stores_below(&root));
            found.1.notify_all();
        };
        let thread = std::thread::Builder::new().name("store-search".to_owned());
        if thread.spawn(search.clone()).is_err() {
            search();
        }
    }
}

impl LargeStore {
    /// The directories below the root that have a store. `limit`: None waits for the search to end.
    fn stores_below(&self, limit: Option<Duration>) -> Result<Vec<PathBuf>> {
        let search = &self.search;
        search.started.call_once(|| search.start(&self.root));
        let (mut found, has_ended) = (search.found.0.lock(), &search.found.1);
        match limit {
            Some(limit) => _ = has_ended.wait_while_for(&mut found, |it| it.is_none(), limit),
            None => has_ended.wait_while(&mut found, |it| it.is_none()),
        }
        found.clone().ok_or(Errno::AGAIN)
    }

    /// Asks the stores anywhere below the root.
    ///
    /// # Errors
    /// EAGAIN while the search runs: the value must not be taken for lost.
    pub(super) fn in_stores_below(
        &self,
        ask: impl Fn(&OwnedFd) -> Option<Result<OwnedFd>>,
    ) -> Option<Result<OwnedFd>> {
        match self.stores_below(Some(WAIT)) {
            Ok(all) => all.iter().find_map(|path| self.in_store_at(path, &ask)),
            Err(errno) => Some(Err(errno)),
        }
    }

    /// Repeats a call that has met the search, once that has ended. For work without a client.
    pub(super) fn patiently<T>(&self, call: impl Fn() -> Result<T>) -> Result<T> {
        match call() {
            Err(Errno::AGAIN) => self.stores_below(None).and_then(|_| call()),
            done => done,
        }
    }
}

/// Follows no link, and passes over what it cannot read.
fn stores_below(root: &OwnedFd) -> Vec<PathBuf> {
    let (mut found, mut waiting) = (Vec::new(), vec![PathBuf::from(".")]);
    while let Some(path) = waiting.pop() {
        let Ok(entries) = tree::directory(root, &path).and_then(Dir::new) else {
            continue;
        };
        for entry in entries.map_while(Result::ok) {
            let name = entry.file_name().to_bytes();
            let may_be_directory =
                matches!(entry.file_type(), FileType::Directory | FileType::Unknown);
            if name == STORE.as_bytes() {
                let inner = path.strip_prefix(".").ok();
                found.extend(inner.filter(|it| it.file_name().is_some()).map(Into::into));
            } else if may_be_directory
                && !matches!(name, b"." | b"..")
                && !name.starts_with(MARKER.as_bytes())
            {
                waiting.push(path.join(OsStr::from_bytes(name)));
            }
        }
    }
    found
}
