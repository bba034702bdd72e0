//! Leases that programs of this machine have on files (fcntl(2), F_SETLEASE): an NFS server has one
//! for each client that caches a file.
//!
//! An open that is in the way of a lease begins to break it. One without O_NONBLOCK then waits in
//! the kernel for as long as /proc/sys/fs/lease-break-time says, 45 s; ours never do.

use std::time::{Duration, Instant};

use rustix::io::Errno;

use super::{
    mounts::{self, Mount},
    root_id::RootId,
};

/// Longest wait in place. A client that works gives a file back in milliseconds.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// First and longest pause between two tries.
const PAUSES: (Duration, Duration) = (Duration::from_micros(200), Duration::from_millis(20));

/// Opens again while the kernel says that a lease is in the way.
pub(super) fn until_broken<T>(mut open: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    let first = open();
    if !matches!(first, Err(Errno::AGAIN)) {
        return first;
    }
    let until = Instant::now() + WAIT_MAX;
    let (mut pause, longest) = PAUSES;
    loop {
        std::thread::sleep(pause);
        pause = (2 * pause).min(longest);
        match open() {
            Err(Errno::AGAIN) if Instant::now() < until => {}
            done => return done,
        }
    }
}

/// Tells whether a program is being asked to give back a file on this file system. Who removes,
/// renames or shortens that file waits for it in the kernel: the file system does not hang.
#[must_use]
pub fn waits_for_program(root: RootId) -> bool {
    let locks = std::fs::read_to_string("/proc/locks").unwrap_or_default();
    let is_on = |device| locks.lines().any(|line| is_breaking(line, device));
    is_on(root.device)
        || (locks.contains("BREAKING") && above(root.device, &mounts::read()).any(is_on))
}

/// The file systems of which a device may be a subvolume. btrfs gives each a number of its own, and
/// neither /proc/locks nor the mount table uses that.
fn above(device: (u32, u32), mounts: &[Mount]) -> impl Iterator<Item = (u32, u32)> {
    let is_mounted = mounts.iter().any(|mount| mount.numbers() == Some(device));
    (mounts.iter())
        .filter(move |mount| !is_mounted && mount.kind == "btrfs")
        .filter_map(Mount::numbers)
}

/// Reads a line of /proc/locks (proc_locks(5)).
fn is_breaking(line: &str, (major, minor): (u32, u32)) -> bool {
    let mut fields = line.split_whitespace().skip(1);
    matches!(fields.next(), Some("LEASE" | "DELEG"))
        && fields.next() == Some("BREAKING")
        && fields
            .nth(2)
            .is_some_and(|file| file.starts_with(&format!("{major:02x}:{minor:02x}:")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subvolume_counts_as_btrfs_and_another_mount_does_not() {
        let mounts = [
            "25 1 8:1 / / rw - ext4 /dev/sda1 rw",
            "26 25 0:40 / /srv rw - btrfs /dev/sdb rw",
        ]
        .map(|line| mounts::parse(line.as_bytes()).unwrap());
        assert_eq!(above((0, 41), &mounts).collect::<Vec<_>>(), [(0, 40)]);
        assert_eq!(above((8, 1), &mounts).count(), 0);
    }

    #[test]
    fn only_leases_that_are_being_broken_are_waited_for() {
        for (line, expected) in [
            ("4: DELEG  BREAKING  READ  871 fd:01:1234 0 EOF", true),
            ("4: LEASE  BREAKING  UNLCK 871 fd:01:1234 0 EOF", true),
            ("4: DELEG  ACTIVE    READ  871 fd:01:1234 0 EOF", false),
            ("4: DELEG  BREAKING  READ  871 fd:11:1234 0 EOF", false),
            ("5: POSIX  ADVISORY  WRITE 871 fd:01:1234 0 EOF", false),
            ("", false),
        ] {
            assert_eq!(is_breaking(line, (0xfd, 1)), expected, "{line}");
        }
    }
}
