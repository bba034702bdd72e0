//! One node of a cluster, as a process of this machine.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tokio::process::Child;

#[derive(Deserialize)]
pub(super) struct AnnouncedNode {
    id: u64,
    address: IpAddr,
    smb_port: u16,
    mapper_port: u16,
    witness_port: u16,
    admin_port: u16,
    pid: i32,
}

/// One node of a running cluster.
#[derive(Debug)]
pub struct Node {
    /// Its id.
    pub id: u64,
    /// Where it serves SMB.
    pub smb: SocketAddr,
    /// Its endpoint mapper.
    pub mapper: SocketAddr,
    /// Its witness.
    pub witness: SocketAddr,
    /// Its admin port, which speaks TLS.
    pub admin: SocketAddr,
    /// Its admin socket, where this process is an operator.
    pub socket: PathBuf,
    /// Its process.
    pub pid: i32,
    /// Set when the process is a child of ours, because we restarted it.
    pub(super) restarted: Option<Child>,
}

impl Node {
    pub(super) fn new(n: AnnouncedNode, demo: &Path) -> Self {
        let at = |port| SocketAddr::new(n.address, port);
        Self {
            socket: demo
                .join(format!("node-{}", n.id))
                .join("data")
                .join("admin.sock"),
            id: n.id,
            smb: at(n.smb_port),
            mapper: at(n.mapper_port),
            witness: at(n.witness_port),
            admin: at(n.admin_port),
            pid: n.pid,
            restarted: None,
        }
    }
}

/// A process that is neither gone nor a zombie.
#[must_use]
pub fn is_running(pid: i32) -> bool {
    let stat = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat"))
        .unwrap_or_default();
    // The state follows the name, which is in parentheses and may contain anything.
    stat.rsplit(')')
        .next()
        .and_then(|rest| rest.trim_start().chars().next())
        .is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// Resident memory of a process in KiB.
#[must_use]
pub fn resident_kib(pid: i32) -> Option<u64> {
    let status =
        std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("status")).ok()?;
    status
        .lines()
        .find_map(|l| l.strip_prefix("VmRSS:"))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

/// Processor time that a process has had, in seconds.
#[must_use]
pub fn busy_seconds(pid: i32) -> Option<f64> {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid)).ok()?;
    Some(std::time::Duration::from(clock.now().ok()?).as_secs_f64())
}

/// Follows a line of descendants of a process, each named by a word of its command line.
#[must_use]
pub fn descendant(pid: i32, commands: &[&str]) -> Option<rustix::process::Pid> {
    let child = |parent: i32, command: &&str| {
        let parent = format!("\nPPid:\t{parent}\n");
        std::fs::read_dir("/proc")
            .ok()?
            .flatten()
            .find_map(|process| {
                let read = |name| std::fs::read_to_string(process.path().join(name)).ok();
                let fits = read("status")?.contains(&parent) && read("cmdline")?.contains(command);
                process.file_name().to_str()?.parse().ok().filter(|_| fits)
            })
    };
    rustix::process::Pid::from_raw(commands.iter().try_fold(pid, child)?)
}
