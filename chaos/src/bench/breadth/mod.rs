//! Every feature once, at a usual and at a hundredfold size, on three nodes with a fence.
//!
//! The section finds the worst rows: those that cost more than the faster smbd, and those that grow
//! faster than their job.

mod admin;
mod data;
mod measure;
mod metadata;
mod names;
mod rows;
mod scene;
mod sharing;
mod witness;

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use self::rows::{OFFICE, ROWS, SHARES, Share};
use super::beside::{SYNCHRONOUS, ShareRoots};
use super::opens::target;
use super::smbd::{Smbd, make_public};
use super::{BenchOptions, Section, Target, cost};
use crate::cluster::{Cluster, ClusterOptions};

/// The large size of a row is so many times its usual one.
const FACTOR: u32 = 100;
/// Like Holdfast, smbd keeps descriptors and streams, and grants durable handles.
const SMBD: &str = " posix locking = no\n kernel share modes = no\n \
                    vfs objects = acl_xattr streams_xattr\n";

/// A server that is measured.
struct Server<'a> {
    /// Where the measured client connects, and where the other clients do.
    targets: [Target; 2],
    /// Holds a directory for each of [`SHARES`].
    directory: PathBuf,
    kind: Kind<'a>,
}

#[derive(Clone, Copy)]
enum Kind<'a> {
    Ours(&'a Cluster),
    Samba(&'a Smbd),
    /// The peer: Samba with CTDB on this machine. Its one share stands for that without options.
    Clustered,
}

impl Server<'_> {
    fn name(&self) -> &str {
        &self.targets[0].name
    }

    /// The name and the directory of a share here. None: the server lacks its features.
    fn share(&self, share: Share) -> Option<(String, PathBuf)> {
        match self.kind {
            Kind::Clustered if share.name == OFFICE.name => {
                Some((self.targets[0].share.clone(), self.directory.clone()))
            }
            Kind::Clustered => None,
            Kind::Samba(_) if share.in_samba.is_none() => None,
            Kind::Ours(_) | Kind::Samba(_) => {
                Some((share.name.to_owned(), self.directory.join(share.name)))
            }
        }
    }

    fn processes(&self) -> Vec<i32> {
        match self.kind {
            Kind::Ours(cluster) => cluster.nodes.iter().map(|it| it.pid).collect(),
            Kind::Samba(smbd) => cost::with_children(smbd.pid),
            Kind::Clustered => cost::samba_processes().collect(),
        }
    }

    /// The processes that can serve the measured client.
    fn serving(&self) -> Vec<i32> {
        let Kind::Ours(cluster) = self.kind else {
            return self.processes();
        };
        let nodes = cluster.nodes.iter();
        (nodes
            .filter(|it| it.smb == self.targets[0].address)
            .map(|it| it.pid))
        .collect()
    }

    async fn log_entries(&self) -> anyhow::Result<f64> {
        match self.kind {
            Kind::Ours(cluster) => cost::log_entries(cluster).await,
            Kind::Samba(_) | Kind::Clustered => Ok(0.0),
        }
    }
}

/// Runs an operator's command that must succeed.
async fn command(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<()> {
    let (code, said) = cluster.command(0, arguments).await?;
    anyhow::ensure!(code == Some(0), "{}: {said}", arguments.join(" "));
    Ok(())
}

/// Measures and prints. False: a request to our server has failed.
pub(super) async fn breadth(options: &BenchOptions) -> anyhow::Result<bool> {
    options.printer.section(
        Section::Breadth,
        &[
            "One encrypted client at a follower, with leases and durable handles; other clients are at another node. fence=ceph.",
            "For each size: µs of processor time of all servers for one unit, and in brackets the elapsed µs, the log entries and",
            "the system calls of the client's server. smbd is one node, with or without synchronous I/O, whichever costs less.",
        ],
    );
    let (roots, dir) = (ShareRoots::new(options)?, tempfile::tempdir()?);
    let own = ClusterOptions {
        storage: Some(roots.storage("ours")?),
        ..options.cluster.clone()
    };
    let cluster = Cluster::start(&own).await?;
    let mut servers = vec![ours(&cluster, roots.share("ours", "")).await?];
    let mut peers = Vec::new();
    for (name, settings) in [("smbd", ""), ("smbd synchronous", SYNCHRONOUS)] {
        let directory = roots.share(name, "");
        match start_smbd(&directory, dir.path(), (name, settings)).await {
            Ok(smbd) => peers.push((smbd, directory)),
            Err(error) => (options.printer).absent(Section::Breadth, name, &format!("{error:#}")),
        }
    }
    servers.extend(peers.iter().map(|(smbd, directory)| Server {
        targets: [(); 2].map(|()| encrypted(smbd.target.clone())),
        directory: directory.clone(),
        kind: Kind::Samba(smbd),
    }));
    let clustered = options.peer.clone().zip(options.peer_directory.clone());
    servers.extend(clustered.map(|(peer, directory)| {
        let mut other = peer.clone();
        other.address = options.second_peer.unwrap_or(peer.address);
        Server {
            targets: [peer, other].map(encrypted),
            directory,
            kind: Kind::Clustered,
        }
    }));
    let mut is_good = true;
    for row in ROWS.iter().filter(|row| options.scale.has_row(row.name)) {
        is_good &= measure::row(options, &servers, row).await;
    }
    is_good &= admin::admin(options, &cluster, &servers).await?;
    cluster.stop().await?;
    Ok(is_good)
}

fn encrypted(mut target: Target) -> Target {
    target.identity.encrypt = true;
    target
}

async fn ours(cluster: &Cluster, directory: PathBuf) -> anyhow::Result<Server<'_>> {
    command(cluster, &["cluster", "set", "fence=ceph"]).await?;
    for share in SHARES {
        let root = directory.join(share.name);
        make_public(&root)?;
        let place = format!("{}={}", share.name, root.display());
        let mut add = vec!["share", "add", &place];
        add.extend(share.options.iter().flat_map(|option| ["--set", option]));
        command(cluster, &add).await?;
    }
    let leader = cluster.leader().await.context("no leader")?;
    let at = |index| {
        let name = "ours".to_owned();
        encrypted(Target {
            name,
            ..target(cluster, index)
        })
    };
    Ok(Server {
        targets: [at(leader + 1), at(leader + 2)],
        directory,
        kind: Kind::Ours(cluster),
    })
}

async fn start_smbd(
    directory: &Path,
    own_files: &Path,
    (name, settings): (&str, &str),
) -> anyhow::Result<Smbd> {
    let mut settings = format!("{SMBD}{settings}");
    for share in SHARES {
        let (Some(lines), root) = (share.in_samba, directory.join(share.name)) else {
            continue;
        };
        make_public(&root)?;
        let (name, root) = (share.name, root.display());
        let lines = lines.replace("ROOT", &root.to_string());
        settings += &format!("[{name}]\n path = {root}\n read only = no\n {lines}\n");
    }
    Smbd::sharing(directory.join("share"), own_files, name, &settings).await
}
