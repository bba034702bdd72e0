//! How far a client has received what was sent to it. A lease break counts as delivered only then.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::executor::unacknowledged::Unacknowledged;

/// A number that changes whenever the client acknowledges more data.
pub(crate) type Progress = Box<dyn Fn() -> u64 + Send + Sync>;

/// Positions in the stream of bytes to a client.
pub struct Outgoing {
    written: AtomicU64,
    unacknowledged: Unacknowledged,
    progress: Option<Progress>,
}

impl Outgoing {
    /// Of a connection on which nothing was written yet.
    #[must_use]
    pub fn new(unacknowledged: Unacknowledged) -> Self {
        Self {
            written: AtomicU64::new(0),
            unacknowledged,
            progress: None,
        }
    }

    /// For a transport whose acknowledged position stands still while data flow.
    pub(crate) fn with_progress(self, progress: Progress) -> Self {
        Self {
            progress: Some(progress),
            ..self
        }
    }

    /// Changes as long as the client is only slow; None when the connection is gone.
    pub(crate) fn progress(&self) -> Option<u64> {
        let more = self.progress.as_ref().map_or(0, |progress| progress());
        Some(self.acknowledged()? + more)
    }

    /// So many more bytes were written; gives the position after them.
    pub(crate) fn wrote(&self, bytes: usize) -> u64 {
        self.written.fetch_add(bytes as u64, Ordering::AcqRel) + bytes as u64
    }

    /// The position up to which the client's kernel has acknowledged, or one before it; None when
    /// the connection is gone.
    #[must_use]
    pub fn acknowledged(&self) -> Option<u64> {
        // In this order: what is written in between makes the answer too low, never too high.
        let written = self.written.load(Ordering::Acquire);
        Some(written.saturating_sub((self.unacknowledged)()?))
    }
}

impl fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outgoing")
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}
