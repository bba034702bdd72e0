//! The rows about the witness. Only our server is measured.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use super::scene::Scene;
use super::{Kind, command};
use crate::client::{Listener, Listens};
use crate::cluster::Cluster;

const PATIENCE: Duration = Duration::from_secs(20);

fn cluster<'a>(scene: &Scene<'a>) -> Result<&'a Cluster> {
    match scene.server.kind {
        Kind::Ours(cluster) => Ok(cluster),
        Kind::Samba(_) | Kind::Clustered => bail!("its witness is not measured"),
    }
}

/// Registers a machine of the measured client's node at another node.
async fn register(scene: &Scene<'_>, number: u32) -> Result<Listener> {
    let (cluster, [own, other]) = (cluster(scene)?, &scene.targets);
    let Some(node) = cluster.nodes.iter().find(|it| it.smb == other.address) else {
        bail!("no node has the address {}", other.address);
    };
    let what = Listens {
        witness: node.witness,
        from: Some(Ipv4Addr::from_bits(0x7f09_0001 + number)),
        net_name: cluster.net_name.clone(),
        client: format!("HOST{number}"),
        about: own.address.ip(),
        share: None,
        is_first_version: false,
        identity: own.identity.clone(),
        pause: Duration::ZERO,
    };
    Ok(Listener::register(&what).await?)
}

pub(super) async fn add_clients(scene: &mut Scene<'_>) -> Result<()> {
    for number in 0..scene.size {
        scene.listeners.push(register(scene, number).await?);
    }
    Ok(())
}

/// The end of its connection ends the registration.
pub(super) async fn come_and_go(scene: &mut Scene<'_>) -> Result<()> {
    register(scene, scene.size + scene.done % 200)
        .await
        .map(drop)
}

pub(super) async fn move_client(scene: &mut Scene<'_>) -> Result<()> {
    let to = (1 + scene.done % 2).to_string();
    let order = ["witness", "move", "--client", "HOST0", "--to", &to];
    command(cluster(scene)?, &order).await?;
    let is_told = scene.listeners[0].wait(scene.done as usize + 1, PATIENCE);
    ensure!(is_told.await, "the client was not told");
    Ok(())
}
