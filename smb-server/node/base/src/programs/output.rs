//! Runs a program to its end. At the time limit, or when the future is dropped, the program is
//! killed with its children: a script must not switch a machine off after its fence was cancelled.

use std::{
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::process::ExitStatusExt as _,
    pin::pin,
    process::{Command, ExitStatus, Output},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::unix::pipe,
    time::timeout,
};

use super::{
    child::{Child, Streams},
    supervisor::Lifetime,
};

/// Most output that is kept of each stream: the sessions of a large Ceph cluster fit.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// Most characters of the program's error output in a message.
const MESSAGE_CHARS_MAX: usize = 300;
/// How long output is read after the exit: a process that the program has left running, such as an
/// ssh master, may keep the pipes open.
const DRAIN_MAX: Duration = Duration::from_millis(200);

/// Why a program has not succeeded. The text follows the program's name.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// It was not started, or its result is unknown.
    #[error("cannot be run: {0}")]
    Io(#[from] io::Error),
    /// It was killed at this limit.
    #[error("timed out after {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// Its exit code or signal, with the last line of its error output.
    #[error("failed with {0}")]
    Failed(String),
}

impl ProgramError {
    /// Tells whether the program is not installed.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// Runs a program with this input, and returns its status and both outputs.
///
/// # Errors
/// It cannot be started, or exceeds the limit.
pub async fn output(
    command: &Command,
    input: &[u8],
    limit: Duration,
) -> Result<Output, ProgramError> {
    let (mut streams, mut sender, from_output) = Streams::piped()?;
    let (errors, from_errors) = pipe::pipe()?;
    streams.errors = Some(errors.into_blocking_fd()?);
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let status = {
        // A program need not read its input.
        let writing = async move { drop(sender.write_all(input).await) };
        let transfers = async {
            tokio::join!(
                writing,
                read(from_output, &mut stdout),
                read(from_errors, &mut stderr)
            )
        };
        let mut transfers = pin!(futures::future::maybe_done(transfers));
        let mut exit = pin!(run(command, streams, limit));
        let status = tokio::select! {
            status = &mut exit => status?,
            () = &mut transfers => exit.await?,
        };
        drop(timeout(DRAIN_MAX, transfers).await);
        status
    };
    Ok(Output {
        status,
        stdout,
        stderr,
    })
}

/// Runs a program that must succeed, and returns its standard output.
///
/// # Errors
/// It cannot be started, exceeds the limit, or fails.
pub async fn checked(command: &Command, limit: Duration) -> Result<String, ProgramError> {
    let Output {
        status,
        stdout,
        stderr,
    } = output(command, &[], limit).await?;
    let mut message = match status.code() {
        Some(0) => return Ok(String::from_utf8_lossy(&stdout).into_owned()),
        Some(code) => format!("exit code {code}"),
        None => format!("signal {}", status.signal().unwrap_or_default()),
    };
    let errors = String::from_utf8_lossy(&stderr);
    if let Some(line) = errors.lines().map(str::trim).rfind(|line| !line.is_empty()) {
        message += ": ";
        message.extend(
            line.chars()
                .filter(|c| !c.is_control())
                .take(MESSAGE_CHARS_MAX),
        );
    }
    Err(ProgramError::Failed(message))
}

/// Runs a program that may start a daemon, which would die of a closed pipe. Both outputs go to one
/// file, whose last `bytes` are returned. The status is None if the limit was exceeded.
///
/// # Errors
/// The program cannot be started.
pub async fn logged(
    command: &Command,
    limit: Duration,
    bytes: u64,
) -> io::Result<(Option<ExitStatus>, String)> {
    let mut log = tempfile::tempfile()?;
    let streams = Streams {
        input: None,
        output: Some(log.try_clone()?.into()),
        errors: Some(log.try_clone()?.into()),
    };
    let status = match run(command, streams, limit).await {
        Err(ProgramError::Io(error)) => return Err(error),
        status => status.ok(),
    };
    let (length, mut end) = (log.metadata()?.len(), Vec::new());
    log.seek(SeekFrom::Start(length.saturating_sub(bytes)))?;
    log.take(bytes).read_to_end(&mut end)?;
    Ok((status, String::from_utf8_lossy(&end).trim_end().to_owned()))
}

async fn run(
    command: &Command,
    streams: Streams,
    limit: Duration,
) -> Result<ExitStatus, ProgramError> {
    let exit = async {
        Child::start(command, streams, Lifetime::WithCaller)
            .await?
            .wait()
            .await
    };
    Ok(timeout(limit, exit)
        .await
        .or(Err(ProgramError::TimedOut(limit)))??)
}

/// Reads a stream to its end, and keeps its beginning.
async fn read(mut stream: pipe::Receiver, kept: &mut Vec<u8>) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        if (kept.len() as u64) < OUTPUT_BYTES_MAX {
            kept.extend_from_slice(&buffer[..count]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_mins(5);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", script])
            .env("WORD", "a b")
            .current_dir("/");
        command
    }

    #[tokio::test]
    async fn input_variables_and_failures_are_passed_on() {
        let echo = output(&shell("cat; echo $WORD $PWD"), b"in ", LONG)
            .await
            .unwrap();
        assert_eq!(echo.stdout, b"in a b /\n");
        for (script, expected) in [
            ("echo no >&2; exit 3", "failed with exit code 3: no"),
            ("kill -9 $$", "failed with signal 9"),
        ] {
            assert_eq!(
                checked(&shell(script), LONG).await.unwrap_err().to_string(),
                expected
            );
        }
        assert!(
            checked(&Command::new("/nonexistent"), LONG)
                .await
                .unwrap_err()
                .is_missing()
        );
    }

    #[tokio::test]
    async fn a_dropped_program_is_killed_with_its_children_unless_it_is_detached() {
        let script = shell("exec 3<&0; cat <&3 & echo; wait");
        for (lifetime, expected) in [(Lifetime::WithCaller, None), (Lifetime::Detached, Some(7))] {
            let (streams, mut input, mut output) = Streams::piped().unwrap();
            let child = Child::start(&script, streams, lifetime).await.unwrap();
            output.read_u8().await.unwrap();
            drop(child);
            input.write_all(expected.as_slice()).await.unwrap();
            assert_eq!(
                timeout(LONG, output.read_u8()).await.unwrap().ok(),
                expected
            );
        }
    }
}
