//! The demo's processes. They end with it: their standard input is a pipe that closes when the demo
//! dies in whatever way.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use holdfast_base::exit::{Failure, UNAVAILABLE};
use holdfast_storage::admission::ownership::TEMPORARY_VARIABLE;
use tokio::process::{Child, Command};

use super::layout::NodePlan;

/// How long a node may take to stop before it is killed.
const STOP_MAX: Duration = Duration::from_secs(10);
/// How much of a dead node's log is shown.
const TAIL_LINES: usize = 3;

struct Running {
    number: u8,
    child: Child,
    log: PathBuf,
    /// Its end has been told.
    is_over: bool,
}

/// All nodes that were started.
pub(crate) struct Children {
    dir: PathBuf,
    /// Gets the command of a node and becomes it.
    start_with: Option<PathBuf>,
    /// The cluster is deleted at the end.
    is_temporary: bool,
    all: Vec<Running>,
}

impl Children {
    pub(crate) fn new(dir: &Path, start_with: Option<PathBuf>, is_temporary: bool) -> Self {
        Self {
            dir: dir.to_owned(),
            start_with,
            is_temporary,
            all: Vec::new(),
        }
    }

    /// Starts a node's process.
    pub(crate) fn start(&mut self, plan: &NodePlan) -> Result<(), Failure> {
        let program = std::env::current_exe().map_err(|e| {
            Failure::new(
                UNAVAILABLE,
                format!("the holdfast binary cannot be found: {e}"),
            )
        })?;
        let log = File::options()
            .create(true)
            .append(true)
            .open(&plan.log)
            .map_err(|e| Failure::file("write", &plan.log, &e))?;
        let mut command = match &self.start_with {
            None => Command::new(program),
            Some(starter) => {
                let mut command = Command::new(starter);
                command.arg(plan.number.to_string()).arg(program);
                command
            }
        };
        let child = command
            .args(["serve", "--exit-with-stdin", "--config"])
            .arg(&plan.file)
            .envs(self.is_temporary.then_some((TEMPORARY_VARIABLE, "1")))
            .current_dir(&self.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            // Ctrl-C is for the demo; it tells its nodes itself.
            .process_group(0)
            .spawn()
            .map_err(|e| {
                Failure::new(
                    UNAVAILABLE,
                    format!("node {} cannot be started: {e}", plan.number),
                )
            })?;
        self.all.retain(|earlier| earlier.number != plan.number);
        self.all.push(Running {
            number: plan.number,
            child,
            log: plan.log.clone(),
            is_over: false,
        });
        Ok(())
    }

    /// Kills a node's process, and waits for its exit.
    pub(crate) async fn kill(&mut self, number: u8) -> Result<(), Failure> {
        let failed = |e| Failure::new(UNAVAILABLE, format!("cannot kill node {number}: {e}"));
        for running in self.all.iter_mut().filter(|it| it.number == number) {
            running.child.kill().await.map_err(failed)?;
        }
        Ok(())
    }

    /// The process of a node.
    pub(crate) fn pid(&self, number: u8) -> Option<u32> {
        self.all
            .iter()
            .find(|running| running.number == number)
            .and_then(|running| running.child.id())
    }

    /// An error if a node has ended.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        for running in &mut self.all {
            if let Ok(Some(status)) = running.child.try_wait() {
                let code = status
                    .code()
                    .and_then(|c| u8::try_from(c).ok())
                    .filter(|c| *c != 0)
                    .unwrap_or(UNAVAILABLE);
                return Err(Failure::new(
                    code,
                    format!(
                        "node {} exited ({status}): {}",
                        running.number,
                        tail(&running.log)
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Nodes that have ended since the last call, with how.
    pub(crate) fn ended(&mut self) -> Vec<(u8, ExitStatus)> {
        let mut ended = Vec::new();
        for running in self.all.iter_mut().filter(|running| !running.is_over) {
            if let Ok(Some(status)) = running.child.try_wait() {
                running.is_over = true;
                ended.push((running.number, status));
            }
        }
        ended
    }

    /// Stops all, cleanly if they can.
    pub(crate) async fn stop(&mut self) {
        for running in &mut self.all {
            drop(running.child.stdin.take());
        }
        let waits = self.all.iter_mut().map(|running| async move {
            if tokio::time::timeout(STOP_MAX, running.child.wait())
                .await
                .is_err()
            {
                // It may have ended in this very moment.
                let _ = running.child.kill().await;
            }
        });
        let mut tasks = Vec::from_iter(waits.map(Box::pin));
        for task in &mut tasks {
            task.await;
        }
    }
}

fn tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().rev().take(TAIL_LINES).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join(" / ")
}
