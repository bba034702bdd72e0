//! A cluster of one node, and smbd beside it: with its defaults and with synchronous calls,
//! quicker for what is in the page cache.

use std::path::PathBuf;

use super::smbd::Smbd;
use super::trouble::target;
use super::{BenchOptions, Section, Target};
use crate::cluster::{CA_SHARE, Cluster, ClusterOptions, PLAIN_SHARE};

/// The name of our continuously available share in the rows.
pub(super) const WITH_CA: &str = "ours with ca";
/// What makes smbd's calls synchronous.
const SYNCHRONOUS: &str = " aio read size = 0\n aio write size = 0\n";

/// Servers that are measured in turns, ours first.
pub(super) struct Servers {
    /// Each with the directory that it shares.
    pub(super) targets: Vec<(Target, PathBuf)>,
    /// Of this build, and of another one.
    clusters: Vec<Cluster>,
    _peers: Vec<Smbd>,
    _dir: tempfile::TempDir,
}

impl Servers {
    /// Starts them. A peer that is not installed is left out, and the table says so.
    pub(super) async fn start(section: Section, options: &BenchOptions) -> anyhow::Result<Self> {
        let other = (options.against.clone()).map(|program| ("other build", Some(program)));
        let builds = std::iter::once(("ours", options.cluster.program.clone())).chain(other);
        let (mut targets, mut clusters, mut peers) = (Vec::new(), Vec::new(), Vec::new());
        for (name, program) in builds {
            let cluster = Cluster::start(&ClusterOptions {
                nodes: 1,
                program,
                ..options.cluster.clone()
            })
            .await?;
            targets.push(share_of(&cluster, name, PLAIN_SHARE));
            clusters.push(cluster);
        }
        let dir = tempfile::tempdir()?;
        for (name, settings) in [("smbd", ""), ("smbd synchronous", SYNCHRONOUS)] {
            match Smbd::start(dir.path(), name, settings).await {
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
            _peers: peers,
            _dir: dir,
        })
    }

    /// Measures our continuously available share, too, after the plain one.
    pub(super) fn add_continuously_available(&mut self) {
        let target = share_of(&self.clusters[0], WITH_CA, CA_SHARE);
        self.targets.insert(1, target);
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
        for cluster in self.clusters {
            cluster.stop().await?;
        }
        Ok(())
    }
}

fn share_of(cluster: &Cluster, name: &str, share: &str) -> (Target, PathBuf) {
    let target = Target {
        name: name.to_owned(),
        share: share.to_owned(),
        ..target(cluster, 0)
    };
    (target, cluster.directory().join("shares").join(share))
}
