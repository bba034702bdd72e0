//! Asks the kernel how many of the bytes written to a TCP socket its peer has not acknowledged.
#![allow(
    unsafe_code,
    reason = "rustix has no safe call for SIOCOUTQ; this is the one place that asks"
)]

use std::{ffi::c_int, io, os::fd::AsFd};

use rustix::ioctl::{Getter, Opcode, ioctl};

/// SIOCOUTQ of tcp(7), as `asm-generic/ioctls.h` has it: x86, ARM, RISC-V.
const SIOCOUTQ: Opcode = 0x5411;

/// Tells how many written bytes the peer has not acknowledged; None when the connection is gone.
pub type Unacknowledged = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// Bytes of a connected TCP socket that were written and are not acknowledged, sent or not.
pub(crate) fn unacknowledged(socket: impl AsFd) -> io::Result<u64> {
    // SAFETY: for a TCP socket this request writes one int, and nothing else is asked of it.
    let bytes = unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) }?;
    Ok(u64::try_from(bytes).unwrap_or(0))
}
