//! Wraps another backend and fails, delays or reports chosen operations: for tests of what the
//! server does when the disk does not.

mod async_io;
mod file;

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use self::file::FaultyFile;
use crate::{
    Backend, BackendError, BackendFile, Capabilities, CreateArgs, DescriptorStore, Entry, FileKey,
    Gate, Metadata, OpenHow, Opened, RelPath, Result, Security, Stability, StreamInfo, VolumeInfo,
    Walk,
};

/// An operation that can be made to fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "each is named after the method it stands for")]
pub enum Op {
    Volume,
    Lookup,
    Open,
    Stream,
    Rename,
    Link,
    Remove,
    SyncDir,
    Read,
    Write,
    Flush,
    Resize,
    Overwrite,
    Metadata,
    SetBasic,
    List,
    Security,
    Ea,
    Ranges,
    Copy,
    Finish,
}

/// When the fault comes about.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum When {
    /// Instead of the operation.
    #[default]
    Before,
    /// After the operation was done: its result is lost.
    After,
}

/// Makes the error for a path.
type Maker = Arc<dyn Fn(&str) -> BackendError + Send + Sync>;
/// Called at the operation, such as to wait for another thread or to record it.
type Hook = Arc<dyn Fn(Op, &str) + Send + Sync>;

/// One fault: the first rule that fits an operation is applied to it and counted down.
#[derive(Clone)]
pub struct Fault {
    op: Op,
    path: Option<String>,
    skip: u32,
    times: u32,
    when: When,
    error: Option<Maker>,
    hook: Option<Hook>,
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fault")
            .field("op", &self.op)
            .field("path", &self.path)
            .field("times", &self.times)
            .finish_non_exhaustive()
    }
}

impl Fault {
    /// Fails the next `op` with the error that `error` makes of its path.
    pub fn error(op: Op, error: impl Fn(&str) -> BackendError + Send + Sync + 'static) -> Self {
        Self {
            op,
            path: None,
            skip: 0,
            times: 1,
            when: When::Before,
            error: Some(Arc::new(error)),
            hook: None,
        }
    }

    /// Fails the next `op` for lack of space.
    #[must_use]
    pub fn no_space(op: Op) -> Self {
        Self::error(op, |path| BackendError::NoSpace {
            path: path.to_owned(),
        })
    }

    /// Fails the next `op` with an I/O error.
    #[must_use]
    pub fn io(op: Op) -> Self {
        Self::error(op, |path| BackendError::Io {
            op: "injected fault",
            path: path.to_owned(),
            source: std::io::Error::other("injected"),
        })
    }

    /// Calls `hook` at the next `op`, which then goes on.
    pub fn hook(op: Op, hook: impl Fn(Op, &str) + Send + Sync + 'static) -> Self {
        Self {
            op,
            path: None,
            skip: 0,
            times: 1,
            when: When::Before,
            error: None,
            hook: Some(Arc::new(hook)),
        }
    }

    /// Every `op` hangs until the gate is opened, and then goes on.
    #[must_use]
    pub fn hang(op: Op, gate: &Gate) -> Self {
        let gate = gate.clone();
        Self::hook(op, move |_, _| gate.pass()).times(u32::MAX)
    }

    /// Only for this path (share-relative, `/` between components), without regard to case.
    #[must_use]
    pub fn on(mut self, path: &str) -> Self {
        self.path = Some(path.to_owned());
        self
    }

    /// Lets the first `count` operations that fit pass.
    #[must_use]
    pub fn after_passing(mut self, count: u32) -> Self {
        self.skip = count;
        self
    }

    /// Applies to that many operations instead of one.
    #[must_use]
    pub fn times(mut self, count: u32) -> Self {
        self.times = count;
        self
    }

    /// Lets the operation happen first.
    #[must_use]
    pub fn when(mut self, when: When) -> Self {
        self.when = when;
        self
    }
}

#[derive(Default)]
struct Script {
    faults: Mutex<VecDeque<Fault>>,
    syncs: AtomicU64,
    storage: OnceLock<async_io::Storage>,
}

impl Script {
    /// Counts a call that syncs.
    fn note(&self, stability: Stability) {
        let syncs = u64::from(stability == Stability::Stable);
        self.syncs.fetch_add(syncs, Ordering::Relaxed);
    }

    /// Tells whether a fault waits for this operation, on any path.
    fn has(&self, op: Op) -> bool {
        self.faults.lock().iter().any(|fault| fault.op == op)
    }

    /// The fault that applies to this operation now.
    fn take(&self, op: Op, path: &str) -> Option<Fault> {
        let mut faults = self.faults.lock();
        let fits = |f: &Fault| {
            f.op == op
                && f.times > 0
                && f.path
                    .as_deref()
                    .is_none_or(|p| crate::name::eq_ignore_case(p, path))
        };
        let at = faults.iter().position(fits)?;
        let fault = faults.get_mut(at)?;
        if fault.skip > 0 {
            fault.skip -= 1;
            return None;
        }
        fault.times -= 1;
        let taken = fault.clone();
        if taken.times == 0 {
            faults.remove(at);
        }
        Some(taken)
    }

