//! What must have happened to a silent node before its handles may be taken.

use std::ffi::c_int;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use persistence_model::{FenceCommand, Incarnation, Node, NodeId, NodeWatchdog, State};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::ioctl::{Getter, Opcode, ioctl, opcode};
use tokio::process::Command;

use crate::barrier::propose::Proposer;
use crate::config::Fence;
use crate::error::OpenError;
use crate::liveness::fence_program::run_fence_program;
use crate::replica::log_entry::Entry;

/// Makes sure that a silent node cannot touch the storage any more.
pub trait FenceAgent: Send + Sync + 'static {
    /// Fences a node that has been silent for longer than its lease. `Ok` means that the effect is
    /// proven; an error is shown to the operator. The future is dropped when the node answers again
    /// or the quorum is lost, and must stop its work then.
    fn fence<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<(), String>>;

    /// A node is late with its renewal, and may have to be fenced soon. Called repeatedly; must
    /// neither wait nor have any effect on the node.
    fn prepare(&self, _node: NodeId) {}

    /// Tells whether a successful fence cuts this node off from all its storage. If not, the
    /// files that it could write are blocked.
    fn covers(&self, _node: NodeId) -> bool {
        true
    }

    /// The volumes that a successful fence cuts this node off from, if it does not cover all.
    fn covered_volumes(&self, _node: NodeId) -> Vec<u64> {
        Vec::new()
    }
}

impl FenceAgent for Fence {
    fn fence<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<(), String>> {
        close(self, node).boxed()
    }

    fn covers(&self, _node: NodeId) -> bool {
        self.stops_machine()
    }
}

/// The command that fences a node by a program, with the node in its environment.
#[must_use]
pub fn fence_command(program: &Path, args: &[String], node: &Node) -> Command {
    let address = node.addresses.raft.ip();
    let mut command = Command::new(program);
    command
        .args(args)
        .env("HOLDFAST_NODE_ID", node.id.0.to_string())
        .env("HOLDFAST_NODE_NAME", &node.name)
        .env("HOLDFAST_NODE_ADDRESS", address.to_string());
    command
}

async fn close(fence: &Fence, node: &Node) -> Result<(), String> {
    match fence {
        Fence::None | Fence::UnsafeAssumeDead => Ok(()),
        Fence::Command {
            program,
            args,
            timeout,
        } => run_fence_program(fence_command(program, args, node), *timeout)
            .await
            .map(drop),
        // It last fed its watchdog while it had its lease, which has expired.
        Fence::Watchdog { timeout, .. } => {
            tokio::time::sleep(*timeout).await;
            Ok(())
        }
    }
}

/// This node's own watchdog: from its first lease on the machine is reset unless the device is fed.
///
/// Before that no node counts on a reset, and a machine that is reset because its node cannot
/// start, or has no majority, would be reset again and again.
pub(crate) struct Watchdog {
    path: PathBuf,
    /// The configured timeout.
    timeout: Duration,
    device: Arc<Mutex<Device>>,
}

enum Device {
    /// Not open, so not armed: to open it is to start it.
    Idle {
        /// It could not be opened, and that was said.
        told: bool,
    },
    Armed(File),
    /// This node serves no client any more.
    Over,
}

impl Watchdog {
    /// Looks whether the device of the fence can be opened, if that is a watchdog; opens nothing.
    pub(crate) fn of(fence: &Fence) -> Result<Option<Self>, OpenError> {
        let Fence::Watchdog {
            device: path,
            timeout,
        } = fence
        else {
            return Ok(None);
        };
        accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS).map_err(|error| {
            OpenError::Watchdog {
                device: path.clone(),
                source: error.into(),
            }
        })?;
        Ok(Some(Self {
            path: path.clone(),
            timeout: *timeout,
            device: Arc::new(Mutex::new(Device::Idle { told: false })),
        }))
    }

    /// Arms the device unless it is armed. `false`: it cannot be, so this node may not serve.
    pub(crate) async fn arm(&self) -> bool {
        if matches!(*self.device.lock(), Device::Armed(_)) {
            return true;
        }
        let path = self.path.clone();
        self.work(move |device| {
            let Device::Idle { told } = device else {
                return Ok(matches!(device, Device::Armed(_)));
            };
            match OpenOptions::new().write(true).open(&path) {
                Ok(file) => {
                    tracing::info!(device = %path.display(), "watchdog armed: the machine is reset \
                        if this node stops responding");
                    *device = Device::Armed(file);
                    return Ok(true);
                }
                Err(error) if !*told => {
                    *told = true;
                    tracing::error!(device = %path.display(), %error, "watchdog not armed, this node serves no client: free the device, or choose another fence on every node");
                }
                Err(_) => {}
            }
            Ok(false)
        })
        .await
    }

    /// The longest time that the device needs to reset the machine. None: it is not armed.
    fn timeout(&self) -> Option<Duration> {
        let Device::Armed(file) = &*self.device.lock() else {
            return None;
        };
        Some(self.timeout.max(device_timeout(file).unwrap_or_default()))
    }

    /// Has the records show that this incarnation has armed the device, unless they do.
    pub(crate) fn record(&self, proposer: &Arc<Proposer>, incarnation: Incarnation) {
        let node = proposer.node.id;
        let is_missing = |it: &State| it.blocks_files() && it.watchdog_timeout_ms(node).is_none();
        if !proposer.node.with_state(is_missing) {
            return;
        }
        let Some(timeout) = self.timeout() else {
            return;
        };
        let command = persistence_model::Command::Fence(FenceCommand::Watchdog(NodeWatchdog {
            node,
            incarnation,
            timeout_ms: timeout.as_millis().try_into().unwrap_or(u64::MAX),
        }));
        let (own, wait) = (proposer.clone(), proposer.node.config.lease / 4);
        // The next renewal tries again.
        (proposer.node).spawn(async move { _ = own.propose(Entry::Plain(command), wait).await });
    }

    /// Keeps the machine running for another timeout of the device.
    pub(crate) async fn feed(&self) {
        self.work(|device| match device {
            Device::Armed(file) => file.write_all(b"\0").map(|()| true),
            Device::Idle { .. } | Device::Over => Ok(false),
        })
        .await;
    }

    /// Disarms the device: it will not be fed any more, and that is well. For good.
    pub(crate) async fn release(&self) {
        self.work(|device| match std::mem::replace(device, Device::Over) {
            // What it was told counts when it is closed.
            Device::Armed(mut file) => file.write_all(b"V").map(|()| true),
            Device::Idle { .. } | Device::Over => Ok(false),
        })
        .await;
    }

    async fn work(
        &self,
        work: impl FnOnce(&mut Device) -> io::Result<bool> + Send + 'static,
    ) -> bool {
        let device = self.device.clone();
        let done = tokio::task::spawn_blocking(move || work(&mut device.lock())).await;
        done.map_err(io::Error::other)
            .flatten()
            .unwrap_or_else(|error| {
                tracing::error!(%error, "watchdog not fed, the machine may be reset: check the device and its permissions");
                false
            })
    }
}

