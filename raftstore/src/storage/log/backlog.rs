//! The changes of the log that are in memory and not yet in its files, in order.
//!
//! Shows how long the disk has been stalled. Its lock is never held during a disk operation.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::record::ENTRY_BYTES;
use crate::types::{LogId, TypeConfig, Vote};

/// How long a node works from memory while its disk completes nothing.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);
/// A node accepts no further entries while this many bytes are unwritten.
const BYTES_MAX: usize = 64 << 20;

/// An entry as it is written.
pub(super) struct Encoded {
    pub(super) log_id: LogId,
    pub(super) head: [u8; ENTRY_BYTES],
    pub(super) envelope: Vec<u8>,
}

impl Encoded {
    pub(super) fn bytes(&self) -> usize {
        self.head.len() + self.envelope.len()
    }
}

/// A change of the log's files.
pub(super) enum Change {
    /// The job only waits for earlier jobs.
    Nothing,
    /// The commit mark, if it has moved, and then the entries.
    Append {
        committed: Option<LogId>,
        entries: Vec<Encoded>,
    },
    Vote(Vote),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
}

/// A change, and who waits for it.
pub(super) struct Job {
    pub(super) change: Change,
    /// The job is done only when the log is on stable storage.
    pub(super) needs_sync: bool,
    pub(super) waiter: Waiter,
}

/// Receives the result of a job.
pub(super) enum Waiter {
    Nobody,
    Raft(IOFlushed<TypeConfig>),
    Task(oneshot::Sender<io::Result<()>>),
}

impl Job {
    pub(super) fn entries(&self) -> &[Encoded] {
        match &self.change {
            Change::Append { entries, .. } => entries,
            _ => &[],
        }
    }

    fn bytes(&self) -> usize {
        self.entries().iter().map(Encoded::bytes).sum()
    }
}

/// The queue of the log's writer.
#[derive(Default)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    jobs: Vec<Job>,
    /// Of the entries that wait or are being written.
    bytes: usize,
    /// When the writer last got work or finished some. `None`: everything is done.
    busy_since: Option<Instant>,
    /// After an error the contents of the files are unknown, so nothing more is written.
    failed: Option<io::Error>,
    is_closed: bool,
}

impl State {
    fn check(&self) -> io::Result<()> {
        self.failed.as_ref().map_or(Ok(()), |err| Err(copy(err)))
    }
}

impl Backlog {
    /// How long the disk has had work and completed none.
    pub(crate) fn stalled_for(&self) -> Duration {
        let since = self.state.lock().busy_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether the unwritten entries have reached their memory limit.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().bytes >= BYTES_MAX
    }

    /// Waits until every earlier change is in the files, where it survives the process.
    pub(crate) async fn wait_written(&self) -> io::Result<()> {
        {
            let state = self.state.lock();
            if state.busy_since.is_none() {
                return state.check();
            }
        }
        self.complete(Change::Nothing, false).await
    }

    /// Adds a change and waits for it.
    pub(super) async fn complete(&self, change: Change, needs_sync: bool) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.push(Job {
            change,
            needs_sync,
            waiter: Waiter::Task(done),
        })?;
        result.await.map_err(|_| closed())?
    }

    /// Adds a job.
    pub(super) fn push(&self, job: Job) -> io::Result<()> {
        self.add(job)?;
        self.wake.notify_one();
        Ok(())
    }

    /// Adds a job, and wakes the writer after the tasks that are ready now. A leader's entries are
    /// then on their way to the followers: a thread often takes the processor of its waker.
    pub(super) fn push_deferred(self: &Arc<Self>, job: Job) -> io::Result<()> {
        if self.add(job)? {
            let backlog = self.clone();
            tokio::spawn(async move {
                tokio::task::yield_now().await;
                backlog.wake.notify_one();
            });
        }
        Ok(())
    }

    /// Returns whether the writer was idle.
    fn add(&self, job: Job) -> io::Result<bool> {
        let mut state = self.state.lock();
        state.check()?;
        if state.is_closed {
            return Err(closed());
        }
        let was_idle = state.busy_since.is_none();
        state.busy_since.get_or_insert_with(Instant::now);
        state.bytes += job.bytes();
        state.jobs.push(job);
        Ok(was_idle)
    }

    /// Waits for jobs and takes them all. The writer passes them to [`Backlog::finish`].
    pub(super) async fn take(&self) -> Vec<Job> {
        loop {
            let jobs = self.take_waiting();
            if !jobs.is_empty() {
                return jobs;
            }
            self.wake.notified().await;
        }
    }

    /// Takes the jobs that are there.
    pub(super) fn take_waiting(&self) -> Vec<Job> {
        std::mem::take(&mut self.state.lock().jobs)
    }

    /// Reports the result of jobs to their waiters. An error also fails all later jobs.
    pub(super) fn finish(&self, mut jobs: Vec<Job>, result: &io::Result<()>) {
        {
            let mut state = self.state.lock();
            if let Err(err) = result {
                state.failed = Some(copy(err));
                jobs.append(&mut state.jobs);
            }
            state.bytes -= jobs.iter().map(Job::bytes).sum::<usize>();
            state.busy_since = (!state.jobs.is_empty()).then(Instant::now);
        }
        for job in jobs {
            let result = result.as_ref().copied().map_err(copy);
            match job.waiter {
                Waiter::Nobody => {}
                Waiter::Raft(flushed) => flushed.io_completed(result),
                // The task may have been cancelled.
                Waiter::Task(done) => drop(done.send(result)),
            }
        }
    }

    /// Notes that the writer is gone, so that nothing waits for it.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.jobs.clear();
    }
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backlog").finish_non_exhaustive()
    }
}

fn copy(err: &io::Error) -> io::Error {
    io::Error::new(err.kind(), err.to_string())
}

fn closed() -> io::Error {
    io::Error::other("the log is closed")
}
