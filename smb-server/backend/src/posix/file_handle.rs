//! File handles of the kernel: name_to_handle_at(2) and open_by_handle_at(2).

use std::{
    io,
    os::fd::{AsFd, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd},
    time::{Duration, Instant},
};

use rustix::io::Errno;

/// `struct file_handle`: its length and type, and at most MAX_HANDLE_SZ bytes.
pub(super) const HEAD_BYTES: usize = 8;

const BYTES_MAX: u8 = 128;

/// The `struct file_handle` of an open file, and the id of its mount.
#[expect(unsafe_code, reason = "neither rustix nor nix has name_to_handle_at")]
pub(super) fn of(file: impl AsFd, flags: libc::c_int) -> io::Result<(Vec<u8>, libc::c_int)> {
    let mut handle = vec![0_u8; HEAD_BYTES + usize::from(BYTES_MAX)];
    handle[..4].copy_from_slice(&u32::from(BYTES_MAX).to_ne_bytes());
    let (fd, mut mount): (_, libc::c_int) = (file.as_fd().as_raw_fd(), 0);
    // SAFETY: the descriptor is open, and the kernel writes no more than the handle's first field
    // allows, and one int. It copies bytes, so it needs no alignment.
    let result = unsafe {
        libc::syscall(
            libc::SYS_name_to_handle_at,
            fd,
            c"".as_ptr(),
            handle.as_mut_ptr(),
            &raw mut mount,
            flags | libc::AT_EMPTY_PATH,
        )
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    let length = u32::from_ne_bytes([handle[0], handle[1], handle[2], handle[3]]);
    handle.truncate(HEAD_BYTES + length as usize);
    Ok((handle, mount))
}

/// Timeout for the creation of a file that has taken the inode number of a deleted one.
const CREATION_MAX: Duration = Duration::from_secs(5);
const CREATION_PAUSE: Duration = Duration::from_millis(1);

/// Opens a handle with O_PATH. `stored`: its type, little-endian, and its bytes.
///
/// While a new file is being created with the inode number of a deleted one, ext4 answers ENOMEM
/// instead of ESTALE (`iget_locked`).
pub(super) fn open(mount: impl AsFd, stored: &[u8]) -> Result<OwnedFd, Errno> {
    let until = Instant::now() + CREATION_MAX;
    loop {
        match open_once(&mount, stored) {
            Err(Errno::NOMEM) if Instant::now() < until => std::thread::sleep(CREATION_PAUSE),
            done => return done,
        }
    }
}

#[expect(unsafe_code, reason = "neither rustix nor nix has open_by_handle_at")]
fn open_once(mount: impl AsFd, stored: &[u8]) -> Result<OwnedFd, Errno> {
    let (kind, bytes) = stored.split_first_chunk().ok_or(Errno::INVAL)?;
    let length = u32::try_from(bytes.len()).map_err(|_| Errno::INVAL)?;
    let kind = i32::from_le_bytes(*kind);
    let handle = [&length.to_ne_bytes(), &kind.to_ne_bytes(), bytes].concat();
    // SAFETY: the descriptor is open, and the handle is as long as its first field says.
    let fd = unsafe {
        libc::syscall(
            libc::SYS_open_by_handle_at,
            mount.as_fd().as_raw_fd(),
            handle.as_ptr(),
            libc::O_PATH | libc::O_CLOEXEC,
        )
    };
    let Ok(fd @ 0..) = RawFd::try_from(fd) else {
        return Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO));
    };
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}
