//! `holdfast drill --restart`: what the loss of a node costs, and the restart of the local service.

use std::process::Stdio;

use admin_api::{
    changes::ChangePlan,
    client::Endpoint,
    status::{NodeState, Status},
};
use holdfast_base::exit::{CONFIG, Failure, UNAVAILABLE};
use holdfast_cli::client::confirm;
use tokio::{net::UnixStream, process::Command};

/// What the other clients notice if a node fails now.
pub(super) fn consequences(status: &Status, node: u64) -> Vec<String> {
    let own = status.nodes.iter().find(|it| it.id == node);
    let mut lines = vec![format!(
        "the loss of node {node} disconnects all its clients, which have {} other files open; handles that are neither persistent nor durable are closed",
        own.map_or(0, |it| it.opens)
    )];
    if !keeps_quorum(status, node) {
        lines.push(format!(
            "without node {node} the cluster has no quorum, and serves no client"
        ));
    }
    for trouble in status
        .troubles
        .iter()
        .filter(|it| it.node != node && !it.served && !it.can_take_over)
    {
        lines.push(format!(
            "node {} cannot take over share {}",
            trouble.node, trouble.share
        ));
    }
    lines
}

fn keeps_quorum(status: &Status, node: u64) -> bool {
    let voters = || status.nodes.iter().filter(|it| it.voter);
    let left = voters().filter(|it| {
        it.id != node
            && matches!(it.state, NodeState::Up | NodeState::Draining)
            && it.fence_failure.is_none()
    });
    left.count() > voters().count() / 2
}

/// Checks that the answering node can be restarted, and has the consequences confirmed.
pub(super) async fn prepare(endpoint: &Endpoint, status: &Status) -> Result<(), Failure> {
    let node = status.node;
    if !keeps_quorum(status, node) {
        let message = format!(
            "without node {node} the cluster has no quorum: start the other nodes first, or use --move"
        );
        return Err(Failure::new(UNAVAILABLE, message));
    }
    let of_service = systemctl(&["show", "--value", "--property=MainPID"])
        .await
        .ok();
    if of_service.is_none() || of_service != process_of(endpoint).await.map(|pid| pid.to_string()) {
        let message = format!(
            "node {node} is not the systemd service of this machine: omit --restart, and restart the node yourself"
        );
        return Err(Failure::new(CONFIG, message));
    }
    confirm(&ChangePlan {
        consequences: consequences(status, node),
        ..ChangePlan::default()
    })
}

pub(super) async fn restart() -> Result<(), Failure> {
    systemctl(&["restart"]).await.map(drop)
}

async fn process_of(endpoint: &Endpoint) -> Option<i32> {
    let Endpoint::Socket(path) = endpoint else {
        return None;
    };
    UnixStream::connect(path)
        .await
        .ok()?
        .peer_cred()
        .ok()?
        .pid()
}

async fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
    let mut command = Command::new("systemctl");
    command
        .args(arguments)
        .arg("holdfast.service")
        .stdin(Stdio::null());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let cause = match command.output().await {
        Ok(output) if output.status.success() => return Ok(text(&output.stdout)),
        Ok(output) => text(&output.stderr),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(
        UNAVAILABLE,
        format!("systemctl {} failed: {cause}", arguments[0]),
    ))
}
