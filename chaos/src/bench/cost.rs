//! What work costs a server: processor time, entries of the Raft log, and system calls.

use std::process::Stdio;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use super::wire;
use crate::cluster::{Cluster, busy_seconds, http};

/// The index of the last log entry that a cluster has applied.
pub(super) async fn log_entries(cluster: &Cluster) -> anyhow::Result<f64> {
    let (_, body) = http::get_patiently(&cluster.nodes[0].socket, "/metrics").await?;
    wire::total(&String::from_utf8_lossy(&body), "holdfast_applied_index")
        .context("the metrics lack the applied index")
}

/// A server with a process for each client: its first process, and the children.
pub(super) fn with_children(pid: i32) -> Vec<i32> {
    let parent = |entry: std::fs::DirEntry| {
        let child = entry.file_name().to_str()?.parse().ok()?;
        (stat_field(child, 4)? == i64::from(pid)).then_some(child)
    };
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    std::iter::once(pid).chain(all.filter_map(parent)).collect()
}

/// The processes of smbd and CTDB on this machine.
pub(super) fn samba_processes() -> impl Iterator<Item = i32> {
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter_map(|entry| {
        let name = std::fs::read_to_string(entry.path().join("comm")).ok()?;
        let pid = entry.file_name().to_str()?.parse().ok();
        pid.filter(|_| name.starts_with("smbd") || name.starts_with("ctdb"))
    })
}

/// A field of proc_pid_stat(5), by its number there.
fn stat_field(pid: i32, number: usize) -> Option<i64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.nth(number - 3)?.parse().ok()
}

/// The processor seconds of processes, with those of their children that have exited.
pub(super) fn processor_seconds(processes: &[i32]) -> f64 {
    let of = |pid: &i32| {
        let ticks = stat_field(*pid, 16)? + stat_field(*pid, 17)?;
        Some(busy_seconds(*pid)? + ticks as f64 / 100.0)
    };
    processes.iter().filter_map(of).sum()
}

/// Counts the system calls of processes during some work, with strace.
pub(super) async fn system_calls<T>(
    processes: &[i32],
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(f64, T)> {
    let list = Vec::from_iter(processes.iter().map(i32::to_string)).join(",");
    let mut strace = tokio::process::Command::new("strace")
        .args(["-f", "-c", "-U", "calls,name", "-p", &list])
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("strace")?;
    let mut said = BufReader::new(strace.stderr.take().context("no output of strace")?);
    let mut table = String::new();
    // A line for each process: attached, or gone by now.
    for _ in processes {
        said.read_line(&mut table).await?;
    }
    let done = work.await?;
    let pid = (strace.id()).and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    kill_process(pid.context("strace has exited")?, Signal::TERM)?;
    said.read_to_string(&mut table).await?;
    strace.wait().await?;
    let total = table.lines().find_map(|line| line.strip_suffix(" total"));
    let calls = total.and_then(|it| it.trim().parse().ok());
    Ok((calls.with_context(|| format!("strace: {table}"))?, done))
}
