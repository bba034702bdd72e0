//! Linux AIO (io_submit(2)): one context for the process, and the thread that takes its events.
//!
//! A process that dies keeps its descriptors, and so its ports, until all of these requests have
//! ended. io_uring does not wait (docs/design/async-io.md, The death of a process).
#![allow(
    unsafe_code,
    reason = "no maintained crate wraps these four system calls; libc has their numbers and types"
)]

use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

use bytes::Bytes;
use libc::{c_long, c_ulong};
use rustix::io::{Errno, Result};

/// Requests of all shares together. They count against `fs.aio-max-nr`, which is 65,536 by default.
const REQUESTS_MAX: c_long = 2048;
/// Offsets, lengths and addresses are multiples of this. No disk has larger sectors.
pub(super) const ALIGNMENT: usize = 4096;

/// `IOCB_CMD_*` of linux/aio_abi.h.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Read = 0,
    Write = 1,
    SyncData = 3,
}

/// `struct io_event` of linux/aio_abi.h.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Event {
    data: u64,
    _request: u64,
    result: i64,
    _second_result: i64,
}

/// Aligned memory for one request.
#[derive(Default)]
pub(super) struct Buffer {
    /// Padding, then the data.
    memory: Vec<u8>,
    start: usize,
    length: usize,
}

impl Buffer {
    pub(super) fn for_reading(length: usize) -> Self {
        let mut memory = Vec::<u8>::with_capacity(length + ALIGNMENT);
        let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        memory.resize(start, 0);
        Self {
            memory,
            start,
            length,
        }
    }

    pub(super) fn with(data: &[u8]) -> Self {
        let mut buffer = Self::for_reading(data.len());
        buffer.memory.extend_from_slice(data);
        buffer
    }

    pub(super) fn into_data(self) -> Bytes {
        Bytes::from(self.memory).slice(self.start..)
    }
}

/// Gets the number of bytes, and the buffer back.
type Done = Box<dyn FnOnce(Result<usize>, Buffer) + Send>;

/// The kernel owns it from the submission until its event.
pub(super) struct Request {
    pub(super) operation: Operation,
    pub(super) offset: u64,
    /// RWF_DSYNC.
    pub(super) is_stable: bool,
    pub(super) buffer: Buffer,
    pub(super) done: Done,
}

impl Request {
    /// Calls `done`. `result` is the kernel's, for this request.
    fn complete(mut self, result: Result<usize>) {
        if let (Operation::Read, Ok(count)) = (self.operation, result) {
            let buffer = &mut self.buffer;
            // SAFETY: the kernel has filled so many bytes behind the padding, within the capacity.
            unsafe { (buffer.memory).set_len(buffer.start + count.min(buffer.length)) };
        }
        (self.done)(result, self.buffer);
    }
}

/// An `aio_context_t`.
#[derive(Debug)]
pub(super) struct Context(c_ulong);

fn checked(result: c_long) -> Result<usize> {
    usize::try_from(result)
        .map_err(|_| Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO))
}

impl Context {
    fn new(requests: c_long) -> Result<Self> {
        let mut id: c_ulong = 0;
        // SAFETY: the kernel writes one number to `id`.
        checked(unsafe { libc::syscall(libc::SYS_io_setup, requests, &raw mut id) })?;
        Ok(Self(id))
    }

