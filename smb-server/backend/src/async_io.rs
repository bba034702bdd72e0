//! Reads and writes that hold no thread while the storage works on them.

use std::fmt::Debug;

use bytes::Bytes;

use crate::{BackendError, Range, Stability};

/// A read or a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Transfer {
    /// Its bytes in the file.
    pub range: Range,
    /// How safe a write must be when it completes. None: it is a read.
    pub write: Option<Stability>,
    /// The client wants no cache between itself and the storage.
    pub is_unbuffered: bool,
    /// Other requests of its handle are in progress, and no other handle can change the file.
    pub may_extend_first: bool,
}

impl Transfer {
    /// A read past the cache.
    #[must_use]
    pub const fn unbuffered_read(range: Range) -> Self {
        Self {
            range,
            write: None,
            is_unbuffered: true,
            may_extend_first: false,
        }
    }

    /// A write.
    #[must_use]
    pub const fn write(range: Range, stability: Stability, is_unbuffered: bool) -> Self {
        Self {
            range,
            write: Some(stability),
            is_unbuffered,
            may_extend_first: false,
        }
    }
}

/// How a transfer has ended. The storage no longer works on it.
#[derive(Debug)]
#[non_exhaustive]
pub enum Completion {
    /// All the bytes that were asked for.
    Read(Bytes),
    /// All bytes are written, as safely as was asked for.
    Written,
    /// A write may have changed a part of its range.
    Failed(BackendError),
    /// The kernel has refused it, or has done only a part, as at the end of a file. The blocking
    /// call does all of it again, and gives the real error if there is one.
    Declined,
}

/// Is called once, on any thread. It must not block: the completions of all shares wait for it.
pub type OnCompletion = Box<dyn FnOnce(Completion) + Send>;

/// The asynchronous side of an open file.
pub trait AsyncIo: Send + Sync {
    /// Tells whether a transfer is better done this way. The first call may block.
    fn accepts(&self, transfer: Transfer) -> bool;

    /// Announces a transfer that was accepted. Submit or drop the result soon: other writes of the
    /// file may wait for it, to share one sync.
    fn prepare(&self, transfer: Transfer) -> Box<dyn PreparedTransfer + '_>;
}

/// A transfer that has not started.
pub trait PreparedTransfer: Send + Sync + Debug {
    /// Starts it; `data` is empty for a read. Blocks while the file system takes no further request.
    fn submit(self: Box<Self>, data: &[u8], done: OnCompletion);

    /// Takes over the check that some file systems need after a stable write, which saves a thread
    /// switch. [`Completion::Written`] then holds only after it has passed the returned check.
    #[must_use]
    fn take_final_check(&mut self) -> Option<FinalCheck> {
        None
    }
}

/// Turns a provisional completion into the final one. May block.
pub type FinalCheck = Box<dyn FnOnce(Completion) -> Completion + Send>;
