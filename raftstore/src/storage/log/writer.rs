//! Writes and syncs the log's files, on a thread of its own. Nothing else writes them.
//!
//! One write and one sync serve all jobs that wait. Results are reported in the order of the jobs.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::backlog::{Backlog, Change, Encoded, Job};
use super::encoded;
use super::memory::{Marks, Memory};
use super::record::{Kind, LogPosition};
use super::segments::Segments;
use crate::codec;
use crate::environment::Environment;
use crate::faults::Point;

/// How long a sync of a simulated disk takes at least.
const SIMULATED_SYNC: Duration = Duration::from_micros(200);
/// A stall of this length is reported.
const STALL_REPORTED: Duration = Duration::from_secs(1);

/// The owner of the log's files.
pub(super) struct Writer {
    pub(super) segments: Segments,
    /// The marks as the files have them. Those in `memory` may be ahead.
    pub(super) marks: Marks,
    pub(super) memory: Arc<Mutex<Memory>>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) environment: Environment,
}

impl Writer {
    /// Works until the log is closed and its last job is done.
    pub(super) async fn run(mut self, closing: CancellationToken) {
        let mut closed = std::pin::pin!(closing.cancelled());
        loop {
            let jobs = tokio::select! {
                biased;
                jobs = self.backlog.take() => jobs,
                () = &mut closed => self.backlog.take_waiting(),
            };
            if jobs.is_empty() {
                return;
            }
            closing
                .run_until_cancelled(self.environment.reach(Point::LogWait))
                .await;
            let result = self.serve(&jobs).await;
            let took = self.backlog.stalled_for();
            if took >= STALL_REPORTED {
                tracing::warn!(
                    ?took,
                    "slow Raft log write: check the disk of the data directory"
                );
            }
            self.backlog.finish(jobs, &result);
        }
    }

    async fn serve(&mut self, jobs: &[Job]) -> io::Result<()> {
        let (segment, purged) = (self.segments.end().segment(), self.marks.purged);
        let mut positions = Vec::new();
        for job in jobs {
            self.put(&job.change, &mut positions)?;
        }
        if !positions.is_empty() {
            self.environment.pass(Point::LogBeforeWrite)?;
        }
        self.segments.flush()?;
        let newly_purged = self.marks.purged.filter(|now| Some(*now) != purged);
        // A file may be reused only when the purge of its entries is stable.
        if newly_purged.is_some() || jobs.iter().any(|job| job.needs_sync) {
            self.sync().await?;
        }
        if let Some(purged) = newly_purged {
            self.segments.recycle(purged.index);
        }
        if newly_purged.is_some() || self.segments.end().segment() != segment {
            let former = std::mem::replace(&mut self.memory.lock().files, self.segments.files());
            // Closing a deleted file waits for the disk, so the lock is released first.
            drop(former);
        }
        let mut memory = self.memory.lock();
        for (entry, at) in jobs.iter().flat_map(Job::entries).zip(positions) {
            memory.written(entry.log_id, at);
        }
        memory.trim_tail();
        memory.end = self.segments.end();
        memory.is_dirty = self.segments.stable() < memory.end;
        Ok(())
    }

    fn put(&mut self, change: &Change, positions: &mut Vec<LogPosition>) -> io::Result<()> {
        match change {
            Change::Nothing => {}
            Change::Append { committed, entries } => {
                if let Some(mark) = committed.filter(|_| *committed != self.marks.committed) {
                    self.put_record(Kind::Committed, &[&encoded(codec::Kind::LogId, &mark)?])?;
                    self.marks.committed = *committed;
                }
                for Encoded {
                    log_id,
                    head,
                    envelope,
                } in entries
                {
                    positions.push(self.put_record(Kind::Entry, &[head, envelope])?);
                    self.segments.note_entry(log_id.index);
                    self.marks.last = Some(*log_id);
                }
            }
            Change::Vote(vote) => {
                self.put_record(Kind::Vote, &[&encoded(codec::Kind::Vote, vote)?])?;
                self.marks.vote = Some(*vote);
            }
            Change::TruncateAfter(last) => {
                let next = last.map_or(0, |log_id| log_id.index + 1);
                self.put_record(Kind::Truncate, &[&next.to_le_bytes()])?;
                self.marks.truncate_after(*last);
            }
            Change::Purge(log_id) => {
                self.marks.purge(*log_id);
                self.put_record(Kind::Purge, &[&encoded(codec::Kind::LogId, log_id)?])?;
            }
        }
        Ok(())
    }

    fn put_record(&mut self, kind: Kind, payload: &[&[u8]]) -> io::Result<LogPosition> {
        match self.segments.put_if_room(kind, payload)? {
            Some(at) => Ok(at),
            None => self.segments.put(kind, payload, &self.marks.checkpoint()?),
        }
    }

    async fn sync(&mut self) -> io::Result<()> {
        if self.environment.simulated {
            tokio::time::sleep(SIMULATED_SYNC + self.environment.disk.take_owed()).await;
        }
        self.environment.pass(Point::LogAfterWriteBeforeSync)?;
        let began = Instant::now();
        let result = self.segments.sync_now();
        metrics::histogram!("holdfast_sync_seconds").record(began.elapsed());
        result?;
        self.environment.pass(Point::LogAfterSyncBeforeAck)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.backlog.close();
    }
}
