//! fanotify(7) with names: says which process made a change. Needs Linux 5.17, and a file system
//! that names its directories by handles.

use std::{
    collections::BTreeMap,
    io,
    os::fd::{AsFd, BorrowedFd},
};

use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};

use super::queue::{BUFFER_BYTES, Event, Located, MarkId, Queue};
use crate::posix::file_handle::{HEAD_BYTES, of};

const WANTED: MaskFlags = MaskFlags::FAN_CREATE
    .union(MaskFlags::FAN_DELETE)
    .union(MaskFlags::FAN_RENAME)
    .union(MaskFlags::FAN_MODIFY)
    .union(MaskFlags::FAN_ATTRIB)
    .union(MaskFlags::FAN_ONDIR)
    .union(MaskFlags::FAN_EVENT_ON_CHILD);
/// Since Linux 6.5: a handle that only names, which more file systems have.
const AT_HANDLE_FID: libc::c_int = 0x200;

/// A queue that works with the file system of this directory.
pub(super) fn open(root: BorrowedFd<'_>) -> io::Result<Fanotify> {
    let names = InitFlags::from_bits_retain(libc::FAN_REPORT_DFID_NAME);
    let queue = Fanotify::init(
        names | InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK,
        EventFFlags::O_RDONLY,
    )?;
    let tried = Queue::mark(&queue, root)?;
    queue.unmark(&tried, Some(root));
    Ok(queue)
}

impl Queue for Fanotify {
    fn mark(&self, directory: BorrowedFd<'_>) -> io::Result<MarkId> {
        let id = handle_of(directory)?;
        self.mark(MarkFlags::FAN_MARK_ADD, WANTED, directory, Some("."))?;
        Ok(id)
    }

    // The mark of a directory that has left the watched trees stays until the queue is closed.
    fn unmark(&self, id: &MarkId, directory: Option<BorrowedFd<'_>>) {
        if let Some(directory) =
            directory.filter(|found| handle_of(*found).is_ok_and(|found| found == *id))
        {
            _ = self.mark(MarkFlags::FAN_MARK_REMOVE, WANTED, directory, Some("."));
        }
    }

    fn read(&self) -> Vec<Event> {
        let mut buffer = [0; BUFFER_BYTES];
        let length = rustix::io::read(self, &mut buffer).unwrap_or(0);
        let (mut rest, mut events) = (&buffer[..length], Vec::new());
        let mut nodes = BTreeMap::from([(std::process::id(), true)]);
        while let Some((mut event, process)) = next_event(&mut rest) {
            event.is_of_node = *nodes.entry(process).or_insert_with(|| is_node(process));
            events.push(event);
        }
        events
    }
}

/// Whether a process is another node on this machine: it runs this very program.
fn is_node(process: u32) -> bool {
    let program = |process: &str| std::fs::read_link(format!("/proc/{process}/exe")).ok();
    program(&process.to_string()).is_some_and(|other| Some(other) == program("self"))
}

/// `struct fanotify_event_metadata` and the records behind it; gives the process, too.
fn next_event(rest: &mut &[u8]) -> Option<(Event, u32)> {
    let length = usize::try_from(u32::from_ne_bytes(*rest.first_chunk()?)).ok()?;
    let bytes = rest.split_off(..length)?;
    let head = u16::from_ne_bytes(*bytes.get(6..)?.first_chunk()?);
    let mask = u64::from_ne_bytes(*bytes.get(8..)?.first_chunk()?);
    let process = u32::from_ne_bytes(*bytes.get(20..)?.first_chunk()?);
    let moved = if mask & libc::FAN_RENAME == 0 {
        0
    } else {
        libc::IN_MOVE
    };
    let mut event = Event {
        mask: u32::try_from(mask).ok()? | moved,
        ..Event::default()
    };
    let mut records = bytes.get(usize::from(head)..)?;
    while let Some(&[kind, _, low, high]) = records.first_chunk() {
        let record = records.split_off(..usize::from(u16::from_ne_bytes([low, high])).max(1))?;
        match kind {
            libc::FAN_EVENT_INFO_TYPE_OLD_DFID_NAME => event.from = located(record),
            libc::FAN_EVENT_INFO_TYPE_DFID_NAME | libc::FAN_EVENT_INFO_TYPE_NEW_DFID_NAME => {
                event.at = located(record)
            }
            _ => {}
        }
    }
    Some((event, process))
}

/// `struct fanotify_event_info_fid`: header, file system, handle, and a name that ends with zero.
fn located(record: &[u8]) -> Option<Located> {
    let (handle, rest) = split_handle(record.get(12..)?)?;
    Some((handle, rest.split(|byte| *byte == 0).next()?.to_vec()))
}

fn split_handle(bytes: &[u8]) -> Option<(MarkId, &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(*bytes.first_chunk()?)).ok()?;
    let (handle, rest) = bytes.split_at_checked(HEAD_BYTES + length)?;
    Some((handle.into(), rest))
}

fn handle_of(directory: impl AsFd) -> io::Result<MarkId> {
    let handle = of(&directory, AT_HANDLE_FID);
    let (handle, _) = handle.or_else(|_| of(&directory, 0))?;
    Ok(handle.into())
}
