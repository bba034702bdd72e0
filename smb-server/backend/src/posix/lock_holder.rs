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

/// The id may be that of a process on another machine, or of another node on this one. Here the
/// same number may be that of a thread of this node, which has the file open too.
fn is_local_user(pid: u32, own_link: &str) -> bool {
    let (Some(name), Ok(own_name), Ok(path), Ok(files)) = (
        process_name(pid),
        fs::read("/proc/self/comm"),
        fs::read_link(own_link),
        fs::read_dir(format!("/proc/{pid}/fd")),
    ) else {
        return false;
    };
    name != own_name
        && (files.flatten()).any(|file| fs::read_link(file.path()).is_ok_and(|it| it == path))
}

/// The name of the process that a thread belongs to. Threads have names of their own.
fn process_name(thread: u32) -> Option<Vec<u8>> {
    let status = fs::read(format!("/proc/{thread}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let process = status.lines().find_map(|it| it.strip_prefix("Tgid:"))?;
    fs::read(format!("/proc/{}/comm", process.trim())).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;
    use std::process::{Command, Stdio};

    use super::*;

    fn link_of(file: &fs::File) -> String {
        format!("/proc/self/fd/{}", file.as_raw_fd())
    }

    #[test]
    fn a_thread_of_this_node_is_no_local_program() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let link = link_of(file.as_file());
        let thread = std::thread::Builder::new().name("another-name".to_owned());
        let ask = move || {
            let id = rustix::thread::gettid().as_raw_nonzero().get();
            is_local_user(id.try_into().unwrap(), &link)
        };
        assert!(!thread.spawn(ask).unwrap().join().unwrap());
    }

    #[test]
    fn a_program_counts_only_if_it_has_the_file_open() {
        let [used, unused] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        let mut cat = (Command::new("cat").stdin(Stdio::piped()))
            .stdout(Stdio::piped())
            .stderr(used.reopen().unwrap())
            .spawn()
            .unwrap();
        // Its first answer shows that it runs under its own name.
        cat.stdin.as_mut().unwrap().write_all(b"x").unwrap();
        std::io::Read::read_exact(cat.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let counts = [&used, &unused].map(|it| is_local_user(cat.id(), &link_of(it.as_file())));
        cat.wait().unwrap();
        assert_eq!(counts, [true, false]);
    }
}
