//! How many threads this process may have, and how many of them calls into file systems may keep: a
//! node that cannot start one more serves no client, and cannot be asked why.
//!
//! Knows the places where Linux limits them, and no share.

use std::{fs, path::Path};

use rustix::process::{Resource, getrlimit};

/// Threads that are kept for everything else, replication and records among it.
const RESERVED: u64 = 256;
/// Calls into file systems that a node always has, however little the machine gives.
const CALLS_MIN: usize = 64;
/// And at the most: about as many threads as the runtime of the SMB service may have beside its
/// workers.
pub(crate) const CALLS_MAX: usize = 16_384;
/// Below this an operator should know.
const CALLS_LOW: usize = 1024;

/// A limit, and what sets it.
type Limit = (u64, &'static str);

/// How many threads calls into file systems may have: half of what the machine gives, because
/// others have their share of it, too.
#[must_use]
pub fn calls_of_shares() -> usize {
    let limit = [
        nproc(),
        pids_of_groups(
            Path::new("/sys/fs/cgroup"),
            &fs::read_to_string("/proc/self/cgroup").unwrap_or_default(),
        )
        .map(|limit| (limit, "pids.max of its control group (TasksMax)")),
        number(Path::new("/proc/sys/kernel/threads-max"))
            .map(|limit| (limit, "kernel.threads-max")),
        number(Path::new("/proc/sys/kernel/pid_max")).map(|limit| (limit, "kernel.pid_max")),
    ]
    .into_iter()
    .flatten()
    .min();
    let calls = calls_within(limit.map(|(limit, _)| limit));
    if let Some((threads, set_by)) = limit.filter(|_| calls < CALLS_LOW) {
        tracing::warn!(
            threads,
            set_by,
            calls,
            "the thread limit is low, so a share with a hung file system leaves few threads for \
             other shares: raise the limit"
        );
    }
    calls
}

fn calls_within(limit: Option<u64>) -> usize {
    let half = limit.map_or(u64::MAX, |limit| limit.saturating_sub(RESERVED) / 2);
    usize::try_from(half)
        .unwrap_or(CALLS_MAX)
        .clamp(CALLS_MIN, CALLS_MAX)
}

/// The limit of the user's processes. It does not hold for the superuser.
fn nproc() -> Option<Limit> {
    if rustix::process::geteuid().is_root() {
        return None;
    }
    getrlimit(Resource::Nproc)
        .current
        .map(|limit| (limit, "the limit of processes (LimitNPROC, ulimit -u)"))
}

/// The smallest limit of the control groups above a process (cgroups(7)); `groups` is its
/// /proc/PID/cgroup, `root` where they are mounted.
fn pids_of_groups(root: &Path, groups: &str) -> Option<u64> {
    let path_of = |line: &str| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, path) = (fields.next()?, fields.next()?.trim_start_matches('/'));
        // Version 2 has one hierarchy, version 1 one for this.
        match controllers {
            "" => Some((root.to_owned(), path.to_owned())),
            "pids" => Some((root.join("pids"), path.to_owned())),
            _ => None,
        }
    };
    let limits = groups.lines().filter_map(path_of).flat_map(|(top, path)| {
        Path::new(&path)
            .ancestors()
            .filter_map(|group| number(&top.join(group).join("pids.max")))
            .collect::<Vec<_>>()
    });
    limits.min()
}

/// The number in a file; None also for "max".
fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_of_all_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let set = |group: &str, limit: &str| {
            let group = root.path().join(group);
            fs::create_dir_all(&group).unwrap();
            fs::write(group.join("pids.max"), limit).unwrap();
        };
        set("system.slice", "900\n");
        set("system.slice/holdfast.service", "max\n");
        set("pids/docker/abc", "400\n");
        let limit = |groups| pids_of_groups(root.path(), groups);
        assert_eq!(limit("0::/system.slice/holdfast.service\n"), Some(900));
        assert_eq!(limit("5:cpu:/x\n4:pids:/docker/abc\n0::/\n"), Some(400));
        assert_eq!(limit("0::/elsewhere\n"), None);
    }

    #[test]
    fn something_is_left_for_the_rest_of_the_node() {
        assert_eq!(calls_within(Some(4915)), 2329);
        assert_eq!(calls_within(Some(100)), CALLS_MIN);
        assert_eq!(calls_within(None), CALLS_MAX);
    }
}
