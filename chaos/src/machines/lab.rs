//! The machines, their networks and their storage: `chaos/scripts/machines/lab.sh`, by its verbs.
//! Knows nothing of SMB but where the nodes serve it.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use clap::ValueEnum;
use tokio::process::Command;

use super::{MachinesArgs, word};
use crate::client::connection::Dialer;
use crate::client::{ClientIdentity, Endpoint, MountOptions, quic};
use crate::cluster::{CA_SHARE, PASSWORD, USER, program_beside_us};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/machines/lab.sh");
/// Machines of the cluster.
pub(super) const NODES: usize = 3;
/// How long a client tries: longer than any storage keeps a dead machine's rights.
pub(super) const PATIENCE: Duration = Duration::from_secs(240);
/// The UDP port of SMB over QUIC.
const QUIC_PORT: u16 = 443;

/// What the machines mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Storage {
    /// CephFS through ceph-fuse
    CephFuse,
    /// GlusterFS with three replicas
    Glusterfs,
    /// CephFS through the kernel's client
    CephKernel,
    /// NFS 4.2, with the kernel's client and server
    Nfs,
    /// A failover storage on an iSCSI LUN, with two file servers and a voter
    Lun,
    /// The same on DRBD
    Drbd,
    /// The same on a loop device, without emulation; only planned moves and power losses
    Loop,
}

impl Storage {
    pub(super) const fn is_ceph(self) -> bool {
        matches!(self, Self::CephFuse | Self::CephKernel)
    }

    /// Tells whether its machines are guests of QEMU.
    pub(super) const fn is_emulated(self) -> bool {
        matches!(self, Self::CephKernel | Self::Nfs | Self::Lun | Self::Drbd)
    }

    /// Tells whether it is a failover storage.
    pub(super) const fn is_device(self) -> bool {
        matches!(self, Self::Lun | Self::Drbd | Self::Loop)
    }
}

/// A running lab. It ends with its namespaces.
pub(super) struct Lab {
    environment: Vec<(&'static str, OsString)>,
    pub(super) storage: Storage,
    /// The cluster's fence evicts CephFS sessions.
    pub(super) evicts: bool,
    /// Without a fence, the files of a silent machine wait for its return or for an operator.
    pub(super) has_fence: bool,
    /// The mounts are not coherent, so one node serves the share.
    pub(super) has_one_server: bool,
    /// The share uses failover journals.
    pub(super) has_journals: bool,
    /// How many virtual disks are written, and their size.
    pub(super) disks: u32,
    pub(super) disk_bytes: u64,
    /// Requests of each that are in flight.
    pub(super) depth: usize,
    /// They are opened without `FILE_NO_INTERMEDIATE_BUFFERING`.
    pub(super) is_buffered: bool,
    /// How long a machine is away that returns late.
    pub(super) absence: Duration,
    /// How its clients connect.
    dialer: Dialer,
}

impl Lab {
    pub(super) async fn start(args: &MachinesArgs, directory: &Path) -> anyhow::Result<Self> {
        let program = match &args.holdfast {
            Some(program) => std::path::absolute(program)?,
            None => program_beside_us()?,
        };
        let usual_lease_ms = if args.on.is_emulated() { 10_000 } else { 1000 };
        let lease_ms = args.lease_ms.unwrap_or(usual_lease_ms);
        let package = args.package.as_ref().map(std::path::absolute).transpose()?;
        let mut lab = Self {
            environment: vec![
                ("LAB", directory.into()),
                ("LAB_SH", SCRIPT.into()),
                ("STORAGE", word(&args.on).into()),
                ("HOLDFAST", program.into()),
                ("PACKAGE", package.unwrap_or_default().into()),
                ("FENCE", args.fence.clone().into()),
                ("LEASE_MS", lease_ms.to_string().into()),
                ("LAYOUT", args.layout.clone().unwrap_or_default().into()),
                ("FSTAB", if args.fstab { "1" } else { "" }.into()),
                (
                    "DEFAULT_OPTIONS",
                    if args.default_options { "1" } else { "" }.into(),
                ),
                ("FORMAT", if args.ext4 { "ext4" } else { "xfs" }.into()),
                ("USER_NAME", USER.into()),
                ("PASSWORD", PASSWORD.into()),
            ],
            storage: args.on,
            evicts: false,
            has_fence: false,
            has_one_server: args.default_options || args.on.is_device(),
            has_journals: args.has_journals(),
            disks: args.disks,
            depth: args.depth.into(),
            is_buffered: args.buffered,
            disk_bytes: args.disk_gib << 30,
            absence: Duration::from_secs(args.absence_s),
            dialer: Dialer::default(),
        };
        if let Err(error) = lab.run(&["up"]).await {
            return Err(error.context(lab.log_ends().await));
        }
        let settings = lab.run(&["at", "1", "holdfast cluster show"]).await?;
        lab.evicts = settings.contains("fence=ceph");
        // On NFS, a writer's lock is its fence.
        lab.has_fence = !settings.contains("fence=none") || args.on == Storage::Nfs;
        if args.no_journal {
            lab.run(&["at", "1", "holdfast share set share failover-journal=off"])
                .await?;
        }
        if args.disk_gib >= 1024 && args.on.is_ceph() {
            lab.run(&[
                "ceph",
                "fs",
                "set",
                "cephfs",
                "max_file_size",
                &(16_u64 << 40).to_string(),
            ])
            .await?;
        }
        if args.quic {
            lab.start_quic().await?;
        }
        Ok(lab)
    }