    fn run<T>(&self, op: Op, path: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let Some(fault) = self.take(op, path) else {
            return work();
        };
        let hook = || {
            if let Some(hook) = &fault.hook {
                hook(op, path);
            }
        };
        match (fault.when, &fault.error) {
            (When::Before, error) => {
                hook();
                match error {
                    Some(error) => Err(error(path)),
                    None => work(),
                }
            }
            (When::After, error) => {
                let done = work()?;
                hook();
                match error {
                    Some(error) => Err(error(path)),
                    None => Ok(done),
                }
            }
        }
    }
}

/// The fault-injecting backend.
#[derive(Clone)]
pub struct FaultyBackend {
    inner: Arc<dyn Backend>,
    script: Arc<Script>,
    is_shared: bool,
    has_kernel_handles: bool,
    shares_blocks: bool,
}

impl fmt::Debug for FaultyBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyBackend")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

impl FaultyBackend {
    /// Wraps `inner`; without faults it behaves as that.
    #[must_use]
    pub fn new(inner: Arc<dyn Backend>) -> Self {
        Self {
            inner,
            script: Arc::default(),
            is_shared: false,
            has_kernel_handles: true,
            shares_blocks: false,
        }
    }

    /// Passes for a file system that other machines use, too.
    #[must_use]
    pub fn shared(self) -> Self {
        Self {
            is_shared: true,
            ..self
        }
    }

    /// Opens no file by its kernel file handle, as for a server that is not root.
    #[must_use]
    pub fn without_kernel_handles(self) -> Self {
        Self {
            has_kernel_handles: false,
            ..self
        }
    }

    /// Passes for a file system whose files can share blocks.
    #[must_use]
    pub fn sharing_blocks(self) -> Self {
        Self {
            shares_blocks: true,
            ..self
        }
    }

    /// Makes unbuffered reads and writes asynchronous. `storage` gets each one when it is
    /// submitted; it happens, passes the faults and completes when that calls it. Counts once.
    #[must_use]
    pub fn with_async_io(
        self,
        storage: impl Fn(Box<dyn FnOnce() + Send>) + Send + Sync + 'static,
    ) -> Self {
        self.script.storage.get_or_init(|| Arc::new(storage));
        self
    }

    /// The number of syncs and synchronous changes so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.script.syncs.load(Ordering::Relaxed)
    }

    /// Adds a fault behind those that wait.
    pub fn inject(&self, fault: Fault) {
        self.script.faults.lock().push_back(fault);
    }

    /// Forgets all faults.
    pub fn heal(&self) {
        self.script.faults.lock().clear();
    }

    /// How many faults have not happened yet.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.script.faults.lock().len()
    }

    fn wrap(&self, opened: Opened, path: String) -> Opened {
        Opened {
            file: self.wrap_file(opened.file, path),
            ..opened
        }
    }

    fn wrap_file(&self, inner: Arc<dyn BackendFile>, path: String) -> Arc<dyn BackendFile> {
        Arc::new(FaultyFile {
            inner,
            script: self.script.clone(),
            path,
        })
    }
}

#[deny(clippy::missing_trait_methods)]
impl Backend for FaultyBackend {
    fn volume(&self) -> Result<VolumeInfo> {
        self.script.run(Op::Volume, "", || self.inner.volume())
    }

    fn probe_storage(&self) -> crate::StorageProbe {
        self.inner.probe_storage()
    }

    fn probe_again(&self) -> Option<Capabilities> {
        self.inner.probe_again()
    }

    fn reuses_inode_numbers(&self) -> bool {
        self.inner.reuses_inode_numbers()
    }

    fn capabilities(&self) -> Capabilities {
        let mut can = self.inner.capabilities();
        can.shared |= self.is_shared;
        can.shared_blocks |= self.shares_blocks;
        can
    }

    fn descriptor_store(&self) -> DescriptorStore {
        self.inner.descriptor_store()
    }

    fn security(&self, path: &RelPath) -> Result<Security> {
        self.script
            .run(Op::Security, path.as_str(), || self.inner.security(path))
    }

    fn security_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>> {
        self.script.run(Op::Security, path.as_str(), || {
            self.inner.security_on_the_way(path)
        })
    }

    fn lookup(&self, path: &RelPath) -> Result<Entry> {
        self.script
            .run(Op::Lookup, path.as_str(), || self.inner.lookup(path))
    }

