//! What makes the handles leave their node, and how their clients react.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use holdfast_base::config::Config;
use rustix::process::Signal;

use super::handle::{Client, Handle, persevere};
use super::matrix::Departure;
use super::mounts::Mounts;
use super::nodes::{NODES, operate};
use crate::client::Try;
use crate::cluster::{Cluster, USER};
use crate::clusterfs::run_program;

/// How long a client leaves it to its node to close the connection.
const DISCONNECT_WAIT: Duration = Duration::from_secs(2);

/// The indexes of the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roles {
    /// Has the handles first, and meets the fault.
    pub(super) old: usize,
    /// Gets the handles.
    pub(super) new: usize,
}

impl Roles {
    pub(super) const fn new(leader: usize, seed: u64) -> Self {
        let old = (leader + (seed % 2) as usize) % NODES;
        Self {
            old,
            new: (old + 1) % NODES,
        }
    }
}

impl Departure {
    /// Does what happens before the clients react.
    pub(super) async fn begin(
        self,
        cluster: &Cluster,
        mounts: &Mounts,
        roles: Roles,
    ) -> anyhow::Result<()> {
        let id = cluster.nodes[roles.old].id;
        match self {
            Self::PowerLoss | Self::Move | Self::AppInstance | Self::Close | Self::ClientClose => {
                Ok(())
            }
            Self::DisableUser => {
                operate(cluster, roles.new, &format!("user disable {USER}")).await?;
                operate(cluster, roles.new, &format!("user enable {USER}")).await
            }
            Self::Kill | Self::Restart => cluster.kill(roles.old),
            Self::Sigterm => cluster.signal(roles.old, Signal::TERM),
            Self::Panic => cluster.signal(roles.old, Signal::ABORT),
            Self::Drain => operate(cluster, roles.new, &format!("node drain {id} --wait 0")).await,
            Self::LostLease | Self::ConfirmDead => cluster.cut_off(roles.old).await,
            Self::Firewall => reject(cluster, roles.old).await,
            Self::FailingShare => {
                cluster.hide(roles.old, &mounts.shared()).await?;
                persevere(async || {
                    let status = cluster.admin_get(roles.new, "/api/v1/status").await?;
                    let mut troubles = status["troubles"].as_array().into_iter().flatten();
                    ensure!(
                        troubles.any(|trouble| trouble["node"] == id),
                        "the share does not fail"
                    );
                    Ok(())
                })
                .await
            }
        }
    }

    /// Does what may wait for the storage while the clients already ask for their files.
    pub(super) async fn accompany(self, cluster: &Cluster, roles: Roles) -> anyhow::Result<()> {
        if self != Self::Close {
            return Ok(());
        }
        let line = format!(
            "handle close --user {USER} --at {}",
            cluster.nodes[roles.old].id
        );
        operate(cluster, roles.new, &line).await
    }

    /// Undoes what a restart of the nodes does not undo.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        if self == Self::Firewall {
            run_program("iptables", &["-w", "-D", "INPUT", "1"]).await?;
        }
        Ok(())
    }

    /// Prepares a client to continue at the new node.
    pub(super) async fn react(self, client: &mut Client<'_>, old: &Handle) {
        let connection = &old.tree.session.connection;
        match self {
            Self::PowerLoss | Self::Move => {}
            // A witness notification has this effect.
            Self::Drain => connection.sever(),
            Self::AppInstance | Self::Close | Self::DisableUser => client.become_another(),
            Self::ClientClose => {
                let Handle { tree, id } = old.clone();
                tokio::spawn(async move { tree.close(id, Try::default()).await });
                client.become_another();
            }
            Self::Kill
            | Self::Sigterm
            | Self::Panic
            | Self::LostLease
            | Self::Restart
            | Self::ConfirmDead
            | Self::Firewall
            | Self::FailingShare => {
                _ = tokio::time::timeout(DISCONNECT_WAIT, connection.closed()).await;
            }
        }
    }
}

/// Adds the only firewall rule of the run's network namespace.
async fn reject(cluster: &Cluster, index: usize) -> anyhow::Result<()> {
    let config =
        Config::read(&cluster.config_file(index)?).map_err(|failure| anyhow!("{failure}"))?;
    let (ip, port) = (config.listen.raft.ip(), config.listen.raft.port());
    let rule =
        format!("-w -A INPUT -p tcp -d {ip} --dport {port} -j REJECT --reject-with tcp-reset");
    run_program("iptables", &rule.split(' ').collect::<Vec<_>>())
        .await
        .map(drop)
}
