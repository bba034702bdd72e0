//! Objects of the two libraries, each destroyed when its owner is dropped. A struct that has
//! several lists them in the order in which they must be destroyed.

use std::{
    ffi::c_int,
    io,
    os::fd::{BorrowedFd, RawFd},
    ptr::{NonNull, null_mut},
    task::{Context, Poll, ready},
};

use rdma_mummy_sys as sys;
use tokio::io::{Interest, unix::AsyncFd};

/// The result of a call that returns null and sets errno.
pub(crate) fn made<T>(object: *mut T) -> io::Result<NonNull<T>> {
    NonNull::new(object).ok_or_else(io::Error::last_os_error)
}

/// The result of a call that returns -1 and sets errno, or returns the error's number.
pub(crate) fn done(result: c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        1.. => Err(io::Error::from_raw_os_error(result)),
        _ => Err(io::Error::last_os_error()),
    }
}

/// An object, and the function that destroys it.
pub(crate) struct Owned<T> {
    object: NonNull<T>,
    destroy: unsafe fn(*mut T),
}

// SAFETY: both libraries may be called from any thread, and an object has one owner.
unsafe impl<T> Send for Owned<T> {}

impl<T> Owned<T> {
    /// # Safety
    /// `object` is null, or stays valid until `destroy` is called on it.
    pub(crate) unsafe fn new(object: *mut T, destroy: unsafe fn(*mut T)) -> io::Result<Self> {
        made(object).map(|object| Self { object, destroy })
    }

    pub(crate) fn as_ptr(&self) -> *mut T {
        self.object.as_ptr()
    }

    pub(crate) fn get(&self) -> &T {
        // SAFETY: it is valid, and changes only in calls that its owner makes.
        unsafe { self.object.as_ref() }
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: see `new`; this is the only call.
        unsafe { (self.destroy)(self.as_ptr()) }
    }
}

/// Has tokio watch a descriptor of the libraries, which must outlive the result.
pub(crate) fn watch(fd: RawFd) -> io::Result<AsyncFd<RawFd>> {
    // SAFETY: the caller's object keeps it open.
    rustix::io::ioctl_fionbio(unsafe { BorrowedFd::borrow_raw(fd) }, true)?;
    // SAFETY: as above.
    Ok(unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }?)
}

/// Calls `read` whenever a descriptor is readable, until it does not fail with WouldBlock.
pub(crate) fn poll_read<T>(
    fd: &AsyncFd<RawFd>,
    cx: &mut Context<'_>,
    mut read: impl FnMut() -> io::Result<T>,
) -> Poll<io::Result<T>> {
    loop {
        if let Ok(result) = ready!(fd.poll_read_ready(cx))?.try_io(|_| read()) {
            return Poll::Ready(result);
        }
    }
}

/// A channel for the events of the connection manager.
pub(crate) struct Events {
    ready: AsyncFd<RawFd>,
    pub(crate) channel: Owned<sys::rdma_event_channel>,
}

impl Events {
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: a new channel, with its destructor.
        let channel = unsafe {
            Owned::new(sys::rdma_create_event_channel(), |channel| {
                sys::rdma_destroy_event_channel(channel);
            })
        }?;
        let ready = watch(channel.get().fd)?;
        Ok(Self { ready, channel })
    }

    /// The next event. It is acknowledged when it is dropped, which must precede the end of its id.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<io::Result<Owned<sys::rdma_cm_event>>> {
        poll_read(&self.ready, cx, || {
            let mut event = null_mut();
            // SAFETY: the channel is valid, and so is the event until it is acknowledged.
            unsafe {
                done(sys::rdma_get_cm_event(
                    self.channel.as_ptr(),
                    &raw mut event,
                ))?;
                Owned::new(event, |event| _ = sys::rdma_ack_cm_event(event))
            }
        })
    }
}

/// Memory that a device may access.
pub(crate) struct Region {
    registration: Owned<sys::ibv_mr>,
    /// Never resized, and not touched where the device is at work.
    bytes: Vec<u8>,
}

impl Region {
    /// The protection domain must outlive the result.
    pub(crate) fn new(
        domain: &Owned<sys::ibv_pd>,
        mut bytes: Vec<u8>,
        access: sys::ibv_access_flags,
    ) -> io::Result<Self> {
        let (start, access) = (bytes.as_mut_ptr().cast(), access.0.cast_signed());
        // SAFETY: the heap memory stays in place until the registration has been dropped.
        let registration = unsafe {
            let region = sys::ibv_reg_mr(domain.as_ptr(), start, bytes.len(), access);
            Owned::new(region, |region| _ = sys::ibv_dereg_mr(region))
        }?;
        Ok(Self {
            registration,
            bytes,
        })
    }

    fn address(&self, start: usize, length: usize) -> *mut u8 {
        assert!(start + length <= self.bytes.len());
        let base = self.registration.get().addr.cast::<u8>();
        base.wrapping_add(start)
    }

    /// A part, as a work request names it.
    pub(crate) fn element(&self, start: usize, length: usize) -> sys::ibv_sge {
        sys::ibv_sge {
            addr: self.address(start, length).expose_provenance() as u64,
            length: u32::try_from(length).expect("transfers are shorter than 4 GiB"),
            lkey: self.registration.get().lkey,
        }
    }

    /// # Safety
    /// No incomplete work request names this part.
    pub(crate) unsafe fn part(&self, start: usize, length: usize) -> &[u8] {
        // SAFETY: within the memory, which the device does not write here.
        unsafe { std::slice::from_raw_parts(self.address(start, length), length) }
    }

    /// # Safety
    /// No incomplete work request names this part.
    pub(crate) unsafe fn part_mut(&mut self, start: usize, length: usize) -> &mut [u8] {
        // SAFETY: within the memory, which the device does not access here.
        unsafe { std::slice::from_raw_parts_mut(self.address(start, length), length) }
    }

    /// Ends the registration.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        drop(self.registration);
        self.bytes
    }
}
