//! One sync for all the write-through writes that wait on a descriptor.
//!
//! FUSE holds the file's lock during a sync, so syncs of one file never overlap, and no write
//! starts meanwhile. A sync therefore starts when no announced write is left.

use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::{Errno, Result};

use super::kernel::{Buffer, Context, Operation, Request};

/// Gets the result of the sync. ECANCELED: the kernel has not taken it.
type Synced = Box<dyn FnOnce(Result<()>) + Send>;

pub(super) struct SharedSync {
    context: &'static Context,
    fd: Arc<OwnedFd>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Writes that are announced, and not in the cache yet.
    announced: usize,
    /// Writes that are in the cache, each with the count of failures at its announcement.
    written: Vec<(u64, Synced)>,
    is_syncing: bool,
    /// The kernel reports a lost write once, to whichever sync comes next. So a failure counts for
    /// every write that was announced by then.
    failures: u64,
    last_error: Option<Errno>,
}

/// A write that the next sync waits for.
pub(super) struct Announced {
    sync: Arc<SharedSync>,
    failures: u64,
}

impl SharedSync {
    pub(super) fn new(context: &'static Context, fd: Arc<OwnedFd>) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { context, fd, state })
    }

    pub(super) fn announce(self: &Arc<Self>) -> Announced {
        let mut state = self.state.lock();
        state.announced += 1;
        Announced {
            sync: Arc::clone(self),
            failures: state.failures,
        }
    }

    /// Notes that a sync of the descriptor has failed.
    pub(super) fn note_failure(&self, errno: Errno) {
        let mut state = self.state.lock();
        (state.failures, state.last_error) = (state.failures + 1, Some(errno));
    }

    fn start_if_due(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.is_syncing || state.announced > 0 || state.written.is_empty() {
            return;
        }
        state.is_syncing = true;
        let (batch, own) = (std::mem::take(&mut state.written), Arc::clone(self));
        drop(state);
        let request = Request {
            operation: Operation::SyncData,
            offset: 0,
            is_stable: false,
            buffer: Buffer::default(),
            done: Box::new(move |result, _| own.finish(batch, result.map(drop))),
        };
        if let Err((_, refused)) = self.context.try_submit(self.fd.as_fd(), request) {
            (refused.done)(Err(Errno::CANCELED), refused.buffer);
        }
    }

    fn finish(self: Arc<Self>, batch: Vec<(u64, Synced)>, result: Result<()>) {
        if let Some(errno) = result.err().filter(|errno| *errno != Errno::CANCELED) {
            self.note_failure(errno);
        }
        let (failures, last_error) = {
            let mut state = self.state.lock();
            state.is_syncing = false;
            (state.failures, state.last_error)
        };
        self.start_if_due();
        // While a write waits, its file is open: this thread never closes the descriptor.
        drop(self);
        for (seen, synced) in batch {
            synced(last_error.filter(|_| seen != failures).map_or(result, Err));
        }
    }
}

impl Announced {
    /// The data are in the cache.
    pub(super) fn written(self, synced: Synced) {
        self.sync.state.lock().written.push((self.failures, synced));
    }
}

impl Drop for Announced {
    fn drop(&mut self) {
        self.sync.state.lock().announced -= 1;
        self.sync.start_if_due();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn of_new_file() -> Arc<SharedSync> {
        let fd = OwnedFd::from(tempfile::tempfile().unwrap());
        SharedSync::new(Context::shared().unwrap(), Arc::new(fd))
    }

    fn written(write: Announced) -> mpsc::Receiver<Result<()>> {
        let (tell, told) = mpsc::channel();
        write.written(Box::new(move |result| tell.send(result).unwrap()));
        told
    }

    #[test]
    fn a_sync_waits_until_each_announced_write_is_made_or_given_up() {
        let sync = of_new_file();
        let [first, second, given_up] = [(); 3].map(|()| sync.announce());
        let results = [written(first), written(second)];
        assert_eq!(sync.state.lock().written.len(), 2);
        drop(given_up);
        assert_eq!(results.map(|told| told.recv().unwrap()), [Ok(()); 2]);
    }

    #[test]
    fn a_failure_that_another_sync_has_taken_fails_the_writes_before_it() {
        let sync = of_new_file();
        let early = sync.announce();
        sync.note_failure(Errno::NOSPC);
        let late = sync.announce();
        let results = [written(early), written(late)].map(|told| told.recv().unwrap());
        assert_eq!(results, [Err(Errno::NOSPC), Ok(())]);
    }
}
