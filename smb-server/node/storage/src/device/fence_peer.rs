//! DRBD's fence-peer handler, `holdfast drbd-fence-peer`, and the node's end of its socket.
//!
//! The handler connects, waits for one byte, and exits with it. Without a node it fails, and DRBD
//! stays frozen.

use std::{
    fs::{self, Permissions},
    io::Read as _,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    sync::Arc,
};

use holdfast_base::exit::{Failure, USAGE};
use parking_lot::Mutex;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::Notify,
};
use tokio_util::task::AbortOnDropHandle;

use super::{DeviceError, error::failed};

/// The exit code with which DRBD marks its peer as outdated, and resumes.
pub(super) const PEER_IS_OUTDATED: u8 = 4;
/// The node's refusal. DRBD takes every code outside 3 to 7 for a failure.
pub(super) const REFUSED: u8 = 69;
const NO_NODE: u8 = 1;

fn socket_of(resource: &str) -> PathBuf {
    format!("/run/holdfast-drbd-{resource}.sock").into()
}

/// Runs the handler.
///
/// # Errors
/// Always: the exit code is DRBD's answer.
pub fn run() -> Result<(), Failure> {
    let resource = std::env::var("DRBD_RESOURCE").map_err(|_| {
        Failure::new(
            USAGE,
            "DRBD_RESOURCE is not set: only DRBD runs this command",
        )
    })?;
    let mut answer = [0];
    std::os::unix::net::UnixStream::connect(socket_of(&resource))
        .and_then(|mut node| node.read_exact(&mut answer))
        .map_err(|error| {
            Failure::new(NO_NODE, format!("no node answers for {resource}: {error}"))
        })?;
    Err(Failure::new(answer[0], ""))
}

/// The handlers of one resource that wait for their answer.
pub(super) struct Handlers {
    waiting: Arc<Mutex<Vec<UnixStream>>>,
    /// The first so many had asked before the present proposal began.
    covered: usize,
    _accepting: AbortOnDropHandle<()>,
}

impl Handlers {
    pub(super) fn listen(resource: &str, wake: &Arc<Notify>) -> Result<Self, DeviceError> {
        let path = socket_of(resource);
        _ = fs::remove_file(&path);
        let listener = UnixListener::bind(&path).map_err(failed("listen on", &path))?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))
            .map_err(failed("close", &path))?;
        let waiting = Arc::<Mutex<Vec<_>>>::default();
        let (list, wake) = (Arc::clone(&waiting), Arc::clone(wake));
        let accept = async move {
            loop {
                match listener.accept().await {
                    Ok((handler, _)) => list.lock().push(handler),
                    Err(_) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
                }
                wake.notify_one();
            }
        };
        Ok(Self {
            waiting,
            covered: 0,
            _accepting: AbortOnDropHandle::new(tokio::spawn(accept)),
        })
    }

    pub(super) fn are_waiting(&self) -> bool {
        !self.waiting.lock().is_empty()
    }

    /// A proposal to outdate the peer begins. It says nothing about a later loss of the link.
    pub(super) fn begin_proposal(&mut self) {
        self.covered = self.waiting.lock().len();
    }

    /// The log has accepted that proposal.
    pub(super) fn consent(&mut self) {
        self.answer(self.covered, PEER_IS_OUTDATED);
    }

    pub(super) fn refuse(&mut self) {
        let count = self.waiting.lock().len();
        self.answer(count, REFUSED);
    }

    fn answer(&mut self, count: usize, code: u8) {
        for handler in self.waiting.lock().drain(..count) {
            // A handler that gets no answer fails.
            _ = rustix::io::write(&handler, &[code]);
        }
        self.covered = 0;
    }
}
