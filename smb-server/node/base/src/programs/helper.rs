//! `holdfast run-programs`: the helper process, and how requests reach it.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt as _,
    },
    process::{Command, Stdio},
    sync::{Arc, OnceLock},
    thread,
};

use parking_lot::Mutex;
use rustix::{
    cmsg_space,
    io::{Errno, retry_on_intr},
    net::{
        AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
    },
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid},
};

use super::supervisor::{OWN_PROGRAM, Request, supervise};
use crate::{
    exit::{Failure, UNAVAILABLE},
    may_hang,
};

static HELPER: OnceLock<Mutex<Helper>> = OnceLock::new();

/// This process's helper.
struct Helper {
    socket: OwnedFd,
    /// Empty until it has started.
    pid: Arc<OnceLock<Pid>>,
}

impl Helper {
    /// Kills it if a signal has stopped it: it would take requests, and never answer them.
    fn kill_if_stopped(&self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        self.pid.get().is_some_and(|pid| {
            matches!(waitid(WaitId::Pid(*pid), options), Ok(Some(_)))
                && kill_process(*pid, Signal::KILL).is_ok()
        })
    }
}

/// Starts the helper. Call it before any share is opened, and before any thread is started.
///
/// # Errors
/// The system starts no process.
pub fn start() -> Result<(), Failure> {
    let started = connection().and_then(|(socket, mut helper)| {
        let pid = Arc::new(Pid::from_child(&helper.spawn()?).into());
        Ok(Helper { socket, pid })
    });
    let helper = started.map_err(|error| {
        Failure::new(
            UNAVAILABLE,
            format!("cannot start `holdfast run-programs`: {error}; check that /proc is mounted"),
        )
    })?;
    HELPER.get_or_init(|| helper.into());
    Ok(())
}

fn connection() -> io::Result<(OwnedFd, Command)> {
    let (own, other) = socketpair(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC,
        None,
    )?;
    let mut helper = Command::new(OWN_PROGRAM);
    helper
        .arg("run-programs")
        .stdin(other)
        .stdout(Stdio::null())
        .process_group(0);
    Ok((own, helper))
}

/// Hands a request over without waiting. A helper that was killed or stopped is replaced.
pub(super) fn submit(request: Request) -> io::Result<()> {
    let Some(present) = HELPER.get() else {
        return may_hang::try_start(|| supervise(request)).map(drop);
    };
    let mut present = present.lock();
    if !present.kill_if_stopped() {
        match send(&present.socket, &request) {
            Err(Errno::PIPE | Errno::CONNRESET) => {}
            sent => return Ok(sent?),
        }
    }
    tracing::warn!("`holdfast run-programs` has exited or was stopped, and is started again");
    let ((socket, mut helper), pid) = (connection()?, Arc::<OnceLock<Pid>>::default());
    let started = Arc::clone(&pid);
    may_hang::try_start(move || {
        let mut process = helper.spawn()?;
        drop(helper);
        started.get_or_init(|| Pid::from_child(&process));
        process.wait()
    })?;
    *present = Helper { socket, pid };
    Ok(send(&present.socket, &request)?)
}

fn send(socket: &OwnedFd, request: &Request) -> Result<(), Errno> {
    let descriptors = request.each_ref().map(AsFd::as_fd);
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(5))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(
        socket,
        &[IoSlice::new(&[0])],
        &mut control,
        SendFlags::DONTWAIT | SendFlags::NOSIGNAL,
    )
    .map(drop)
}

/// None: the node has exited.
fn receive() -> Result<Option<Vec<OwnedFd>>, Errno> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(5))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(
        io::stdin(),
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    let descriptors = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors),
        _ => None,
    });
    Ok((received.bytes > 0).then(|| descriptors.flatten().collect()))
}

/// Runs the helper until its node exits.
///
/// # Errors
/// It was not started by a node.
pub fn run() -> Result<(), Failure> {
    let served = thread::scope(|scope| {
        while let Some(descriptors) = retry_on_intr(receive)? {
            // After a failure, the caller finds the socket of its request closed.
            if let Ok(request) = Request::try_from(descriptors) {
                drop(thread::Builder::new().spawn_scoped(scope, || supervise(request)));
            }
        }
        Ok(())
    });
    served.map_err(|error: Errno| {
        Failure::new(
            UNAVAILABLE,
            format!("cannot receive requests: {error}; only a node starts this command"),
        )
    })
}
