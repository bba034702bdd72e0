//! Reads the kernel file handle of a descriptor (name_to_handle_at(2)).

use std::{
    io,
    os::fd::{AsFd, AsRawFd as _},
};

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
