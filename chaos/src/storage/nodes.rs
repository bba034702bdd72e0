//! The cluster on the judge's storage: how its nodes start, and the fence that they run.

use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tokio::process::Command;

use super::args::StorageArgs;
use super::matrix::{Answer, Departure, Scenario};
use super::mounts::Mounts;
use crate::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, Storage, USER, is_running};
use crate::clusterfs::run_program;

pub(super) const NODES: usize = 3;
pub(super) const POLL: Duration = Duration::from_millis(20);

/// Gives a node its own mounts, the fence, and the default node lease, which older demos lack.
const START: &str = r#"#!/bin/sh -e
here=${0%/*} id=$1
shift
for argument; do case $argument in *.toml) config=$argument ;; esac; done
sed -i '/^lease_ms/d' "$config"
[ ! -e "$here/fence" ] ||
  sed -i "s|^kind = \"none\"|kind = \"command\"\nprogram = \"$here/fence\"\ntimeout_ms = 30000|" "$config"
[ ! -d "$here/blocked" ] || export HOLDFAST_FAULTS_BLOCKED_FILES="$here/blocked"
ulimit -c 0
exec unshare --mount sh -ec '[ ! -d "$0" ] || mount --bind "$0" "$1"; shift; exec "$@"' \
  "$here/mount-$id" "$here/shared" "$@"
"#;

/// Asks [`supervise`] to fence a node, and waits until it has.
const FENCE: &str = r#"#!/bin/sh -e
until [ -e "$0.done-$HOLDFAST_NODE_ID" ]; do : >"$0.asked-$HOLDFAST_NODE_ID"; sleep 0.1; done
"#;

pub(super) async fn start(args: &StorageArgs, mounts: &Mounts) -> anyhow::Result<Cluster> {
    let install = |name, script| {
        let path = mounts.directory.join(name);
        fs::write(&path, script)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).map(|()| path)
    };
    if !args.no_fence {
        install("fence", FENCE)?;
    }
    let options = ClusterOptions {
        program: args
            .holdfast
            .as_deref()
            .map(std::path::absolute)
            .transpose()?,
        nodes: NODES,
        storage: Some(Storage {
            directory: mounts.shared(),
            start_with: Some(install("start", START)?),
        }),
        ..ClusterOptions::default()
    };
    Cluster::start(&options).await
}

/// Fences the node when the cluster asks for it, and handles its exit as the scenario says.
/// A request to fence another node waits until that node responds again.
pub(super) async fn supervise(
    cluster: &Cluster,
    mounts: &Mounts,
    index: usize,
    scenario: Scenario,
) -> anyhow::Result<Infallible> {
    let node = &cluster.nodes[index];
    let asked = fence_file(mounts, "asked", node.id);
    // A fence program that still runs asks again.
    _ = fs::remove_file(&asked);
    let mut restarted = None;
    loop {
        if scenario.answer == Answer::AfterExit {
            mounts.disk.lock().interrupt(is_dying);
        }
        if scenario.leave == Departure::Restart && restarted.is_none() && has_exited(node.pid) {
            let mut command = Command::new(mounts.directory.join("start"));
            command.arg(node.id.to_string()).arg(cluster.program());
            command
                .args(["serve", "--config"])
                .arg(cluster.config_file(index)?);
            command.stdout(Stdio::null()).stderr(Stdio::null());
            restarted = Some(command.kill_on_drop(true).spawn()?);
        }
        if asked.exists()
            && !is_fenced(mounts, node.id)
            && fence(cluster, mounts, index, scenario).await
        {
            fs::write(fence_file(mounts, "done", node.id), "")?;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Tries to end a node's writes, and tells whether the fence program may succeed.
async fn fence(cluster: &Cluster, mounts: &Mounts, index: usize, scenario: Scenario) -> bool {
    let node = &cluster.nodes[index];
    if !scenario.on.is_on_device() {
        mounts.disk.lock().evict(node.id);
    } else if !has_exited(node.pid) {
        // A device cannot tell the nodes apart, so only the exit ends a node's writes.
        _ = cluster.kill(index);
        return false;
    }
    let confirm = format!("node confirm-dead {} --yes", node.id);
    scenario.leave != Departure::ConfirmDead
        || operate(cluster, (index + 1) % NODES, &confirm)
            .await
            .is_ok()
}

pub(super) fn is_fenced(mounts: &Mounts, id: u64) -> bool {
    fence_file(mounts, "done", id).exists()
}

/// Cuts the power of the storage and kills all nodes, then mounts and starts them again.
pub(super) async fn power_cycle(cluster: &mut Cluster, mounts: &mut Mounts) -> anyhow::Result<()> {
    let left = mounts.disk.lock().after_power_loss();
    (0..NODES).for_each(|index| _ = cluster.kill(index));
    mounts.disk.lock().release();
    mounts.unblock_all()?;
    for index in 0..NODES {
        cluster.wait_gone(index).await?;
        fs::write(fence_file(mounts, "done", cluster.nodes[index].id), "")?;
    }
    mounts.remount(left).await?;
    for index in 0..NODES {
        cluster.restart(index).await?;
    }
    Ok(())
}

/// Closes the disconnected handles, which would keep readers out until their timeout.
pub(super) async fn close_old_handles(cluster: &Cluster, index: usize) -> anyhow::Result<()> {
    for node in 0..NODES {
        let tree = super::handle::connect(cluster, node, CA_SHARE).await?;
        tree.session.connection.sever();
    }
    // The command fails if no handle is left. A handle that stays makes its cell untested.
    let close = ["handle", "close", "--user", USER];
    cluster.command(index, &close).await.map(drop)
}

/// Runs an operator's command at a node.
pub(super) async fn operate(cluster: &Cluster, index: usize, line: &str) -> anyhow::Result<()> {
    let (code, output) = cluster
        .command(index, &line.split(' ').collect::<Vec<_>>())
        .await?;
    ensure!(code == Some(0), "holdfast {line}: {}", output.trim());
    Ok(())
}

/// Makes a writable shadow copy as a backup program does, and returns the name of its share.
pub(super) async fn shadow_copy(cluster: &Cluster) -> anyhow::Result<String> {
    operate(
        cluster,
        0,
        &format!("snapshot schedule {CA_SHARE} --method cephfs"),
    )
    .await?;
    let address = cluster.nodes[0].smb;
    let arguments = [
        format!("--port={}", address.port()),
        format!("--user={USER}%{PASSWORD}"),
        // Its files are named by its process id, which clients in other namespaces may have too.
        format!("--option=lock directory={}", cluster.directory().display()),
        format!("--option=private dir={}", cluster.directory().display()),
        format!("--command=fss_create_expose backup rw {CA_SHARE}"),
        address.ip().to_string(),
    ];
    let output = run_program("rpcclient", &arguments.each_ref().map(String::as_str)).await?;
    let id = output
        .split_once("@{")
        .and_then(|(_, rest)| rest.split_once('}'));
    let (id, _) = id.with_context(|| format!("no shadow copy: {output}"))?;
    Ok(format!("{CA_SHARE}@{{{id}}}"))
}

/// Appends the nodes' log messages to a file.
pub(super) fn keep_logs(cluster: &Cluster, path: &Path) -> std::io::Result<()> {
    let mut text = fs::read_to_string(path).unwrap_or_default();
    for node in &cluster.nodes {
        for name in ["log", "restarted.log"].map(|name| format!("node-{}/{name}", node.id)) {
            let messages = fs::read_to_string(cluster.directory().join(&name)).unwrap_or_default();
            text += &format!("--- {name}\n{messages}");
        }
    }
    fs::write(path, text)
}

fn fence_file(mounts: &Mounts, state: &str, id: u64) -> PathBuf {
    mounts.directory.join(format!("fence.{state}-{id}"))
}

/// The main thread is a zombie while other threads still wait for the storage.
fn has_exited(pid: i32) -> bool {
    !is_running(pid) && fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count) <= 1
}

/// However a process exits, each of its other threads gets SIGKILL.
fn is_dying(thread: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{thread}/status")).unwrap_or_default();
    let pending = status.lines().find_map(|line| line.strip_prefix("SigPnd:"));
    let pending = pending.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    pending.is_some_and(|mask| mask & (1 << (Signal::KILL.as_raw() - 1)) != 0)
}
