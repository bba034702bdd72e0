//! Asynchronous reads and writes of an open file (docs/design/async-io.md).

mod extension;
mod fuse_limits;
mod group_commit;
mod kernel;
mod method;
mod overlaps;
mod random_writes;
mod shared_sync;

use std::fmt;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::io::Errno;

use self::kernel::{Buffer, Context, Operation, Request};
use self::method::Method;
use self::shared_sync::{Announced, SharedSync};
use super::errno::error;
use super::file::PosixFile;
use crate::{
    AsyncIo, BackendFile as _, Completion, FinalCheck, OnCompletion, PreparedTransfer, Stability,
    Transfer, WritePath,
};
pub(super) use extension::Extension;
pub use fuse_limits::FuseLimits;
pub(super) use method::is_asynchronous;
pub(super) use overlaps::Writing;

/// What an open file needs for asynchronous transfers. Made at the first one.
#[derive(Default)]
pub(super) struct AsyncState {
    /// Held while `direct` is opened, and while it is prepared for writes.
    opening: Mutex<()>,
    /// The file once more, with O_DIRECT.
    direct: OnceLock<OwnedFd>,
    /// The file system refuses direct I/O on this file.
    is_refused: Arc<AtomicBool>,
    /// Set when the file may be written through `direct`.
    is_writable: OnceLock<()>,
    sync: OnceLock<Arc<SharedSync>>,
}

impl fmt::Debug for AsyncState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AsyncState").finish_non_exhaustive()
    }
}

impl PosixFile {
    /// Tells whether any transfer of this file can be asynchronous.
    pub(super) fn has_async_io(&self) -> bool {
        self.node.home.snapshot.is_none() && self.mount.rules.has_async_io()
    }

    /// Hold the result during a write through the cache.
    pub(super) fn buffered_write(&self, bytes: std::ops::Range<u64>) -> Option<Writing> {
        (self.has_async_io()).then(|| Writing::begin(self.key(), bytes, false))
    }

    fn state(&self) -> &AsyncState {
        self.async_state.get_or_init(Box::default)
    }

    /// Opens the direct descriptor, unless it is open. Tells whether it is good for a transfer.
    fn open_direct(&self, writes: bool) -> bool {
        let state = self.state();
        if state.direct.get().is_none() {
            let _opening = state.opening.lock();
            let access = match (self.node.readable, self.node.writable) {
                (true, true) => OFlags::RDWR,
                (false, true) => OFlags::WRONLY,
                (_, false) => OFlags::RDONLY,
            };
            if state.direct.get().is_none() && !state.is_refused.load(Relaxed) {
                // A fence lock stops only the writes through its own open file description.
                let opened = match self.can_hold_fence_lock() {
                    true => self.duplicate(),
                    false => self.node.reopen(access | OFlags::DIRECT),
                };
                match opened {
                    Ok(fd) => _ = state.direct.set(fd),
                    // A lack of descriptors, or a failure of the storage, may pass.
                    Err(crate::BackendError::TooManyOpen { .. }) => {}
                    Err(error) => state.is_refused.store(!is_passing(&error), Relaxed),
                }
            }
        }
        let announce = || {
            let _opening = state.opening.lock();
            self.monitor_errors();
            state.is_writable.get().is_some()
                || (self
                    .node
                    .announce_direct_writes()
                    .map(|()| state.is_writable.set(())))
                .is_ok()
        };
        state.direct.get().is_some()
            && !state.is_refused.load(Relaxed)
            && (!writes || state.is_writable.get().is_some() || announce())
    }

    fn method(&self, transfer: Transfer) -> Option<(&'static Context, Method)> {
        let writes = transfer.write.is_some();
        let end = transfer.range.offset.saturating_add(transfer.range.length);
        let is_allowed = (if writes {
            self.node.writable && !self.has_set_id.load(Relaxed)
        } else {
            self.node.readable && self.mount.page_cache.is_sure_up_to(&self.node.fd, end)
        }) && transfer.range.length > 0
            && self.check_written(transfer.range).is_ok();
        let sync = || self.state().sync.get();
        let choose = |may_switch: bool| {
            let is_random =
                |sync: &Arc<SharedSync>| sync.is_random_overwrite(end, || self.size_now());
            let is_random = || may_switch && sync().is_some_and(is_random);
            let may_be_direct =
                || self.mount.is_asynchronous() && (!writes || self.mount.takes_direct_writes());
            (self.mount.rules).method(transfer, may_be_direct, is_random)
        };
        let method = is_allowed.then(|| choose(true))??;
        let context = Context::shared()?;
        if method != Method::Direct || self.open_direct(writes) {
            return Some((context, method));
        }
        // Random writes keep their shared sync where direct I/O is refused.
        sync()?.restart_pattern();
        choose(false)
            .filter(|it| *it != Method::Direct)
            .map(|it| (context, it))
    }

    fn size_now(&self) -> Option<u64> {
        Some(self.node.statx().ok()?.stx_size)
    }
}

fn is_passing(error: &crate::BackendError) -> bool {
    let is_invalid = |source: &std::io::Error| source.kind() == std::io::ErrorKind::InvalidInput;
    matches!(error, crate::BackendError::Io { source, .. } if !is_invalid(source) && !error.is_stale())
}

