//! A cluster of one node, and smbd beside it: with its defaults and with synchronous calls,
//! quicker for what is in the page cache.

use std::path::PathBuf;

use super::device::{self, Device};
use super::opens::target;
use super::smbd::{Smbd, make_public};
use super::{BenchOptions, Section, Target};
use crate::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE, Storage};

/// The name of our continuously available share in the rows.
pub(super) const WITH_CA: &str = "ours with ca";
/// What makes smbd's calls synchronous.
pub(super) const SYNCHRONOUS: &str = " aio read size = 0\n aio write size = 0\n";

/// Holds the shares of all servers, on the file system that is measured.
pub(super) struct ShareRoots(tempfile::TempDir);

impl ShareRoots {
    pub(super) fn new(options: &BenchOptions) -> anyhow::Result<Self> {
        let place = options.shares_on.clone().unwrap_or_else(std::env::temp_dir);
        Ok(Self(tempfile::TempDir::with_prefix_in("shares-", place)?))
    }

    fn of(&self, server: &str) -> PathBuf {
        self.0.path().join(server.replace(' ', "-"))
    }

    pub(super) fn share(&self, server: &str, share: &str) -> PathBuf {
        self.of(server).join(share)
    }

    /// Moves the empty shares of our cluster to a failover storage, if the options ask for that.
    pub(super) async fn move_to_device(
        &self,
        options: &BenchOptions,
        cluster: &Cluster,
    ) -> anyhow::Result<Option<Device>> {
        if !options.failover_storage {
            return Ok(None);
        }
        let device = device::move_to(cluster, self.0.path(), &self.of("ours")).await?;
        Ok(Some(device))
    }

    /// Makes the shares of a cluster.
    pub(super) fn storage(&self, server: &str) -> anyhow::Result<Storage> {
        for share in [CA_SHARE, PLAIN_SHARE] {
            make_public(&self.share(server, share))?;
        }
        Ok(Storage {
            directory: self.of(server),
            start_with: None,
        })
    }
}

/// Servers that are measured in turns, ours first.
pub(super) struct Servers {
    /// Each with the directory that it shares.
    pub(super) targets: Vec<(Target, PathBuf)>,
    /// Of this build, and of another one.
    clusters: Vec<Cluster>,
    peers: Vec<Smbd>,
    _device: Option<Device>,
    _dir: tempfile::TempDir,
    roots: ShareRoots,
}

impl Servers {
    /// Starts them. A peer that is not installed is left out, and the table says so.
    pub(super) async fn start(section: Section, options: &BenchOptions) -> anyhow::Result<Self> {
        let other = (options.against.clone()).map(|program| ("other build", Some(program)));
        let builds = std::iter::once(("ours", options.cluster.program.clone())).chain(other);
        let (mut targets, mut clusters, mut peers) = (Vec::new(), Vec::new(), Vec::new());
        let roots = ShareRoots::new(options)?;
        for (name, program) in builds {
            let cluster = Cluster::start_signing(&ClusterOptions {
                nodes: 1,
                program,
                storage: Some(roots.storage(name)?),
                ..options.cluster.clone()
            })
            .await?;
            targets.push((
                share_of(&cluster, name, PLAIN_SHARE),
                roots.share(name, PLAIN_SHARE),
            ));
            clusters.push(cluster);
        }
        let device = roots.move_to_device(options, &clusters[0]).await?;
        let dir = tempfile::tempdir()?;
        for (name, settings) in [("smbd", ""), ("smbd synchronous", SYNCHRONOUS)] {
            match Smbd::sharing(roots.share(name, "share"), dir.path(), name, settings).await {
                Ok(peer) => {
                    targets.push((peer.target.clone(), peer.shared.clone()));
                    peers.push(peer);
                }
                Err(error) => (options.printer).absent(section, name, &format!("{error:#}")),
            }
        }
        Ok(Self {
            targets,
            clusters,
            peers,
            _device: device,
            _dir: dir,
            roots,
        })
    }

    /// Measures our continuously available share, too, after the plain one.
    pub(super) fn add_continuously_available(&mut self) {
        let target = share_of(&self.clusters[0], WITH_CA, CA_SHARE);
        self.targets
            .insert(1, (target, self.roots.share("ours", CA_SHARE)));
    }

    /// Has ours serve sessions that do not sign, as smbd does by itself.
    pub(super) async fn let_plain(&self) -> anyhow::Result<()> {
        let settings = ["cluster", "set", "signing=offered"];
        for cluster in &self.clusters {
            let (code, said) = cluster.command(0, &settings).await?;
            anyhow::ensure!(code == Some(0), "cluster set: {said}");
        }
        Ok(())
    }

    /// Ends them.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        // They would keep a failover storage from being unmounted.
        drop(self.peers);
        for cluster in self.clusters {
            cluster.stop().await?;
        }
        Ok(())
    }
}

fn share_of(cluster: &Cluster, name: &str, share: &str) -> Target {
    Target {
        name: name.to_owned(),
        share: share.to_owned(),
        ..target(cluster, 0)
    }
}
