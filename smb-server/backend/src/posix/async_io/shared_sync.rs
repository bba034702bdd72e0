//! One sync for all the write-through writes that wait on a descriptor.
//!
//! FUSE holds the file's lock during a sync, so syncs of one file never overlap, and no write
//! starts meanwhile. A sync therefore starts when no announced write is left, and the writes that
//! are expected have come ([`GroupCommit`]).

use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::super::sync_errors::{Running, SyncErrors};
use super::failed;
use super::group_commit::{GroupCommit, Next};
use super::kernel::{Buffer, Context, Operation, Request};
use super::random_writes::RandomWrites;
use crate::{Completion, OnCompletion, Range, SyncFailures, parallel::Threads};

/// Writes that are in the cache, each with the file's failures at its announcement.
type Batch = Vec<(SyncFailures, OnCompletion)>;

pub(super) struct SharedSync {
    context: &'static Context,
    fd: Arc<OwnedFd>,
    errors: Arc<SyncErrors>,
    path: Arc<str>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Writes that are announced, and not in the cache yet.
    announced: usize,
    written: Batch,
    /// The start of the sync that is running.
    syncing_since: Option<Instant>,
    group: GroupCommit,
    pattern: RandomWrites,
}

/// A write that the next sync waits for.
pub(super) struct Announced {
    sync: Arc<SharedSync>,
    failures: SyncFailures,
}

impl SharedSync {
    pub(super) fn new(
        context: &'static Context,
        fd: Arc<OwnedFd>,
        errors: Arc<SyncErrors>,
        path: &str,
    ) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self {
            context,
            fd,
            errors,
            path: path.into(),
            state,
        })
    }

    pub(super) fn announce(self: &Arc<Self>, range: Range) -> Announced {
        let mut state = self.state.lock();
        state.announced += 1;
        state.pattern.add(range);
        drop(state);
        Announced {
            sync: Arc::clone(self),
            failures: self.errors.failures(),
        }
    }

    /// Tells whether a write that ends at `end` continues random overwrites ([`RandomWrites`]).
    ///
    /// FUSE makes direct writes that grow a file one at a time. After a failed sync, the daemon
    /// may still hold older data, and write them over those of a direct write.
    pub(super) fn is_random_overwrite(&self, end: u64, size: impl FnOnce() -> Option<u64>) -> bool {
        let has_failed = self.errors.failures() != SyncFailures::default();
        let mut state = self.state.lock();
        if has_failed || !state.pattern.is_recognized() {
            return false;
        }
        if state.pattern.is_known_to_reach(end) {
            return true;
        }
        drop(state);
        let size = size().unwrap_or(0);
        let pattern = &mut self.state.lock().pattern;
        pattern.set_size(size);
        if end > size {
            pattern.restart();
        }
        end <= size
    }

    /// The writes must show their pattern again before any of them goes another way.
    pub(super) fn restart_pattern(&self) {
        self.state.lock().pattern.restart();
    }

    fn start_if_due(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let (written, now) = (state.written.len(), Instant::now());
        if state.syncing_since.is_some() || state.announced > 0 || written == 0 {
            return;
        }
        match state.group.next(written, now) {
            Next::Wait => return,
            Next::StartTimer(wait) if self.start_timer(wait) => return,
            Next::StartTimer(_) | Next::Sync => state.syncing_since = Some(now),
        }
        state.pattern.end_batch();
        let (batch, own) = (std::mem::take(&mut state.written), Arc::clone(self));
        drop(state);
        let running = self.errors.begin();
        let request = Request {
            operation: Operation::SyncData,
            offset: 0,
            is_stable: false,
            buffer: Buffer::default(),
            done: Box::new(move |result, _| own.finish(running, batch, result.map(drop))),
        };
        if let Err((_, refused)) = self.context.try_submit(self.fd.as_fd(), request) {
            (refused.done)(Err(Errno::CANCELED), refused.buffer);
        }
    }

    /// A thread for each wait: it may be the one to close the descriptor, which can hang.
    fn start_timer(self: &Arc<Self>, wait: Duration) -> bool {
        let (own, budget) = (Arc::downgrade(self), Threads::of_process(1));
        if budget.count() == 0 {
            return false;
        }
        let timer = move || {
            std::thread::sleep(wait);
            own.upgrade().inspect(Self::start_if_due);
            drop(budget);
        };
        let thread = std::thread::Builder::new().name("group-commit".to_owned());
        thread.spawn(timer).is_ok()
    }

    /// ECANCELED: the kernel has not taken the sync.
    fn finish(self: Arc<Self>, running: Running, batch: Batch, result: Result<(), Errno>) {
        let (errors, path) = (Arc::clone(&self.errors), Arc::clone(&self.path));
        let is_synced = match result {
            Err(Errno::CANCELED) => {
                drop(running);
                false
            }
            _ => (running.end(result.map_err(|errno| failed("fdatasync", &path, errno)))).is_ok(),
        };
        // The batch must not wait for the next sync, so that one starts afterwards.
        errors.after_running(Box::new(move |failures| {
            let mut state = self.state.lock();
            let took = state.syncing_since.take().map(|began| began.elapsed());
            let in_progress = batch.len() + state.announced + state.written.len();
            state
                .group
                .sync_ended(took.unwrap_or_default(), in_progress);
            drop(state);
            self.start_if_due();
            // While a write waits, its file is open: this thread never closes the descriptor.
            drop(self);
            for (before, done) in batch {
                done(match failures.check_since(before, &path) {
                    Err(error) => Completion::Failed(error),
                    Ok(()) if is_synced => Completion::Written,
                    Ok(()) => Completion::Declined,
                });
            }
        }));
    }
}

