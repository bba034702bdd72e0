//! How many requests a FUSE mount of CephFS or GlusterFS takes at once.

use std::path::{Path, PathBuf};

use super::super::{CephClient, marker, mounts};
use super::method::is_asynchronous;

/// What libfuse takes without `-o max_threads`.
const THREADS_DEFAULT: u32 = 10;
/// libfuse 3 limits its threads since this minor version.
const THREADS_LIMITED_SINCE: u32 = 12;

/// The limits of a FUSE mount for asynchronous I/O.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FuseLimits {
    /// Where it is mounted.
    pub mount_point: PathBuf,
    /// `ceph-fuse`; otherwise GlusterFS.
    pub is_ceph: bool,
    /// Its daemon takes asynchronous direct requests.
    pub is_asynchronous: bool,
    /// How many of those the kernel hands over at once. None: `fusectl` is not mounted.
    pub max_background: Option<u32>,
    /// The threads of `ceph-fuse`. None: it has no limit, or its process cannot be seen.
    pub max_threads: Option<u32>,
}

impl FuseLimits {
    /// The limits of the mount that a share's directory is on, if it is such a mount. Blocks.
    #[must_use]
    pub fn at(directory: &Path) -> Option<Self> {
        let root = marker::open(directory).ok()?;
        let mount = mounts::of(&root)?;
        let is_ceph = CephClient::of(&mount.kind) == Some(CephClient::Fuse);
        if !is_ceph && mount.kind != "fuse.glusterfs" {
            return None;
        }
        let (_, minor) = mount.numbers()?;
        let setting = format!("/sys/fs/fuse/connections/{minor}/max_background");
        let max_background = std::fs::read_to_string(setting).unwrap_or_default();
        Some(Self {
            is_ceph,
            is_asynchronous: is_asynchronous(&root, crate::name::MARKER),
            max_background: max_background.trim().parse().ok(),
            max_threads: is_ceph.then(|| threads_at(&mount.point)).flatten(),
            mount_point: mount.point,
        })
    }
}

/// The thread limit of the `ceph-fuse` process that serves a mount point.
fn threads_at(point: &Path) -> Option<u32> {
    let daemon = crate::posix::CephDaemon::all_for(point).pop()?;
    threads(&daemon.read("cmdline")?, &daemon.maps()?)
}

/// `command` and `maps`: as in proc_pid_cmdline(5) and proc_pid_maps(5).
fn threads(command: &str, maps: &str) -> Option<u32> {
    let (_, version) = maps.split_once("/libfuse3.so.3.")?;
    let minor: u32 = version.split(['.', '\n', ' ']).next()?.parse().ok()?;
    let mut options = command.rsplit(['\0', ',']);
    let set =
        options.find_map(|option| option.trim_start_matches("-o").strip_prefix("max_threads="));
    let limit = set.and_then(|set| set.parse().ok());
    (minor >= THREADS_LIMITED_SINCE).then(|| limit.unwrap_or(THREADS_DEFAULT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threads_are_limited_since_libfuse_3_12() {
        let maps = |library| format!("7f00-7f08 r--p 0 fe:00 12 /usr/lib/{library}\n");
        for (options, library, limit) in [
            ("-o\0rw", "libfuse3.so.3.14.0", Some(10)),
            (
                "-o\0rw,max_threads=256,dev",
                "libfuse3.so.3.18.3",
                Some(256),
            ),
            ("-omax_threads=64", "libfuse3.so.3.12.0", Some(64)),
            ("-o\0rw", "libfuse3.so.3.10.2", None),
            ("-o\0rw", "libfuse.so.2.9.9", None),
        ] {
            let command = format!("ceph-fuse\0/srv/shared\0{options}\0");
            assert_eq!(threads(&command, &maps(library)), limit, "{options}");
        }
    }
}