    /// The context of the process. None: the kernel gives none.
    pub(super) fn shared() -> Option<&'static Self> {
        static SHARED: OnceLock<Option<&'static Context>> = OnceLock::new();
        let start = || -> std::io::Result<&'static Self> {
            let context: &'static Self = Box::leak(Box::new(Self::new(REQUESTS_MAX)?));
            let thread = std::thread::Builder::new().name("aio-events".to_owned());
            thread.spawn(move || {
                crate::use_short_time_slices(true);
                loop {
                    context.complete_some(true);
                }
            })?;
            Ok(context)
        };
        let warn = |error: &std::io::Error| {
            tracing::warn!(%error, "asynchronous I/O is not available, so virtual disks and \
                databases are slower: raise fs.aio-max-nr or allow io_setup, and restart the node");
        };
        *SHARED.get_or_init(|| start().inspect_err(warn).ok())
    }

    /// Starts a request. If the kernel refuses it, it completes at once, with that error.
    pub(super) fn submit(&self, fd: BorrowedFd<'_>, request: Request) {
        if let Err((errno, request)) = self.try_submit(fd, request) {
            request.complete(Err(errno));
        }
    }

    /// Starts a request, or gives it back.
    pub(super) fn try_submit(
        &self,
        fd: BorrowedFd<'_>,
        mut request: Request,
    ) -> std::result::Result<(), (Errno, Box<Request>)> {
        // SAFETY: the structure consists of numbers.
        let mut block: libc::iocb = unsafe { std::mem::zeroed() };
        block.aio_lio_opcode = request.operation as u16;
        block.aio_fildes = fd.as_raw_fd().cast_unsigned();
        block.aio_offset = request.offset.cast_signed();
        block.aio_rw_flags = if request.is_stable {
            libc::RWF_DSYNC
        } else {
            0
        };
        if request.operation != Operation::SyncData {
            let buffer = &mut request.buffer;
            block.aio_buf = (buffer.memory.as_mut_ptr().expose_provenance() + buffer.start) as u64;
            block.aio_nbytes = buffer.length as u64;
        }
        let owned = Box::into_raw(Box::new(request));
        block.aio_data = owned.expose_provenance() as u64;
        let mut list = [&raw mut block];
        // SAFETY: the kernel copies the block during the call. The buffer has room for `length`
        // bytes behind `start`, and nothing uses or frees it before the request's event.
        let taken =
            unsafe { libc::syscall(libc::SYS_io_submit, self.0, 1 as c_long, list.as_mut_ptr()) };
        match checked(taken) {
            Ok(1) => Ok(()),
            // SAFETY: a request that was not taken has no event, so this is its only owner.
            refused => Err((refused.err().unwrap_or(Errno::AGAIN), unsafe {
                Box::from_raw(owned)
            })),
        }
    }

    /// Completes the requests that have ended, and tells how many. `waits`: for the first one.
    fn complete_some(&self, waits: bool) -> usize {
        let mut events = [Event::default(); 64];
        let (least, most) = (c_long::from(waits), 64 as c_long);
        let no_limit = std::ptr::null::<libc::timespec>();
        // SAFETY: the array has room for `most` events.
        let count = unsafe {
            let events = events.as_mut_ptr();
            libc::syscall(
                libc::SYS_io_getevents,
                self.0,
                least,
                most,
                events,
                no_limit,
            )
        };
        // The only error of a valid call is EINTR.
        let count = checked(count).unwrap_or(0);
        for event in &events[..count] {
            let address = usize::try_from(event.data).expect("it was an address");
            // SAFETY: `try_submit` has given up this box, and each request has one event.
            let request: Box<Request> =
                unsafe { Box::from_raw(std::ptr::with_exposed_provenance_mut(address)) };
            let errno =
                |_| Errno::from_raw_os_error(i32::try_from(-event.result).unwrap_or(libc::EIO));
            let result = usize::try_from(event.result).map_err(errno);
            // The panic is logged; the other requests must still complete.
            _ = catch_unwind(AssertUnwindSafe(|| request.complete(result)));
        }
        count
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the context is not used again. The call waits for its requests.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
    }
}

/// Tells whether a read of a direct descriptor is ever still in progress when its submission
/// returns. FUSE does that only for a daemon that has asked for it, which libfuse 2 cannot.
pub(super) fn is_asynchronous(fd: BorrowedFd<'_>) -> bool {
    const TRIES: usize = 16;
    let Ok(context) = Context::new(1) else {
        return false;
    };
    (0..TRIES).any(|_| {
        let read = Request {
            operation: Operation::Read,
            offset: 0,
            is_stable: false,
            buffer: Buffer::for_reading(ALIGNMENT),
            done: Box::new(|_, _| {}),
        };
        let is_pending = context.try_submit(fd, read).is_ok() && context.complete_some(false) == 0;
        while is_pending && context.complete_some(true) == 0 {}
        is_pending
    })
}
