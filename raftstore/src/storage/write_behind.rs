//! Writes what was applied, behind the answers: a thread, or a task of the simulation.
//!
//! The log holds every entry that the database lacks, so no caller has to wait for the database,
//! and it need not hurry: what comes within some milliseconds is written together, each key once.
//! After a failed write nothing more is written, and the next caller is told why.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::Database;
use super::disk_thread::DiskThread;
use super::records::Batch;
use crate::error::StartError;
use crate::faults::Point;

/// Memory of the batches that may wait; a caller that applies more waits with them.
const QUEUE_BYTES_MAX: u32 = 128 << 20;
/// How long more is waited for, unless a caller asks. Waking a thread for each command would cost
/// more than its write.
const GATHER_PAUSE: Duration = Duration::from_millis(20);

enum Job {
    Write(Batch, OwnedSemaphorePermit),
    /// A caller wants to know when everything before it is written.
    Tell(oneshot::Sender<()>),
    /// Nothing more is written until the sender is dropped.
    Pause(oneshot::Receiver<()>),
}

/// Keeps the database as it is until it is dropped.
pub(crate) struct Paused {
    _resume: oneshot::Sender<()>,
}

/// The first error of the writing thread.
#[derive(Clone, Default)]
struct Failure(Arc<OnceLock<io::Error>>);

impl Failure {
    fn check(&self) -> io::Result<()> {
        match self.0.get() {
            Some(err) => Err(io::Error::new(err.kind(), err.to_string())),
            None => Ok(()),
        }
    }
}

/// The queue of the writing thread.
pub(crate) struct WriteBehind {
    /// Dropped before the thread, which then writes the rest and ends.
    jobs: mpsc::UnboundedSender<Job>,
    free_bytes: Arc<Semaphore>,
    failure: Failure,
    _thread: DiskThread,
}

impl WriteBehind {
    pub(crate) fn start(database: Arc<Database>) -> Result<Self, StartError> {
        let (jobs, requests) = mpsc::unbounded_channel();
        let (failure, environment) = (Failure::default(), database.environment().clone());
        let thread = DiskThread::start(&environment, "state-write", |closing| {
            let worker = Worker {
                database,
                failure: failure.clone(),
                closing,
            };
            worker.run(requests)
        })?;
        Ok(Self {
            jobs,
            free_bytes: Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize)),
            failure,
            _thread: thread,
        })
    }

    /// Whether half of the queue is in use.
    pub(crate) fn is_half_full(&self) -> bool {
        self.free_bytes.available_permits() < QUEUE_BYTES_MAX as usize / 2
    }

    /// Hands over what comes next. Waits only where too much waits already.
    ///
    /// # Errors
    /// An earlier write failed.
    pub(crate) async fn write(&self, batch: Batch) -> io::Result<()> {
        self.failure.check()?;
        let bytes = u32::try_from(batch.memory_bytes()).unwrap_or(u32::MAX);
        let permit = self
            .free_bytes
            .clone()
            .acquire_many_owned(bytes.min(QUEUE_BYTES_MAX));
        let job = Job::Write(batch, permit.await.map_err(|_| stopped())?);
        self.jobs.send(job).map_err(|_| stopped())
    }

    /// Waits until everything that was handed over before this call is in the database.
    ///
    /// # Errors
    /// A write failed.
    pub(crate) fn wait_written(&self) -> impl Future<Output = io::Result<()>> + use<> {
        let (tell, told) = oneshot::channel();
        // Without a thread, `told` fails.
        drop(self.jobs.send(Job::Tell(tell)));
        let failure = self.failure.clone();
        async move {
            told.await.map_err(|_| stopped())?;
            failure.check()
        }
    }

    /// Waits until the database holds exactly what was handed over before this call. Later batches
    /// are accepted, and wait in the queue.
    pub(crate) fn pause(&self) -> impl Future<Output = io::Result<Paused>> + use<> {
        let written = self.wait_written();
        let (resume, resumed) = oneshot::channel();
        drop(self.jobs.send(Job::Pause(resumed)));
        async move { written.await.map(|()| Paused { _resume: resume }) }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the state is closed")
}

struct Worker {
    database: Arc<Database>,
    failure: Failure,
    closing: CancellationToken,
}

impl Worker {
    async fn run(self, mut requests: mpsc::UnboundedReceiver<Job>) {
        let mut waiting = Vec::new();
        while requests.recv_many(&mut waiting, usize::MAX).await > 0 {
            if waiting.iter().all(|job| matches!(job, Job::Write(..))) {
                tokio::time::sleep(GATHER_PAUSE).await;
            }
            while let Ok(more) = requests.try_recv() {
                waiting.push(more);
            }
            // Once the store is closed, the jobs may wait for a task that runs no more. The next
            // start recovers the rest from the log.
            tokio::select! {
                biased;
                () = self.serve(std::mem::take(&mut waiting)) => {}
                () = self.closing.cancelled() => return,
            }
        }
    }

    async fn serve(&self, jobs: Vec<Job>) {
        // Entries are applied from memory. A start takes a state that is ahead of the log's files
        // as proof that the log was lost.
        if let Err(err) = self.database.backlog().wait_written().await {
            drop(self.failure.0.set(err));
        }
        let (mut together, mut permits) = (Batch::default(), Vec::new());
        for job in jobs {
            match job {
                Job::Write(batch, permit) => {
                    together.append(batch);
                    permits.push(permit);
                }
                Job::Tell(tell) => {
                    self.write(std::mem::take(&mut together));
                    // The waiting caller may have gone away.
                    let _ = tell.send(());
                }
                Job::Pause(resumed) => drop(resumed.await),
            }
        }
        self.write(together);
    }

    fn write(&self, batch: Batch) {
        if batch.is_empty() || self.failure.check().is_err() {
            return;
        }
        let written = self.database.write(batch.newest(), false);
        if let Err(err) = written.and_then(|()| self.database.environment().pass(Point::ApplyAfter))
        {
            tracing::error!(%err, "state not written: check the disk of the data directory");
            drop(self.failure.0.set(err));
        }
    }
}
