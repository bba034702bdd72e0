//! Runs a program that a fence consists of, so that nothing of it outlives its caller's interest.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

/// Most output that is kept of each stream: the sessions of a large Ceph cluster fit.
const OUTPUT_BYTES_MAX: usize = 64 << 20;
/// Most characters of the program's error output in a message.
const MESSAGE_CHARS_MAX: usize = 300;
/// How long output is read after the program's exit: a helper that it has left running, such as an
/// ssh master, may keep the pipes open.
const DRAIN_MAX: Duration = Duration::from_millis(200);

/// Kills a process group unless it is disarmed: a script's `ipmitool` must not switch a machine off
/// after the fence was cancelled.
struct KillGroup(Option<Pid>);

impl Drop for KillGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // It may have ended just now.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a program and returns its standard output. After `timeout`, or when the future is dropped,
/// the program is killed with its children.
///
/// # Errors
/// Names the program, how it ended, and the last line of its error output.
pub async fn run_fence_program(mut command: Command, timeout: Duration) -> Result<String, String> {
    let name = command.as_std().get_program().display().to_string();
    let cannot_run = |error| format!("{name} cannot be run: {error}");
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .map_err(cannot_run)?;
    let leader = child.id().and_then(|id| i32::try_from(id).ok());
    let mut group = KillGroup(leader.and_then(Pid::from_raw));
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    let status = {
        let reading = async { tokio::join!(read(stdout, &mut output), read(stderr, &mut errors)) };
        let mut reading = std::pin::pin!(futures::future::maybe_done(reading));
        let exit = async {
            tokio::select! {
                status = child.wait() => status,
                () = &mut reading => child.wait().await,
            }
        };
        let status = tokio::time::timeout(timeout, exit)
            .await
            .map_err(|_| format!("{name} timed out after {} ms", timeout.as_millis()))?
            .map_err(cannot_run)?;
        group.0 = None;
        drop(tokio::time::timeout(DRAIN_MAX, reading).await);
        status
    };
    let how = match (status.code(), status.signal()) {
        (Some(0), _) => return Ok(String::from_utf8_lossy(&output).into_owned()),
        (Some(code), _) => format!("exit code {code}"),
        (None, signal) => format!("signal {}", signal.unwrap_or_default()),
    };
    let errors = String::from_utf8_lossy(&errors);
    let last = errors.lines().map(str::trim).rfind(|line| !line.is_empty());
    let shown = |line: &str| {
        let printable = line.chars().filter(|c| !c.is_control());
        format!(
            ": {}",
            printable.take(MESSAGE_CHARS_MAX).collect::<String>()
        )
    };
    let last = last.map(shown).unwrap_or_default();
    Err(format!("{name} failed with {how}{last}"))
}

/// Reads a stream to its end, and keeps its beginning.
async fn read(stream: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut stream) = stream else { return };
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        if kept.len() < OUTPUT_BYTES_MAX {
            kept.extend_from_slice(&buffer[..count]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script);
        command
    }

    #[tokio::test]
    async fn the_output_is_returned_whole() {
        let output = run_fence_program(shell("seq 100000"), LONG).await.unwrap();
        assert_eq!(output.lines().count(), 100_000);
    }

    #[tokio::test]
    async fn a_cancelled_fence_leaves_no_child_running() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        let script = format!("sleep 600 >{}; true", pipe.display());
        let fence = tokio::spawn(run_fence_program(shell(&script), 20 * LONG));
        // Opening returns when the child runs, reading when it has ended.
        let mut held = tokio::fs::File::open(&pipe).await.unwrap();
        fence.abort();
        let ended = tokio::time::timeout(LONG, held.read(&mut [0])).await;
        assert_eq!(ended.unwrap().unwrap(), 0);
    }
}
