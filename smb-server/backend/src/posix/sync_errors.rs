//! Gives a failed write-back to every write that it may have hit (docs/design/write-errors.md).
//!
//! Linux reports such a failure once for each file descriptor, to whichever sync comes next. The
//! success of one sync therefore proves nothing while another sync is in progress. Every call that
//! can take such an error from a descriptor that threads share is registered here.

use std::collections::VecDeque;
use std::fmt;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::{Arc, OnceLock, mpsc};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::errno::error;
use crate::{Result, SyncFailures};

/// Receives the failures when all overlapping syncs have ended. It must not block.
type Waiter = Box<dyn FnOnce(SyncFailures) + Send>;

/// The syncs of one open file.
#[derive(Default)]
pub(super) struct SyncErrors {
    state: Mutex<State>,
    /// A second descriptor, which nothing syncs. The kernel reports each failure to it as well, so
    /// a write can ask it instead of waiting for the other syncs. None: it could not be opened.
    monitor: OnceLock<Option<OwnedFd>>,
}

#[derive(Default)]
struct State {
    failures: SyncFailures,
    next_ticket: u64,
    /// The tickets of the syncs in progress, in ascending order.
    running: Vec<u64>,
    /// Each waits for the syncs with a lower ticket than its number.
    waiters: VecDeque<(u64, Waiter)>,
}

/// The moment before a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    failures: SyncFailures,
    /// A descriptor may miss the failures from before its open.
    is_monitored: bool,
}

/// A sync in progress.
pub(super) struct Running {
    errors: Arc<SyncErrors>,
    ticket: u64,
}

impl fmt::Debug for SyncErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.failures().fmt(f)
    }
}

impl SyncErrors {
    pub(super) fn failures(&self) -> SyncFailures {
        self.state.lock().failures
    }

    pub(super) fn is_syncing(&self) -> bool {
        !self.state.lock().running.is_empty()
    }

    /// Opens the second descriptor at the first call. Use it only on a file system that reports
    /// write-back errors through the page cache.
    pub(super) fn monitor_with(&self, open: impl FnOnce() -> Option<OwnedFd>) {
        self.monitor.get_or_init(|| {
            let fd = open()?;
            match take_error(&fd) {
                Ok(()) => {}
                // A system call filter refuses the call.
                Err(Errno::NOSYS | Errno::PERM) => return None,
                Err(errno) => self.state.lock().count(errno),
            }
            Some(fd)
        });
    }

    /// Call it before a write that must become stable.
    pub(super) fn start(&self) -> Start {
        Start {
            is_monitored: matches!(self.monitor.get(), Some(Some(_))),
            failures: self.failures(),
        }
    }

    /// Runs a call that syncs earlier writes. On success, [`Self::failures`] includes every failure
    /// that has hit those writes.
    pub(super) fn sync<T>(
        self: &Arc<Self>,
        path: &str,
        call: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let start = Start {
            failures: self.failures(),
            is_monitored: false,
        };
        self.sync_since(start, path, call)
    }

    /// Runs a call that syncs the writes since `start`. Fails if any sync has failed since then.
    pub(super) fn sync_since<T>(
        self: &Arc<Self>,
        start: Start,
        path: &str,
        call: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let running = self.begin();
        let value = running.end(call())?;
        if !start.is_monitored && self.is_syncing() {
            let (sender, ended) = mpsc::channel();
            self.after_running(Box::new(move |_| _ = sender.send(())));
            ended.recv().map_err(|_| error("sync", path, Errno::IO))?;
        }
        self.failures().check_since(start.failures, path)?;
        Ok(value)
    }

    /// Checks a write that was synced through another descriptor. Does not block.
    pub(super) fn check_since(&self, start: Start, path: &str) -> Result<()> {
        let mut state = self.state.lock();
        self.read_monitor(&mut state);
        state.failures.check_since(start.failures, path)
    }

    /// Registers a sync before it is submitted.
    pub(super) fn begin(self: &Arc<Self>) -> Running {
        let mut state = self.state.lock();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.running.push(ticket);
        Running {
            errors: Arc::clone(self),
            ticket,
        }
    }

    /// Calls `waiter` when the syncs that are now in progress have ended.
    pub(super) fn after_running(&self, waiter: Waiter) {
        let mut state = self.state.lock();
        let (ticket, failures) = (state.next_ticket, state.failures);
        if state.running.is_empty() {
            drop(state);
            waiter(failures);
        } else {
            state.waiters.push_back((ticket, waiter));
        }
    }

    /// The lock is held, so that no thread sees an error neither in the kernel nor in the count.
    fn read_monitor(&self, state: &mut State) {
        if let Some(Some(fd)) = self.monitor.get()
            && let Err(errno) = take_error(fd)
        {
            state.count(errno);
        }
    }
}

impl State {
    fn count(&mut self, errno: Errno) {
        self.failures = self.failures.after(&error("write-back", "", errno));
    }
}

impl Running {
    /// Records the result of the sync, and returns it.
    pub(super) fn end<T>(self, result: Result<T>) -> Result<T> {
        let mut state = self.errors.state.lock();
        self.errors.read_monitor(&mut state);
        result.inspect_err(|error| state.failures = state.failures.after(error))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut state = self.errors.state.lock();
        state.running.retain(|ticket| *ticket != self.ticket);
        let oldest = state.running.first().copied().unwrap_or(u64::MAX);
        let ready = state.waiters.partition_point(|(at, _)| *at <= oldest);
        let (ready, failures) = (Vec::from_iter(state.waiters.drain(..ready)), state.failures);
        drop(state);
        ready.into_iter().for_each(|(_, waiter)| waiter(failures));
    }
}

/// Takes the write-back error that the kernel holds for a descriptor (`file_fdatawait_range`). The
/// range has no pages, so the call neither writes nor waits.
#[expect(unsafe_code, reason = "neither rustix nor nix wraps sync_file_range")]
fn take_error(file: &OwnedFd) -> Result<(), Errno> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE;
    // SAFETY: the descriptor is open, and the call takes no pointer.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), i64::MAX - 1, 1, flags) } {
        0 => Ok(()),
        _ => Err(Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackendError;

    fn full() -> Result<()> {
        Err(error("fsync", "f", Errno::NOSPC))
    }

    #[test]
    fn a_write_fails_if_another_sync_has_taken_its_error() {
        let errors = Arc::<SyncErrors>::default();
        let early = errors.start();
        assert!(errors.sync("f", full).is_err());
        let late = errors.start();
        let result = errors.sync_since(early, "f", || Ok(()));
        assert!(matches!(result, Err(BackendError::NoSpace { .. })));
        errors.sync_since(late, "f", || Ok(())).unwrap();
    }

    #[test]
    fn a_sync_waits_for_the_syncs_that_overlap_it_and_for_no_later_one() {
        let errors = Arc::<SyncErrors>::default();
        let overlapping = errors.begin();
        std::thread::scope(|scope| {
            let own = scope.spawn(|| errors.sync("f", || Ok(())));
            while errors.state.lock().waiters.is_empty() && !own.is_finished() {
                std::thread::yield_now();
            }
            let _later = errors.begin();
            assert!(overlapping.end(full()).is_err());
            assert!(own.join().unwrap().is_err());
        });
    }

    #[test]
    fn a_monitored_write_waits_for_no_other_sync() {
        let errors = Arc::<SyncErrors>::default();
        errors.monitor_with(|| Some(tempfile::tempfile().unwrap().into()));
        let (start, _overlapping) = (errors.start(), errors.begin());
        assert!(start.is_monitored);
        errors.sync_since(start, "f", || Ok(())).unwrap();
    }
}
