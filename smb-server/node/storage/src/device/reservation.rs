//! Persistent reservations through the ioctls of `<linux/pr.h>`, which cover SCSI, NVMe and
//! multipath. All calls may hang.

use std::{io, os::fd::AsRawFd as _};

use rustix::{
    fs::OFlags,
    ioctl::{Opcode, opcode},
};

use super::{DeviceError, disk::Disk, error::failed};

const WRITE_EXCLUSIVE_REGISTRANTS_ONLY: u32 = 3;
const IGNORE_KEY: u32 = 1;
/// The SCSI status, which Linux also reports for NVMe.
const RESERVATION_CONFLICT: i32 = 0x18;
/// The first command after a preemption fails with a unit attention, and several may be queued.
const TRIES: usize = 4;

/// `struct pr_registration` and `struct pr_preempt`.
#[repr(C)]
struct TwoKeys(u64, u64, u32, u32);

/// `struct pr_reservation` and `struct pr_clear`.
#[repr(C)]
struct OneKey(u64, u32, u32);

/// Registers a key on all paths, in the place of this machine's earlier one.
pub(super) fn register(disk: &Disk, key: u64) -> Result<(), DeviceError> {
    call(disk, 200, &TwoKeys(0, key, IGNORE_KEY, 0))
}

pub(super) fn reserve(disk: &Disk, key: u64) -> Result<(), DeviceError> {
    call(disk, 201, &OneKey(key, WRITE_EXCLUSIVE_REGISTRANTS_ONLY, 0))
}

/// Linux's iSCSI target also aborts a read of the machine that preempts, and then never answers again.
/// The lock of the device excludes the reads of this node, and those of udev.
pub(super) fn preempt_and_abort(disk: &Disk, key: u64, victim: u64) -> Result<(), DeviceError> {
    let _no_reads = disk.lock()?;
    let keys = TwoKeys(key, victim, WRITE_EXCLUSIVE_REGISTRANTS_ONLY, 0);
    call(disk, 204, &keys)
}

/// Removes the reservation and all registrations, after which every machine can write.
pub(super) fn clear(disk: &Disk, key: u64) -> Result<(), DeviceError> {
    call(disk, 205, &OneKey(key, 0, 0))
}

#[expect(unsafe_code, reason = "rustix drops the positive result of an ioctl")]
fn call<T>(disk: &Disk, number: u8, argument: &T) -> Result<(), DeviceError> {
    let file = (disk.open(OFlags::RDONLY)).map_err(failed("open", &disk.path))?;
    let (request, mut cause): (Opcode, _) = (opcode::write::<T>(b'p', number), String::new());
    for _ in 0..TRIES {
        // SAFETY: the descriptor is open, and the request only reads a value of the size of `T`.
        cause = match unsafe { libc::ioctl(file.as_raw_fd(), request.into(), &raw const *argument) }
        {
            0 => return Ok(()),
            ..0 => io::Error::last_os_error().to_string(),
            status if status & 0xff == RESERVATION_CONFLICT => return Err(DeviceError::Conflict),
            status => format!("status {status:#x}"),
        };
    }
    Err(DeviceError::NoReservations(cause))
}
