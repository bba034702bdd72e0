//! inotify(7): works on every file system, and does not say which process made a change.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

use super::queue::{BUFFER_BYTES, Event, MarkId, Queue};

#[derive(Debug)]
pub(super) struct Inotify(OwnedFd);

impl Inotify {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(inotify::init(
            CreateFlags::CLOEXEC | CreateFlags::NONBLOCK,
        )?))
    }
}

impl AsFd for Inotify {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Queue for Inotify {
    fn mark(&self, directory: BorrowedFd<'_>) -> io::Result<MarkId> {
        let names = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE;
        let wanted = names | WatchFlags::MODIFY | WatchFlags::ATTRIB | WatchFlags::EXCL_UNLINK;
        let path = format!("/proc/self/fd/{}", directory.as_raw_fd());
        Ok(inotify::add_watch(&self.0, path, wanted)?
            .to_ne_bytes()
            .into())
    }

    fn unmark(&self, id: &MarkId, _directory: Option<BorrowedFd<'_>>) {
        if let Some(id) = id.first_chunk() {
            // The mark of a removed directory has gone with it.
            _ = inotify::remove_watch(&self.0, i32::from_ne_bytes(*id));
        }
    }

    fn read(&self) -> Vec<Event> {
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let mut reader = Reader::new(&self.0, &mut buffer);
        let (mut events, mut last_cookie) = (Vec::<Event>::new(), 0);
        while let Ok(next) = reader.next() {
            let name = next
                .file_name()
                .map(|name| (next.wd().to_ne_bytes().into(), name.to_bytes().to_vec()));
            let (mask, is_old_name) = (
                next.events().bits(),
                next.events().contains(ReadFlags::MOVED_FROM),
            );
            // The halves of a rename share a cookie. Parted by another event, they count as a
            // removal and an addition.
            match events.last_mut() {
                Some(first) if next.cookie() != 0 && next.cookie() == last_cookie => {
                    first.at = name
                }
                _ if is_old_name => events.push(Event {
                    from: name,
                    mask,
                    ..Event::default()
                }),
                _ => events.push(Event {
                    at: name,
                    mask,
                    ..Event::default()
                }),
            }
            last_cookie = next.cookie();
            if reader.is_buffer_empty() && !is_old_name {
                break;
            }
        }
        events
    }
}
