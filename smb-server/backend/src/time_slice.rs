//! Short time slices for the threads that a request passes.
//!
//! When all processors are busy, a thread that wakes waits for the end of another one's slice,
//! which is milliseconds. With a shorter slice of its own it runs at once, and its share of the
//! processors stays the same. Linux before 6.12 ignores the length.
#![allow(
    unsafe_code,
    reason = "neither rustix nor the libc crate wraps these calls"
)]

use std::{cell::Cell, io};

/// The least that the kernel takes.
const SLICE_NS: u64 = 100_000;

fn attributes() -> io::Result<libc::sched_attr> {
    // SAFETY: it consists of integers.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let size = size_of_val(&attributes);
    // SAFETY: the kernel writes at most `size` bytes.
    match unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) } {
        0 => Ok(attributes),
        _ => Err(io::Error::last_os_error()),
    }
}

/// 0: the kernel's default.
fn set(slice_ns: u64) -> io::Result<()> {
    let attributes = libc::sched_attr {
        sched_runtime: slice_ns,
        sched_flags: u64::from(libc::SCHED_FLAG_RESET_ON_FORK.cast_unsigned()),
        ..attributes()?
    };
    // SAFETY: the kernel reads the size that it has written into the structure.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Gives this thread short time slices, or the usual ones. Its policy and its nice value stay.
/// Threads and programs that it starts get the usual ones. Only a change costs system calls.
pub fn use_short_time_slices(are_short: bool) {
    thread_local!(static ARE_SHORT: Cell<bool> = const { Cell::new(false) });
    if ARE_SHORT.replace(are_short) != are_short
        && let Err(error) = set(if are_short { SLICE_NS } else { 0 })
    {
        tracing::debug!(%error, "a thread keeps its time slices");
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{getpriority_process, setpriority_process};

    use super::*;

    #[test]
    fn the_nice_value_stays_and_the_slices_are_not_inherited() {
        let thread = std::thread::spawn(|| {
            setpriority_process(None, 19).unwrap();
            // Older kernels report no length.
            let usual = attributes().unwrap().sched_runtime;
            use_short_time_slices(true);
            assert_eq!(attributes().unwrap().sched_runtime, usual.min(SLICE_NS));
            let started = std::thread::spawn(|| attributes().unwrap().sched_runtime);
            assert_eq!(started.join().unwrap(), usual);
            use_short_time_slices(false);
            assert_eq!(attributes().unwrap().sched_runtime, usual);
            assert_eq!(getpriority_process(None), Ok(19));
        });
        thread.join().unwrap();
    }
}