impl Announced {
    /// The data are in the cache.
    pub(super) fn written(self, synced: OnCompletion) {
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

    use smb_types::NtStatus;

    use super::*;

    const PAGE: Range = Range {
        offset: 0,
        length: 4096,
    };

    fn of_new_file() -> Arc<SharedSync> {
        let fd = OwnedFd::from(tempfile::tempfile().unwrap());
        SharedSync::new(
            Context::shared().unwrap(),
            Arc::new(fd),
            Arc::default(),
            "f",
        )
    }

    fn written(write: Announced) -> mpsc::Receiver<Result<(), NtStatus>> {
        let (tell, told) = mpsc::channel();
        write.written(Box::new(move |completion| {
            let result = match completion {
                Completion::Written => Ok(()),
                Completion::Failed(error) => Err(error.status()),
                other => panic!("{other:?}"),
            };
            tell.send(result).unwrap();
        }));
        told
    }

    #[test]
    fn a_sync_waits_until_each_announced_write_is_made_or_given_up() {
        let sync = of_new_file();
        let [first, second, given_up] = [(); 3].map(|()| sync.announce(PAGE));
        let results = [written(first), written(second)];
        assert_eq!(sync.state.lock().written.len(), 2);
        drop(given_up);
        assert_eq!(results.map(|told| told.recv().unwrap()), [Ok(()); 2]);
    }

    #[test]
    fn a_write_is_synced_although_the_expected_ones_never_come() {
        let sync = of_new_file();
        (sync.state.lock().group).sync_ended(Duration::from_millis(10), 32);
        assert_eq!(written(sync.announce(PAGE)).recv().unwrap(), Ok(()));
    }

    fn write_at_random(sync: &Arc<SharedSync>) {
        for _ in 0..8 {
            let at = |gib: u64| {
                sync.announce(Range {
                    offset: gib << 30,
                    ..PAGE
                })
            };
            let writes: Vec<_> = (0..16).map(at).collect();
            let results: Vec<_> = writes.into_iter().map(written).collect();
            assert!(results.iter().all(|told| told.recv().unwrap().is_ok()));
        }
    }

    #[test]
    fn random_overwrites_end_when_the_file_grows_or_a_sync_fails() {
        let sync = of_new_file();
        assert!(!sync.is_random_overwrite(10, || unreachable!()));
        write_at_random(&sync);
        assert!(sync.is_random_overwrite(10, || Some(20)));
        assert!(sync.is_random_overwrite(20, || unreachable!()));
        assert!(!sync.is_random_overwrite(21, || Some(20)));
        assert!(!sync.is_random_overwrite(10, || Some(21)));
        write_at_random(&sync);
        assert!(sync.is_random_overwrite(21, || Some(21)));
        let full = || Err::<(), _>(failed("fsync", "f", Errno::NOSPC));
        assert!(sync.errors.sync("f", full).is_err());
        assert!(!sync.is_random_overwrite(10, || Some(21)));
    }

    #[test]
    fn a_failure_that_another_sync_has_taken_fails_the_writes_before_it() {
        let sync = of_new_file();
        let early = sync.announce(PAGE);
        let full = || Err::<(), _>(failed("fsync", "f", Errno::NOSPC));
        assert!(sync.errors.sync("f", full).is_err());
        let late = sync.announce(PAGE);
        let results = [written(early), written(late)].map(|told| told.recv().unwrap());
        assert_eq!(results, [Err(NtStatus::DISK_FULL), Ok(())]);
    }
}