/// The timeout that the driver reports. Some drivers report none.
#[expect(unsafe_code, reason = "an ioctl")]
fn device_timeout(device: &File) -> Option<Duration> {
    /// WDIOC_GETTIMEOUT of linux/watchdog.h.
    const GET_TIMEOUT: Opcode = opcode::read::<c_int>(b'W', 7);
    // SAFETY: the request writes one int, which the getter provides.
    let seconds = unsafe { ioctl(device, Getter::<GET_TIMEOUT, c_int>::new()) };
    Some(Duration::from_secs(seconds.ok()?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use persistence_model::{LogTime, NodeAddresses, NodeState};

    use super::*;

    fn node() -> Node {
        let any = "127.0.0.9:1".parse().unwrap();
        Node {
            id: NodeId(4),
            incarnation: Incarnation(9),
            name: "four".into(),
            addresses: NodeAddresses {
                smb: Vec::new(),
                witness: any,
                mapper: any,
                admin: any,
                raft: any,
            },
            state: NodeState::Up,
            boot_id: String::new(),
            since: LogTime(0),
            troubles: std::collections::BTreeMap::new(),
        }
    }

    fn shell(script: &str, timeout: Duration) -> Fence {
        Fence::Command {
            program: "/bin/sh".into(),
            args: vec!["-c".into(), script.into()],
            timeout,
        }
    }

    #[tokio::test]
    async fn the_command_knows_the_node_and_must_succeed() {
        let long = Duration::from_secs(20);
        let told = "test \"$HOLDFAST_NODE_ID $HOLDFAST_NODE_NAME $HOLDFAST_NODE_ADDRESS\" = '4 four 127.0.0.9'";
        close(&shell(told, long), &node()).await.unwrap();
        let error = async |fence: Fence| close(&fence, &node()).await.unwrap_err();
        assert_eq!(
            error(shell("echo no route to the BMC >&2; exit 3", long)).await,
            "/bin/sh failed with exit code 3: no route to the BMC"
        );
        assert_eq!(
            error(shell("kill -9 $$", long)).await,
            "/bin/sh failed with signal 9"
        );
        assert_eq!(
            error(shell("sleep 60", Duration::from_millis(20))).await,
            "/bin/sh timed out after 20 ms"
        );
        let missing = Fence::Command {
            program: "/nowhere/fence".into(),
            args: Vec::new(),
            timeout: long,
        };
        let text = error(missing).await;
        assert!(text.starts_with("/nowhere/fence cannot be run"), "{text}");
    }

    #[tokio::test]
    async fn the_watchdog_is_armed_fed_and_released() {
        let device = tempfile::NamedTempFile::new().unwrap();
        let path = device.path().to_owned();
        let fence = |device: &Path| Fence::Watchdog {
            device: device.to_owned(),
            timeout: Duration::from_millis(1),
        };
        let written = || std::fs::read(&path).unwrap();
        let watchdog = Watchdog::of(&fence(&path)).unwrap().unwrap();
        watchdog.feed().await;
        assert_eq!(written(), b"", "nothing is fed that is not armed");
        assert!(watchdog.arm().await && watchdog.arm().await);
        watchdog.feed().await;
        watchdog.release().await;
        assert_eq!(written(), b"\0V");
        watchdog.feed().await;
        assert!(!watchdog.arm().await, "it was released for good");
        watchdog.release().await;
        assert_eq!(written(), b"\0V");
        assert!(Watchdog::of(&Fence::None).unwrap().is_none());
        assert!(Watchdog::of(&fence(Path::new("/nowhere/watchdog"))).is_err());
    }

    #[tokio::test]
    async fn a_node_whose_watchdog_cannot_be_armed_is_told_so() {
        let dir = tempfile::tempdir().unwrap();
        let device = dir.path().join("watchdog");
        std::fs::write(&device, "").unwrap();
        let fence = Fence::Watchdog {
            device: device.clone(),
            timeout: Duration::from_secs(1),
        };
        let watchdog = Watchdog::of(&fence).unwrap().unwrap();
        std::fs::remove_file(&device).unwrap();
        assert!(!watchdog.arm().await);
        std::fs::write(&device, "").unwrap();
        assert!(watchdog.arm().await, "it is tried again");
    }
}
