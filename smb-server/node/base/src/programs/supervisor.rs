//! Starts one program, and reports on it through the socket of its request.
//!
//! The reports are two numbers: the process id or a negative errno, and later the wait status. The
//! caller closes its side when it needs the program no more.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, BufReader, Read as _, Seek as _, Write as _},
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::CommandExt as _},
    },
    process::Command,
    sync::mpsc,
    thread,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    io::{Errno, retry_on_intr},
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid},
};
use serde::{Deserialize, Serialize};

/// This version of Holdfast, also after the package has replaced the file.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// The socket, the file with the order, and the program's three standard streams.
pub(super) type Request = [OwnedFd; 5];

/// What happens to a running program when its caller loses interest, or exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// It is killed with its process group.
    WithCaller,
    /// It continues.
    Detached,
}

#[derive(Serialize, Deserialize)]
struct Order {
    program: OsString,
    arguments: Vec<OsString>,
    variables: Vec<(OsString, OsString)>,
    directory: Option<OsString>,
    lifetime: Lifetime,
}

/// Writes the program, arguments, added variables and directory of a command into a file in memory.
pub(super) fn order(command: &Command, lifetime: Lifetime) -> io::Result<OwnedFd> {
    let order = Order {
        program: command.get_program().into(),
        arguments: command.get_args().map(Into::into).collect(),
        variables: command
            .get_envs()
            .filter_map(|(name, value)| Some((name.into(), value?.into())))
            .collect(),
        directory: command.get_current_dir().map(Into::into),
        lifetime,
    };
    let mut file = File::from(memfd_create("order", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(&order)?)?;
    file.rewind()?;
    Ok(file.into())
}

/// Returns when the caller has closed its socket.
pub(super) fn supervise([socket, order, input, output, errors]: Request) -> io::Result<()> {
    let mut socket = UnixStream::from(socket);
    let mut reports = socket.try_clone()?;
    let order: Order = serde_json::from_reader(BufReader::new(File::from(order)))?;
    let mut command = Command::new(&order.program);
    command
        .args(order.arguments)
        .envs(order.variables)
        .stdin(input)
        .stdout(output)
        .stderr(errors)
        .process_group(0);
    if let Some(directory) = order.directory {
        command.current_dir(directory);
    }

    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            let errno = Errno::from_io_error(&error).unwrap_or(Errno::INVAL);
            return socket.write_all(&(-errno.raw_os_error()).to_ne_bytes());
        }
    };
    // The command still has the program's ends of the pipes.
    drop(command);
    let (pid, (_in_use, released)) = (Pid::from_child(&child), mpsc::channel::<()>());
    let announced = socket.write_all(&child.id().to_ne_bytes());
    let waiter = thread::Builder::new().spawn(move || {
        if let Some(status) = status_of(pid, WaitIdOptions::empty()) {
            _ = reports.write_all(&status.to_ne_bytes());
        }
        // Until it is reaped, no other process gets its id.
        _ = released.recv();
        child.wait()
    });
    let is_watched = announced.is_ok() && waiter.is_ok();
    if is_watched {
        _ = socket.read_to_end(&mut Vec::new());
    }
    // A daemon that a finished program has left behind stays.
    if (order.lifetime == Lifetime::WithCaller || !is_watched)
        && status_of(pid, WaitIdOptions::NOHANG).is_none()
    {
        kill_process_group(pid, Signal::KILL)?;
    }
    Ok(())
}

/// The status of a process that has exited, as wait(2) encodes it. Does not reap the process.
fn status_of(pid: Pid, options: WaitIdOptions) -> Option<i32> {
    let options = options | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    let status = retry_on_intr(|| waitid(WaitId::Pid(pid), options)).ok()??;
    status
        .exit_status()
        .map(|code| code << 8)
        .or(status.terminating_signal())
}