    /// The machine that a run hits: each in turn, or the only one that serves.
    pub(super) async fn victim(&self, number: usize) -> anyhow::Result<usize> {
        if !self.has_one_server {
            return Ok(number % NODES);
        }
        Ok(self.run(&["sole-server"]).await?.trim().parse::<usize>()? - 1)
    }

    /// Installs a certificate, and waits until every node accepts a logon over QUIC.
    async fn start_quic(&mut self) -> anyhow::Result<()> {
        let issued = quic::TRUSTED.issue(quic::SERVER_NAME, quic::YEAR);
        let [certificate, key] = [issued.certificate.pem(), issued.key.serialize_pem()]
            .map(|pem| pem.replace('\n', "\\n"));
        let set = format!(
            "cd /run && printf %b '{certificate}' >quic.pem && printf %b '{key}' >quic.key && \
             holdfast quic set --certificate quic.pem --key quic.key"
        );
        self.run(&["at", "1", &set]).await?;
        self.dialer = Dialer::new(|node| async move {
            let to = SocketAddr::new(node.ip(), QUIC_PORT);
            quic::connect(&quic::endpoint(None, None)?, to).await
        });
        for node in endpoints() {
            quic::await_logon(node.smb, &self.identity()).await?;
        }
        Ok(())
    }

    /// Another client machine with the lab's user.
    pub(super) fn identity(&self) -> ClientIdentity {
        ClientIdentity {
            dialer: self.dialer.clone(),
            ..ClientIdentity::new(USER, PASSWORD)
        }
    }

    /// The options of such a client.
    pub(super) fn mount_options(&self) -> MountOptions {
        let mut servers = endpoints();
        // The third machine is the voter.
        servers.truncate(NODES - usize::from(self.storage.is_device()));
        MountOptions {
            patience: PATIENCE,
            ..MountOptions::new(servers, "FILES", CA_SHARE, self.identity())
        }
    }

    /// Runs a verb of the script; returns what it printed.
    pub(super) async fn run(&self, words: &[&str]) -> anyhow::Result<String> {
        // Files, not pipes: the daemons that it starts would keep those open.
        let [output, errors] = [(); 2].map(|()| tempfile::NamedTempFile::new());
        let (output, errors) = (output?, errors?);
        let status = Command::new(SCRIPT)
            .args(words)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(output.reopen()?)
            .stderr(errors.reopen()?)
            .status()
            .await
            .with_context(|| format!("{SCRIPT} cannot be started"))?;
        let errors = std::fs::read_to_string(errors.path())?;
        anyhow::ensure!(
            status.success(),
            "lab.sh {}: {}",
            words.join(" "),
            errors.trim()
        );
        Ok(std::fs::read_to_string(output.path())?)
    }

    /// Runs a command of the caller's; tells whether it succeeded.
    pub(super) async fn exec(&self, command: &str) -> anyhow::Result<bool> {
        let mut shell = Command::new("bash");
        shell
            .args(["-c", command])
            .envs(self.environment.iter().cloned());
        Ok(shell.status().await?.success())
    }

    /// How often a node was fenced so far.
    pub(super) async fn fenced(&self) -> anyhow::Result<u64> {
        Ok(self.run(&["fenced"]).await?.trim().parse()?)
    }

    /// The CephFS session of each machine; none on other storage.
    pub(super) async fn sessions(&self) -> anyhow::Result<Vec<String>> {
        if !self.storage.is_ceph() {
            return Ok(Vec::new());
        }
        let listed = self.run(&["sessions"]).await?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    /// The last lines of the nodes that can be asked.
    pub(super) async fn log_ends(&self) -> String {
        let mut ends = String::new();
        for node in ["1", "2", "3"] {
            let end = self.run(&["log", node]).await;
            ends += &format!("--- node {node}\n{}", end.unwrap_or_default());
        }
        ends
    }
}

/// The nodes as a client knows them.
pub(super) fn endpoints() -> Vec<Endpoint> {
    let endpoint = |id: u8| {
        let at = |port| SocketAddr::from(([192, 0, 2, 10 + id], port));
        Endpoint {
            id: id.into(),
            smb: at(445),
            mapper: Some(at(135)),
        }
    };
    (1..).take(NODES).map(endpoint).collect()
}