impl AsyncIo for PosixFile {
    fn accepts(&self, transfer: Transfer) -> bool {
        self.method(transfer).is_some()
    }

    fn prepare(&self, transfer: Transfer) -> Box<dyn PreparedTransfer + '_> {
        let state = self.state();
        let way = match (self.method(transfer), state.direct.get()) {
            (Some((context, Method::Direct)), Some(fd)) => Way::Direct(context, fd.as_fd()),
            (Some((context, Method::SharedSync)), _) => {
                let new = || {
                    SharedSync::new(
                        context,
                        Arc::clone(&self.node.fd),
                        Arc::clone(self.syncs()),
                        &self.node.path,
                    )
                };
                Way::SharedSync(state.sync.get_or_init(new).announce(transfer.range))
            }
            _ => Way::None,
        };
        Box::new(Prepared {
            file: self,
            transfer,
            way,
            needs_journal_check: transfer.write == Some(Stability::Stable)
                && self.mount.rules.hides_journal_abort,
        })
    }
}

enum Way<'a> {
    Direct(&'static Context, BorrowedFd<'a>),
    SharedSync(Announced),
    None,
}

struct Prepared<'a> {
    file: &'a PosixFile,
    transfer: Transfer,
    way: Way<'a>,
    needs_journal_check: bool,
}

impl fmt::Debug for Prepared<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.transfer.fmt(f)
    }
}

impl PreparedTransfer for Prepared<'_> {
    fn submit(self: Box<Self>, data: &[u8], done: OnCompletion) {
        let (file, transfer) = (self.file, self.transfer);
        let done = match self.needs_journal_check {
            true => file.mount.with_journal_check(&file.node.fd, done),
            false => done,
        };
        match self.way {
            Way::Direct(context, fd) => {
                let end = transfer.range.offset + transfer.range.length;
                if transfer.may_extend_first && file.mount.rules.is_fuse {
                    file.extend_to(end);
                }
                let _growing = transfer.write.map(|_| file.extension.for_write(end));
                context.submit(fd, file.request(transfer, data, done));
            }
            Way::SharedSync(announced) => {
                if let Err(error) = file.write_by(
                    WritePath::SharedSync,
                    transfer.range.offset,
                    data,
                    Stability::Cached,
                ) {
                    return done(Completion::Failed(error));
                }
                announced.written(done);
            }
            Way::None => done(Completion::Declined),
        }
    }

    fn take_final_check(&mut self) -> Option<FinalCheck> {
        let file = self.file;
        std::mem::take(&mut self.needs_journal_check).then(|| file.mount.final_check(&file.node.fd))
    }
}

impl PosixFile {
    /// After a failure, the write extends the file itself, or reports the error.
    fn extend_to(&self, end: u64) {
        let size = || self.size_now();
        self.extension.grow_to(end, size, || {
            WritePath::Size.trace();
            if let Ok(_marked) = self.mount.mark_change() {
                _ = rustix::fs::ftruncate(&self.node.fd, end);
            }
        });
    }

    /// The request for a direct transfer. Waits for the buffered writes that it overlaps.
    fn request(&self, transfer: Transfer, data: &[u8], done: OnCompletion) -> Request {
        let (offset, end) = (
            transfer.range.offset,
            transfer.range.offset + transfer.range.length,
        );
        let length = usize::try_from(transfer.range.length).unwrap_or(usize::MAX);
        let (operation, buffer) = match transfer.write {
            Some(_) => {
                WritePath::Direct.trace();
                (Operation::Write, Buffer::with(data))
            }
            None => (Operation::Read, Buffer::for_reading(length)),
        };
        let writing = (transfer.write).map(|_| Writing::begin(self.key(), offset..end, true));
        let (path, is_refused) = (self.node.path.clone(), Arc::clone(&self.state().is_refused));
        // XFS and ext4 write through the cache if they cannot drop its pages. The sync of another
        // direct write can then take the error.
        let start = (transfer.write == Some(Stability::Stable))
            .then(|| (Arc::clone(self.syncs()), self.syncs().start()));
        let finish = move |result, buffer: Buffer| {
            drop(writing);
            let lost = start.and_then(|(syncs, start)| syncs.check_since(start, &path).err());
            done(match (result, operation) {
                (Ok(count), _) if count != length => Completion::Declined,
                (Ok(_), Operation::Read) => Completion::Read(buffer.into_data()),
                (Ok(_), _) => lost.map_or(Completion::Written, Completion::Failed),
                (Err(Errno::AGAIN | Errno::INTR | Errno::NOMEM), _) => Completion::Declined,
                (Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS), _) => {
                    is_refused.store(true, Relaxed);
                    Completion::Declined
                }
                (Err(errno), _) => Completion::Failed(failed("io_submit", &path, errno)),
            });
        };
        Request {
            operation,
            offset,
            is_stable: transfer.write == Some(Stability::Stable),
            buffer,
            done: Box::new(finish),
        }
    }
}

fn failed(call: &'static str, path: &str, errno: Errno) -> crate::BackendError {
    // As `Node::error`: an open file has no name to miss.
    let errno = if errno == Errno::NOENT {
        Errno::STALE
    } else {
        errno
    };
    error(call, path, errno)
}
