//! The reads and writes of each open file, for display. Only files that are in use cost anything:
//! they enter a list, which is emptied at each sample.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// Further files of a share are not counted until the next sample.
const FILES_MAX: usize = 50_000;

/// What went through one handle since the last sample.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IoCounts {
    /// READs that were answered.
    pub reads: u64,
    /// WRITEs that were answered.
    pub writes: u64,
    /// Bytes that the READs asked for.
    pub read_bytes: u64,
    /// Bytes of the WRITEs.
    pub written_bytes: u64,
    /// From each request to its response, added up.
    pub total_time: Duration,
    /// The part of it in the file system.
    pub storage_time: Duration,
    /// Requests that are in the file system now.
    pub in_storage: u32,
    /// There were such requests at the last sample, too.
    pub is_carried_over: bool,
}

/// A file, and who uses it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileUse {
    /// Below the share's root.
    pub path: String,
    /// The client's address.
    pub client: IpAddr,
    /// The user's name.
    pub user: String,
}

/// The counts of one handle, and whether it is in the list.
#[derive(Debug, Default)]
pub(crate) struct HandleTraffic(Mutex<(IoCounts, bool)>);

/// The handles of a share that were used since the last sample.
#[derive(Debug, Default)]
pub(crate) struct BusyFiles(Mutex<Vec<(FileUse, Arc<HandleTraffic>)>>);

/// A request is in the file system until this is dropped.
#[derive(Debug)]
pub(crate) struct InStorage<H: AsRef<HandleTraffic>>(H, Instant);

impl AsRef<Self> for HandleTraffic {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl<H: AsRef<HandleTraffic>> InStorage<H> {
    /// `handle` has been counted in [`IoCounts::in_storage`].
    pub(crate) fn since_now(handle: H) -> Self {
        Self(handle, Instant::now())
    }
}

impl<H: AsRef<HandleTraffic>> Drop for InStorage<H> {
    fn drop(&mut self) {
        let took = self.1.elapsed();
        let counts = &mut self.0.as_ref().0.lock().0;
        counts.in_storage -= 1;
        counts.storage_time += took;
    }
}

impl BusyFiles {
    /// Changes the counts of a handle. `describe` is called at its first use after a sample.
    pub(crate) fn count(
        &self,
        handle: &Arc<HandleTraffic>,
        describe: impl FnOnce() -> FileUse,
        change: impl FnOnce(&mut IoCounts),
    ) {
        let was_listed = {
            let (counts, is_listed) = &mut *handle.0.lock();
            change(counts);
            std::mem::replace(is_listed, true)
        };
        if !was_listed {
            self.list(describe(), Arc::clone(handle));
        }
    }

    fn list(&self, file: FileUse, handle: Arc<HandleTraffic>) {
        let mut files = self.0.lock();
        if files.len() < FILES_MAX {
            return files.push((file, handle));
        }
        handle.take();
        handle.0.lock().1 = false;
    }

    /// The counts since the last call. A handle with a request in the file system stays listed.
    pub(super) fn sample(&self) -> Vec<(FileUse, IoCounts)> {
        let files = std::mem::take(&mut *self.0.lock());
        let sample = |(file, handle): (FileUse, Arc<HandleTraffic>)| {
            let counts = handle.take();
            if counts.in_storage > 0 {
                self.list(file.clone(), handle);
            }
            (file, counts)
        };
        files.into_iter().map(sample).collect()
    }
}

impl HandleTraffic {
    fn take(&self) -> IoCounts {
        let (counts, is_listed) = &mut *self.0.lock();
        *is_listed = counts.in_storage > 0;
        let rest = IoCounts {
            in_storage: counts.in_storage,
            is_carried_over: *is_listed,
            ..IoCounts::default()
        };
        std::mem::replace(counts, rest)
    }
}
