//! Nodes that are killed, cut off, frozen and started again.

use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context as _, anyhow};
use holdfast_base::config::Config;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};
use tokio::process::Command;

use super::{Cluster, FAULTS_VARIABLE, STOP_LIMIT, http};

/// STOP wakes one thread, and the others run until that one has had a processor and stops them.
fn until_stopped(pid: i32) {
    let is_stopped = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|it| it.contains("State:\tT"))
    };
    let began = Instant::now();
    while let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task"))
        && !threads.flatten().any(is_stopped)
        && began.elapsed() < STOP_LIMIT
    {
        std::thread::yield_now();
    }
}

impl Cluster {
    /// Sends a signal to a node's process. After STOP, the node answers nothing.
    pub fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        let node = self.nodes.get(index).context("no such node")?;
        let pid = Pid::from_raw(node.pid).context("no such process")?;
        kill_process(pid, signal)
            .with_context(|| format!("cannot signal node {} (process {})", node.id, node.pid))?;
        if signal == Signal::STOP {
            until_stopped(node.pid);
        }
        Ok(())
    }

    /// Cuts a node off from the other nodes, in both directions; clients reach it as before.
    pub async fn cut_off(&self, index: usize) -> anyhow::Result<()> {
        let own = self.nodes.get(index).context("no such node")?.id;
        let others = self
            .nodes
            .iter()
            .map(|node| node.id)
            .filter(|id| *id != own);
        self.cut(
            &others
                .flat_map(|other| [(own, other), (other, own)])
                .collect::<Vec<_>>(),
        )
        .await
    }

    /// Mends all links.
    pub async fn mend(&self) -> anyhow::Result<()> {
        self.cut(&[]).await
    }

    /// Cuts these links, each from one node to another, and mends all others.
    pub async fn cut(&self, links: &[(u64, u64)]) -> anyhow::Result<()> {
        let body = serde_json::json!({ "cut": links }).to_string();
        for node in &self.nodes {
            let (status, answer) =
                http::post_patiently(&node.socket, "/api/v1/faults/links", &body).await?;
            anyhow::ensure!(
                status == 200,
                "node {} cuts no links: {}",
                node.id,
                String::from_utf8_lossy(&answer)
            );
        }
        Ok(())
    }

    /// Kills a node; it gets no chance to say anything.
    pub fn kill(&self, index: usize) -> anyhow::Result<()> {
        self.signal(index, Signal::KILL)
    }

    /// Waits until the process of a killed node is gone.
    pub async fn wait_gone(&mut self, index: usize) -> anyhow::Result<()> {
        let node = self.nodes.get_mut(index).context("no such node")?;
        if let Some(mut child) = node.restarted.take() {
            child.wait().await.context("waiting for a killed node")?;
        }
        let pid = Pid::from_raw(node.pid).context("no such process")?;
        let process = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(process) => process,
            Err(Errno::SRCH) => return Ok(()),
            Err(error) => return Err(error).context("cannot wait for a process"),
        };
        let limit = Timespec::try_from(STOP_LIMIT)?;
        // It is readable when the process has ended.
        let ended = tokio::task::spawn_blocking(move || {
            let mut ends = [PollFd::new(&process, PollFlags::IN)];
            retry_on_intr(|| poll(&mut ends, Some(&limit)))
        });
        anyhow::ensure!(ended.await?? > 0, "node {} does not end", node.id);
        Ok(())
    }

    /// The program with which nodes are started again.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Another program for the nodes that are started from now on.
    pub fn install(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// Starts a killed node again, on its old data and ports.
    pub async fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        let mut command = Command::new(self.start_with.as_ref().unwrap_or(&self.program));
        if self.start_with.is_some() {
            command
                .arg(
                    self.nodes
                        .get(index)
                        .context("no such node")?
                        .id
                        .to_string(),
                )
                .arg(&self.program);
        }
        self.restart_by(index, command).await
    }

    /// Stops a node in order, changes its configuration, and waits until all serve again.
    pub async fn reconfigure(
        &mut self,
        index: usize,
        change: impl FnOnce(&mut Config),
    ) -> anyhow::Result<()> {
        let file = self.config_file(index)?;
        let mut config = Config::read(&file).map_err(|failure| anyhow!("{failure}"))?;
        change(&mut config);
        self.signal(index, Signal::TERM)?;
        self.wait_gone(index).await?;
        config
            .write(&file)
            .map_err(|failure| anyhow!("{failure}"))?;
        self.restart(index).await?;
        self.wait_ready().await
    }

    pub(super) async fn restart_by(
        &mut self,
        index: usize,
        mut command: Command,
    ) -> anyhow::Result<()> {
        self.wait_gone(index).await?;
        let directory = self.directory();
        let node = self.nodes.get_mut(index).context("no such node")?;
        let folder = directory.join(format!("node-{}", node.id));
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(folder.join("restarted.log"))
            .context("no log file")?;
        let child = command
            .env(FAULTS_VARIABLE, "links")
            .arg("serve")
            .arg("--config")
            .arg(folder.join("holdfast.toml"))
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start node {} again", node.id))?;
        node.pid = child
            .id()
            .and_then(|p| i32::try_from(p).ok())
            .context("node ended at once")?;
        node.restarted = Some(child);
        Ok(())
    }
}
