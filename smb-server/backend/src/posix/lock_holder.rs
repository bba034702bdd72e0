//! Finds out whether a byte-range lock is that of another program on this machine.

use std::{fs, os::fd::OwnedFd};

use nix::fcntl::{FcntlArg, fcntl};

/// Tells whether a lock is in the way of `wanted`.
pub(super) fn is_taken(file: &OwnedFd, mut wanted: libc::flock) -> nix::Result<bool> {
    fcntl(file, FcntlArg::F_OFD_GETLK(&mut wanted))?;
    Ok(i32::from(wanted.l_type) != libc::F_UNLCK)
}

/// False also if the holder is unknown: the kernel names none for an open file description lock.
/// `own_link`: the descriptor's entry in /proc, if the file system has locks between machines.
pub(super) fn is_program(file: &OwnedFd, wanted: libc::flock, own_link: Option<&str>) -> bool {
    // Only the second question gets a process id from FUSE.
    let (mut first, mut second) = (wanted, wanted);
    let answers = [
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut first)).map(|_| first.l_pid),
        fcntl(file, FcntlArg::F_GETLK(&mut second)).map(|_| second.l_pid),
    ];
    let pids = answers.into_iter().flatten();
    pids.filter_map(|pid| u32::try_from(pid).ok())
        .filter(|pid| *pid != 0 && *pid != std::process::id())
        .any(|pid| own_link.is_none_or(|link| is_local_user(pid, link)))
}

/// The id may be that of a process on another machine, or of another node on this one.
fn is_local_user(pid: u32, own_link: &str) -> bool {
    let is_node = fs::read(format!("/proc/{pid}/comm")).ok() == fs::read("/proc/self/comm").ok();
    let (Ok(path), Ok(files)) = (
        fs::read_link(own_link),
        fs::read_dir(format!("/proc/{pid}/fd")),
    ) else {
        return false;
    };
    !is_node && (files.flatten()).any(|file| fs::read_link(file.path()).is_ok_and(|it| it == path))
}