    fn walk(&self, path: &RelPath) -> Result<Walk> {
        let walk = self
            .script
            .run(Op::Security, path.as_str(), || self.inner.walk(path))?;
        let above = || path.parent().unwrap_or_default().as_str().to_owned();
        Ok(Walk {
            end: walk.end.map(|end| self.wrap(end, path.as_str().to_owned())),
            directory: walk.directory.map(|open| self.wrap_file(open, above())),
            ..walk
        })
    }

    fn key_at(&self, path: &RelPath) -> Result<FileKey> {
        self.script
            .run(Op::Lookup, path.as_str(), || self.inner.key_at(path))
    }

    fn look_again(&self, path: &RelPath, file: &dyn BackendFile) -> Result<Option<Metadata>> {
        let look = || self.inner.look_again(path, FaultyFile::unwrapped(file));
        match self.script.run(Op::Lookup, path.as_str(), look) {
            Err(fault) => crate::api::still_there(Err(fault), file),
            seen => seen,
        }
    }

    fn open(&self, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        self.script.note(how.stability);
        let opened = self
            .script
            .run(Op::Open, path.as_str(), || self.inner.open(path, how))?;
        Ok(self.wrap(opened, path.as_str().to_owned()))
    }

    fn open_by_kernel_handle(&self, handle: &crate::ByKernelHandle<'_>) -> Result<Opened> {
        if !self.has_kernel_handles {
            return Err(handle.not_supported());
        }
        let shown = match handle.stream {
            Some(stream) => format!("{}:{stream}", handle.was_at.as_str()),
            None => handle.was_at.as_str().to_owned(),
        };
        let open = || self.inner.open_by_kernel_handle(handle);
        Ok(self.wrap(self.script.run(Op::Open, &shown, open)?, shown))
    }

    fn finish_creation(&self, path: &RelPath, expected: FileKey, with: &CreateArgs) -> Result<()> {
        self.script.run(Op::Open, path.as_str(), || {
            self.inner.finish_creation(path, expected, with)
        })
    }

    fn open_stream(&self, path: &RelPath, stream: &str, how: &OpenHow) -> Result<Opened> {
        self.script.note(how.stability);
        let shown = format!("{}:{stream}", path.as_str());
        let opened = self.script.run(Op::Open, &shown, || {
            self.inner.open_stream(path, stream, how)
        })?;
        Ok(self.wrap(opened, shown))
    }

    fn streams(&self, path: &RelPath) -> Result<Vec<StreamInfo>> {
        self.script
            .run(Op::Stream, path.as_str(), || self.inner.streams(path))
    }

    fn remove_stream(
        &self,
        path: &RelPath,
        stream: &str,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.script.note(stability);
        self.script.run(Op::Stream, path.as_str(), || {
            self.inner.remove_stream(path, stream, expected, stability)
        })
    }

    fn rename_stream(&self, path: &RelPath, from: &str, to: &str, replace: bool) -> Result<()> {
        self.script.run(Op::Stream, path.as_str(), || {
            self.inner.rename_stream(path, from, to, replace)
        })
    }

    fn rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        self.script.note(stability);
        self.script.run(Op::Rename, from.as_str(), || {
            self.inner.rename(from, to, replace, stability)
        })
    }

    fn link(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        self.script.note(stability);
        self.script.run(Op::Link, from.as_str(), || {
            self.inner.link(from, to, replace, stability)
        })
    }

    fn unlink(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.script.note(stability);
        self.script.run(Op::Remove, path.as_str(), || {
            self.inner.unlink(path, expected, stability)
        })
    }

    fn remove_dir(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.script.note(stability);
        self.script.run(Op::Remove, path.as_str(), || {
            self.inner.remove_dir(path, expected, stability)
        })
    }

    fn is_dir_empty(&self, path: &RelPath) -> Result<bool> {
        self.script
            .run(Op::List, path.as_str(), || self.inner.is_dir_empty(path))
    }

    fn has_symlink(&self, path: &RelPath) -> bool {
        self.inner.has_symlink(path)
    }

    fn resolve_links(&self, path: &RelPath) -> Result<RelPath> {
        self.inner.resolve_links(path)
    }

    fn remove_without_following(&self, path: &RelPath) -> Result<()> {
        self.script.run(Op::Remove, path.as_str(), || {
            self.inner.remove_without_following(path)
        })
    }

    fn snapshot(&self, location: &str, volume: u64) -> Result<Arc<dyn Backend>> {
        Ok(Arc::new(Self {
            inner: self.inner.snapshot(location, volume)?,
            ..self.clone()
        }))
    }

    fn quotas(&self) -> Option<Arc<dyn crate::Quotas>> {
        self.inner.quotas()
    }

    fn observer(&self) -> Option<crate::Observer> {
        self.inner.observer()
    }

    fn sync_dir(&self, path: &RelPath) -> Result<()> {
        self.script.note(Stability::Stable);
        self.script
            .run(Op::SyncDir, path.as_str(), || self.inner.sync_dir(path))
    }
}
