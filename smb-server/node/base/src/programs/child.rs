//! The caller's handle on a running program.

use std::{
    fs::File,
    io::{self, Read as _},
    os::{
        fd::OwnedFd,
        unix::{net, process::ExitStatusExt as _},
    },
    process::{Command, ExitStatus},
    time::Duration,
};

use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open, pidfd_send_signal};
use tokio::{
    io::AsyncReadExt as _,
    net::{UnixStream, unix::pipe},
};

use super::{
    helper,
    supervisor::{self, Lifetime},
};

/// The standard streams of a program. The default of each is /dev/null.
#[derive(Debug, Default)]
pub struct Streams {
    /// Standard input.
    pub input: Option<OwnedFd>,
    /// Standard output.
    pub output: Option<OwnedFd>,
    /// Standard error.
    pub errors: Option<OwnedFd>,
}

impl Streams {
    /// Makes standard input and standard output pipes, and also returns the caller's ends.
    ///
    /// # Errors
    /// There are no file descriptors left.
    pub fn piped() -> io::Result<(Self, pipe::Sender, pipe::Receiver)> {
        let ((sender, input), (output, receiver)) = (pipe::pipe()?, pipe::pipe()?);
        let streams = Self {
            input: Some(input.into_blocking_fd()?),
            output: Some(output.into_blocking_fd()?),
            errors: None,
        };
        Ok((streams, sender, receiver))
    }
}

/// A program in a process group of its own.
#[derive(Debug)]
pub struct Child {
    reports: UnixStream,
    pid: Pid,
    /// Identifies the process even if the helper has died. None before Linux 5.3.
    pidfd: Option<OwnedFd>,
}

impl Child {
    /// Starts a program. Of the command, only its arguments, added variables and directory count.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn start(
        command: &Command,
        streams: Streams,
        lifetime: Lifetime,
    ) -> io::Result<Self> {
        let socket = submit(command, streams, lifetime)?;
        socket.set_nonblocking(true)?;
        let mut reports = UnixStream::from_std(socket)?;
        let pid = started(next_report(&mut reports).await?)?;
        Ok(Self {
            reports,
            pid,
            pidfd: pidfd_open(pid, PidfdFlags::empty()).ok(),
        })
    }

    /// Waits for the exit. It may be cancelled, but returns the status only once.
    ///
    /// # Errors
    /// The helper has died. The program is killed then.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = next_report(&mut self.reports).await;
        status
            .map(ExitStatus::from_raw)
            .inspect_err(|_| self.kill())
    }

    /// Kills the program with its process group, unless it is gone.
    pub fn kill(&self) {
        if self
            .pidfd
            .as_ref()
            .is_none_or(|pidfd| pidfd_send_signal(pidfd, Signal::KILL).is_ok())
        {
            _ = kill_process_group(self.pid, Signal::KILL);
        }
    }
}

/// Runs a program with files for its output and its errors. None: it was killed at the limit.
///
/// # Errors
/// The program cannot be started.
pub fn run_blocking(
    command: &mut Command,
    files: [File; 2],
    limit: Duration,
) -> io::Result<Option<ExitStatus>> {
    let [output, errors] = files.map(|file| Some(file.into()));
    let mut reports = submit(
        command,
        Streams {
            input: None,
            output,
            errors,
        },
        Lifetime::WithCaller,
    )?;
    reports.set_read_timeout(Some(limit))?;
    let mut next = || {
        let mut bytes = [0; 4];
        reports
            .read_exact(&mut bytes)
            .map(|()| i32::from_ne_bytes(bytes))
    };
    match next().and_then(started).and_then(|_| next()) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        status => Ok(Some(ExitStatus::from_raw(status?))),
    }
}

fn submit(command: &Command, streams: Streams, lifetime: Lifetime) -> io::Result<net::UnixStream> {
    let null = || {
        File::options()
            .read(true)
            .write(true)
            .open("/dev/null")
            .map(OwnedFd::from)
    };
    let [input, output, errors] =
        [streams.input, streams.output, streams.errors].map(|stream| stream.map_or_else(null, Ok));
    let ((own, other), order) = (
        net::UnixStream::pair()?,
        supervisor::order(command, lifetime)?,
    );
    helper::submit([other.into(), order, input?, output?, errors?])?;
    Ok(own)
}

fn started(report: i32) -> io::Result<Pid> {
    Pid::from_raw(report.max(0)).ok_or_else(|| io::Error::from_raw_os_error(-report))
}

/// A report is one write, so a cancelled read takes all of it or nothing.
async fn next_report(reports: &mut UnixStream) -> io::Result<i32> {
    let mut bytes = [0; 4];
    let read = reports.read_exact(&mut bytes).await;
    read.map_err(|_| io::Error::other("`holdfast run-programs` has dropped the request"))?;
    Ok(i32::from_ne_bytes(bytes))
}
