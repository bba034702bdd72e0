//! The `ceph-fuse` processes behind a mount point, as `/proc` shows them. Asks no mount.

use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{mounts, program};

/// A `ceph-fuse` process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CephDaemon(Pid);

impl CephDaemon {
    /// The processes that were started for this mount point, also those whose mount is detached.
    /// Those of a container with another file system at that path do not count.
    #[must_use]
    pub fn all_for(point: &Path) -> Vec<Self> {
        let device = mounts::containing(point).map(|mount| mount.device);
        let serves = |daemon: &Self| {
            daemon
                .read("comm")
                .filter(|name| name.trim() == "ceph-fuse")?;
            daemon
                .read("cmdline")?
                .split('\0')
                .find(|word| Path::new(word) == point)?;
            let table = daemon.read("mountinfo")?;
            let lines = table
                .lines()
                .filter_map(|line| mounts::parse(line.as_bytes()));
            let above = lines.filter(|mount| point.starts_with(&mount.point));
            let seen = above.max_by_key(|mount| mount.point.as_os_str().len())?;
            (Some(seen.device) == device).then_some(())
        };
        numbers_in("/proc")
            .map(Self)
            .filter(|daemon| serves(daemon).is_some())
            .collect()
    }

    /// How often its threads have been scheduled. Its timers raise this every second, even while
    /// all requests wait for Ceph.
    #[must_use]
    pub fn context_switches(self) -> u64 {
        let threads = numbers_in(&self.path("task"));
        let statuses: String = threads
            .filter_map(|id| self.read(&format!("task/{id}/status")))
            .collect();
        let count = |line: &str| {
            line.split_once("ctxt_switches:")?
                .1
                .trim()
                .parse::<u64>()
                .ok()
        };
        statuses.lines().filter_map(count).sum()
    }

    /// Kills it, if it still exists.
    pub fn kill(self) {
        _ = kill_process(self.0, Signal::KILL);
    }

    /// Its memory mappings. A node has fewer capabilities than `ceph-fuse`, so only its helper may
    /// read them.
    pub(super) fn maps(self) -> Option<String> {
        let by_helper = || {
            program::run(
                Path::new("grep"),
                &["libfuse", &self.path("maps")],
                Duration::from_secs(2),
            )
        };
        self.read("maps").or_else(|| by_helper().ok())
    }

    pub(super) fn read(self, name: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&std::fs::read(self.path(name)).ok()?).into_owned())
    }

    fn path(self, name: &str) -> String {
        format!("/proc/{}/{name}", self.0)
    }
}

fn numbers_in(directory: &str) -> impl Iterator<Item = Pid> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}
