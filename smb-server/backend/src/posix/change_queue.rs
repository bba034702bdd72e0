//! Reports changes that processes of this machine make to single files (inotify(7)).
//!
//! It does not say which process made a change, and reports none made through a memory mapping.

use std::{io, mem::MaybeUninit, os::fd::OwnedFd, sync::Arc};

use rustix::{
    event::{PollFd, PollFlags, poll},
    fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags},
    io::Errno,
    pipe::{PipeFlags, pipe_with},
};

/// The changes of the files that were added with [`crate::FileExtras::watch_changes`].
#[derive(Debug)]
pub struct ChangeQueue {
    events: Arc<OwnedFd>,
    _ends_waiter: OwnedFd,
}

/// Lets a thread wait for the events of a queue, without keeping the queue.
#[derive(Debug)]
pub struct ChangeWaiter {
    events: Arc<OwnedFd>,
    end: OwnedFd,
}

/// A file in a queue. All descriptors of one file get the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(i32);

/// An entry of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueuedChange {
    /// Bytes or the size of a file have changed.
    Data(WatchId),
    /// Other metadata have changed, such as the number of its names.
    Metadata(WatchId),
    /// The queue was full, so any file may have changed.
    Overflow,
}

impl ChangeQueue {
    /// Makes an empty queue.
    ///
    /// # Errors
    /// The user has too many inotify instances, or the process too many file descriptors.
    pub fn new() -> io::Result<(Self, ChangeWaiter)> {
        let events = Arc::new(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?);
        let (end, _ends_waiter) = pipe_with(PipeFlags::CLOEXEC)?;
        let waiter = ChangeWaiter {
            events: Arc::clone(&events),
            end,
        };
        let queue = Self {
            events,
            _ends_waiter,
        };
        Ok((queue, waiter))
    }

    pub(super) fn add(&self, path: &str) -> Result<WatchId, Errno> {
        inotify::add_watch(&self.events, path, WatchFlags::MODIFY | WatchFlags::ATTRIB).map(WatchId)
    }

    /// Ends the reports about a file. Does not block.
    pub fn remove(&self, id: WatchId) {
        // The watch of a deleted file has gone with it.
        _ = inotify::remove_watch(&self.events, id.0);
    }

    /// Empties the queue. Does not block.
    pub fn take_all(&self, mut each: impl FnMut(QueuedChange)) {
        // An event about a file has no name, so it takes 16 bytes.
        const AT_ONCE: usize = 256;
        let mut buffer = [MaybeUninit::uninit(); 16 * AT_ONCE];
        let mut reader = Reader::new(&self.events, &mut buffer);
        let mut count = 0;
        while let Ok(event) = reader.next() {
            let (id, flags) = (WatchId(event.wd()), event.events());
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                each(QueuedChange::Overflow);
            } else if flags.contains(ReadFlags::MODIFY) {
                each(QueuedChange::Data(id));
            } else if flags.contains(ReadFlags::ATTRIB) {
                each(QueuedChange::Metadata(id));
            }
            count += 1;
            // A read that has not filled the buffer has emptied the queue.
            if reader.is_buffer_empty() && std::mem::take(&mut count) < AT_ONCE - 1 {
                break;
            }
        }
    }
}

impl ChangeWaiter {
    /// Blocks until the queue has an entry. False: the queue was dropped.
    #[must_use]
    pub fn wait(&self) -> bool {
        let mut both = [&*self.events, &self.end].map(|fd| PollFd::new(fd, PollFlags::IN));
        // After an interruption the caller finds an empty queue.
        _ = poll(&mut both, None);
        both[1].revents().is_empty()
    }
}
