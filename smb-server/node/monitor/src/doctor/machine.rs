//! What a machine gives its node: addresses, ports, threads, descriptors, and a disk that keeps up.

use std::{
    io::{ErrorKind, Write as _},
    net::{IpAddr, SocketAddr, TcpListener},
    path::Path,
    time::{Duration, Instant},
};

use holdfast_base::{config::Config, data::identity, process::thread_limit};
use rustix::{
    process::{Resource, getrlimit},
    thread::{CapabilitySet, capabilities},
};

use super::Finding;

/// Fewer descriptors than this are too few for the connections and files of an office.
const DESCRIPTORS_LOW: u64 = 65_536;
/// Threads for calls into file systems below which hanging shares leave little for the others.
const CALLS_LOW: usize = 1024;
/// Writes whose time is taken.
const WRITES: usize = 64;
/// Size of each, as an entry of the log has.
const WRITE_BYTES: usize = 4096;
/// A change of a persistent handle waits for the disk: a slower one is felt.
const SYNC_SLOW: Duration = Duration::from_millis(20);

/// Looks at this machine. Ports are tried only while no node has them.
#[must_use]
pub fn examine(config: &Config, is_running: bool) -> Vec<Finding> {
    let mut findings = addresses(config);
    if !is_running {
        findings.extend(ports(config));
        findings.extend(
            crate::health::machine::leased(config)
                .iter()
                .map(|address| {
                    let cure =
                        "configure a static address: the node cannot start if its address changes";
                    Finding::doubtful("addresses", format!("{address} is leased by DHCP"), cure)
                }),
        );
    }
    findings.extend([descriptors(is_running), threads(is_running)]);
    findings.extend(rdma(config, is_running));
    findings.extend(disk(&config.data_dir, is_running));
    findings
}

fn listening(config: &Config) -> Vec<(&'static str, SocketAddr)> {
    let listen = &config.listen;
    let smb = config
        .smb_addresses()
        .iter()
        .map(|address| ("SMB", *address));
    let others = [
        ("the endpoint mapper", listen.mapper),
        ("the witness", listen.witness),
        ("the admin API", listen.admin),
        ("the other nodes", listen.raft),
    ];
    let skipped = if config.voter_only { 2 } else { 0 };
    smb.chain(others.into_iter().skip(skipped)).collect()
}

fn addresses(config: &Config) -> Vec<Finding> {
    let mut ips: Vec<IpAddr> = listening(config).iter().map(|(_, at)| at.ip()).collect();
    ips.sort_unstable();
    ips.dedup();
    let missing = |ip: &IpAddr| {
        let tried = TcpListener::bind((*ip, 0));
        tried.is_err_and(|e| e.kind() == ErrorKind::AddrNotAvailable)
    };
    let missing: Vec<IpAddr> = ips.into_iter().filter(missing).collect();
    if missing.is_empty() {
        return vec![Finding::good(
            "addresses",
            "all configured addresses belong to this machine",
        )];
    }
    let missing = missing.into_iter().map(|ip| {
        Finding::bad(
            "addresses",
            format!("{ip} under [listen] is not an address of this machine"),
            "configure an address that `ip address` lists, or bring this address up",
        )
    });
    missing.collect()
}

fn ports(config: &Config) -> Vec<Finding> {
    let found = listening(config).into_iter().filter_map(|(service, at)| {
        let error = TcpListener::bind(at).err()?;
        let port = at.port();
        match error.kind() {
            ErrorKind::AddrInUse => Some(Finding::bad(
                "ports",
                format!("another process listens on {at}, which is needed for {service}"),
                format!(
                    "`ss -ltnp 'sport = :{port}'` shows the process. To stop Samba, run \
                    `systemctl disable --now smbd nmbd winbind`"
                ),
            )),
            ErrorKind::PermissionDenied => Some(Finding::doubtful(
                "ports",
                format!("this user may not bind port {port}"),
                "run this command as the user who runs the node",
            )),
            // Said of the address.
            _ => None,
        }
    });
    let found: Vec<Finding> = found.collect();
    if found.is_empty() {
        vec![Finding::good("ports", "all ports are free")]
    } else {
        found
    }
}

/// Before a node runs, the limits of this process stand for its own.
const fn limited(is_running: bool) -> &'static str {
    if is_running {
        "the node"
    } else {
        "a node started from this shell"
    }
}

fn descriptors(is_running: bool) -> Finding {
    let limits = getrlimit(Resource::Nofile);
    // A node raises its soft limit to the hard one when it starts.
    let limit = if is_running {
        limits.current
    } else {
        limits.maximum
    };
    let limit = limit.unwrap_or(u64::MAX);
    if limit >= DESCRIPTORS_LOW {
        return Finding::good("descriptors", "the file descriptor limit is sufficient");
    }
    let node = limited(is_running);
    Finding::doubtful(
        "descriptors",
        format!("{node} is limited to {limit} file descriptors (open files and connections)"),
        "set LimitNOFILE=1048576 in its systemd unit, as the packaged unit does",
    )
}

