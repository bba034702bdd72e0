//! The kernel's two queues of events, behind one face. Knows no path.

use std::fmt::Debug;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

/// The kernel's name for a marked directory.
pub(super) type MarkId = Box<[u8]>;
/// A name in a marked directory.
pub(super) type Located = (MarkId, Vec<u8>);

/// Room for one read of a queue.
pub(super) const BUFFER_BYTES: usize = 32 << 10;

/// One event. The kernel may have joined several of one name and one process, without their order.
#[derive(Debug, Default)]
pub(super) struct Event {
    /// The name; of a rename the new one, if its directory is marked.
    pub(super) at: Option<Located>,
    /// Of a rename the old name, if its directory is marked.
    pub(super) from: Option<Located>,
    /// The bits of inotify(7), which fanotify shares; `IN_MOVE` for every rename.
    pub(super) mask: u32,
    /// A node has made the change, and reports it itself.
    pub(super) is_of_node: bool,
}

impl Event {
    pub(super) const fn has(&self, bits: u32) -> bool {
        self.mask & bits != 0
    }
}

pub(super) trait Queue: AsFd + Debug + Send + Sync {
    /// Asks for the events of a directory's entries.
    fn mark(&self, directory: BorrowedFd<'_>) -> io::Result<MarkId>;

    /// Ends that. `directory` is the one that has the mark's path now.
    fn unmark(&self, id: &MarkId, directory: Option<BorrowedFd<'_>>);

    /// The events of one read; none when the queue is empty.
    fn read(&self) -> Vec<Event>;
}
