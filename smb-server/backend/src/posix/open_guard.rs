//! Refuses the opens of some files by other processes of this machine (fanotify(7)).
//!
//! It guards directories, so it needs no lookup of a file that the storage blocks. Every open in
//! such a directory waits for a thread of the guard, also those of this process.

use std::{fmt, io, os::fd::OwnedFd, sync::Arc};

use nix::sys::fanotify::{
    EventFFlags, Fanotify, FanotifyResponse, InitFlags, MarkFlags, MaskFlags, Response,
};
use rustix::{
    event::{PollFd, PollFlags, poll},
    pipe::{PipeFlags, pipe_with},
};

use super::{file::PosixFile, stat::cached_stat};
use crate::BackendFile;

/// The kernel opens the file for the thread that reads an event, and the storage may block that.
const THREADS: usize = 8;

/// Dropping it admits all opens again.
pub struct OpenGuard {
    group: Arc<Fanotify>,
    _ends_threads: OwnedFd,
}

impl fmt::Debug for OpenGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenGuard").finish_non_exhaustive()
    }
}

impl OpenGuard {
    /// Starts a guard without directories. `is_refused` gets an inode number, and must not block.
    ///
    /// # Errors
    /// The process lacks CAP_SYS_ADMIN, or the kernel has no permission events.
    pub fn start(is_refused: impl Fn(u64) -> bool + Send + Sync + 'static) -> io::Result<Self> {
        let flags = InitFlags::FAN_CLASS_CONTENT | InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK;
        let of_files = EventFFlags::O_RDONLY | EventFFlags::O_CLOEXEC | EventFFlags::O_LARGEFILE;
        let group = Arc::new(Fanotify::init(flags, of_files | EventFFlags::O_NONBLOCK)?);
        let (end, _ends_threads) = pipe_with(PipeFlags::CLOEXEC)?;
        let shared = Arc::new((Arc::clone(&group), end, is_refused));
        for _ in 0..THREADS {
            let shared = Arc::clone(&shared);
            let thread = std::thread::Builder::new().name("open-guard".to_owned());
            thread.spawn(move || answer(&shared.0, &shared.1, &shared.2))?;
        }
        Ok(Self {
            group,
            _ends_threads,
        })
    }

    /// Guards the files in an open directory. Blocks.
    ///
    /// # Errors
    /// The kernel takes no mark.
    pub fn add(&self, directory: &dyn BackendFile) -> io::Result<()> {
        let directory = directory.as_any().downcast_ref::<PosixFile>();
        let directory = &directory.ok_or(io::ErrorKind::Unsupported)?.node.fd;
        let events = MaskFlags::FAN_OPEN_PERM | MaskFlags::FAN_EVENT_ON_CHILD;
        Ok((self.group).mark(MarkFlags::FAN_MARK_ADD, events, &**directory, Some("."))?)
    }
}

fn answer(group: &Fanotify, end: &OwnedFd, is_refused: impl Fn(u64) -> bool) {
    loop {
        let mut both = [
            PollFd::new(group, PollFlags::IN),
            PollFd::new(end, PollFlags::IN),
        ];
        _ = poll(&mut both, None);
        // A thread that the storage blocks keeps the group alive, so the marks are removed.
        let has_ended = !both[1].revents().is_empty();
        if has_ended {
            _ = group.mark(
                MarkFlags::FAN_MARK_FLUSH,
                MaskFlags::empty(),
                end,
                None::<&str>,
            );
        }
        for event in group.read_events().unwrap_or_default() {
            let Some(file) = event.fd() else { continue };
            let is_other = u32::try_from(event.pid()) != Ok(std::process::id());
            let inode = || cached_stat(file).map(|stat| stat.stx_ino);
            let response = match is_other && inode().is_none_or(&is_refused) {
                true => Response::FAN_DENY,
                false => Response::FAN_ALLOW,
            };
            // It fails if the process that waited was killed.
            _ = group.write_response(FanotifyResponse::new(file, response));
        }
        if has_ended {
            return;
        }
    }
}