/// The devices of SMB Direct, and the memory that it locks.
fn rdma(config: &Config, is_running: bool) -> Option<Finding> {
    let devices = match holdfast_network::direct::devices() {
        Ok(devices) => devices.join(", "),
        Err(_) if !config.smb.direct => return None,
        Err(error) => {
            let cure = "install librdmacm1 and ibverbs-providers, and check `rdma link`";
            return Some(Finding::bad(
                "rdma",
                format!("smb.direct is on, but {error}"),
                cure,
            ));
        }
    };
    let (mib, limit) = (
        config.smb.direct_memory_mib,
        getrlimit(Resource::Memlock).current,
    );
    let is_exempt =
        capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::IPC_LOCK));
    Some(match limit.map(|bytes| bytes >> 20) {
        _ if !config.smb.direct => Finding::good(
            "rdma",
            format!("smb.direct is off; RDMA devices: {devices}"),
        ),
        Some(limit) if limit < mib.into() && !is_exempt => Finding::doubtful(
            "rdma",
            format!(
                "{} may lock {limit} MiB of memory, and SMB Direct uses up to {mib}",
                limited(is_running)
            ),
            "set LimitMEMLOCK=infinity in its systemd unit, as the packaged unit does",
        ),
        _ => Finding::good("rdma", format!("SMB Direct can use {devices}")),
    })
}

fn threads(is_running: bool) -> Finding {
    let calls = thread_limit::calls_of_shares();
    if calls >= CALLS_LOW {
        return Finding::good("threads", "the thread limit is sufficient");
    }
    let node = limited(is_running);
    Finding::doubtful(
        "threads",
        format!("the thread limit allows {node} only {calls} concurrent file system calls"),
        "set TasksMax=32768 in its systemd unit, as the packaged unit does, and no lower \
         LimitNPROC",
    )
}

/// A running node reports its free space as a health finding.
fn disk(data_dir: &Path, is_running: bool) -> Vec<Finding> {
    // A directory that is still to be made lies on the disk of the one above it.
    let there = data_dir.ancestors().find(|dir| dir.is_dir());
    let Some(dir) = there else { return Vec::new() };
    let mut findings = Vec::new();
    match slowest_sync(dir) {
        Ok(slowest) if slowest < SYNC_SLOW => findings.push(Finding::good(
            "log disk",
            format!("{:.1} ms for the slowest of {WRITES} writes", ms(slowest)),
        )),
        Ok(slowest) => findings.push(Finding::doubtful(
            "log disk",
            format!(
                "the slowest of {WRITES} writes to {} took {:.0} ms: changes of persistent handles wait that long",
                dir.display(),
                ms(slowest)
            ),
            "put data_dir on a disk with fast syncs, such as an SSD with power-loss protection",
        )),
        Err(error) => findings.push(Finding::bad(
            "log disk",
            format!("{} cannot be written: {error}", dir.display()),
            "give the node's user write permission there, or free disk space",
        )),
    }
    if let Ok((free, _)) = identity::room(dir)
        && free < holdfast_base::data::disk_space::DISK_LOW_BYTES
        && !is_running
    {
        findings.push(Finding::doubtful(
            "room",
            format!("{} MiB are free for data_dir", free >> 20),
            "free disk space: the node stops when it cannot write",
        ));
    }
    findings
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Writes as the log does: into a file that has its length already, with a sync after each.
fn slowest_sync(dir: &Path) -> std::io::Result<Duration> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(&vec![0; WRITES * WRITE_BYTES])?;
    file.sync_all()?;
    std::io::Seek::rewind(&mut file)?;
    let mut slowest = Duration::ZERO;
    for _ in 0..WRITES {
        let begun = Instant::now();
        file.write_all(&[1; WRITE_BYTES])?;
        file.sync_data()?;
        slowest = slowest.max(begun.elapsed());
    }
    Ok(slowest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use admin_api::doctor::Verdict;
    use holdfast_base::config::Ports;

    fn config(dir: &Path, ip: [u8; 4]) -> Config {
        // Ports that nothing else takes while the test runs are found by those who need them.
        let ports = Ports {
            smb: 1,
            mapper: 2,
            witness: 3,
            admin: 4,
            raft: 5,
        };
        Config::on_address("fs1".to_owned(), dir.to_owned(), ip.into(), ports)
    }

    fn found(findings: &[Finding], subject: &str) -> Vec<Verdict> {
        let of_subject = findings.iter().filter(|f| f.subject == subject);
        of_subject.map(|f| f.verdict).collect()
    }

    #[test]
    fn a_foreign_address_and_a_taken_port_are_bad() {
        let dir = tempfile::tempdir().unwrap();
        // For documentation: no machine has it.
        let elsewhere = examine(&config(dir.path(), [192, 0, 2, 11]), false);
        assert_eq!(found(&elsewhere, "addresses"), [Verdict::Bad]);
        let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let mut here = config(dir.path(), [127, 0, 0, 1]);
        here.listen.smb = vec![taken.local_addr().unwrap()];
        let findings = examine(&here, false);
        assert_eq!(found(&findings, "addresses"), [Verdict::Good]);
        let port = taken.local_addr().unwrap().port().to_string();
        let named = findings
            .iter()
            .find(|f| f.verdict == Verdict::Bad && f.subject == "ports")
            .unwrap();
        assert!(named.text.contains(&port) && named.cure.contains(&port));
    }

    #[test]
    fn a_directory_that_is_not_there_yet_is_judged_by_the_one_above() {
        let dir = tempfile::tempdir().unwrap();
        let findings = disk(&dir.path().join("not/yet"), false);
        assert_eq!(found(&findings, "log disk").len(), 1);
        assert!(!dir.path().join("not").exists());
    }
}
