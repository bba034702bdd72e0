//! What the machine's service manager (systemd) hears of a node: whether it serves, that it stops,
//! and at intervals that its threads still work. Without one, nothing is sent.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Pulses within one timeout of the manager's watchdog.
const PULSES: u32 = 3;

/// The packaged unit.
const UNIT: &str = "holdfast.service";

/// Tells whether a service manager has started this process.
#[must_use]
pub fn is_present() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Tells whether this process is the packaged unit's, and no target wants that unit.
#[must_use]
pub fn is_disabled() -> bool {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    if !groups
        .lines()
        .any(|group| group.rsplit('/').next() == Some(UNIT))
    {
        return false;
    }
    let places = std::fs::read_dir("/etc/systemd/system")
        .into_iter()
        .flatten()
        .flatten();
    let mut wants = places.map(|place| place.path().join(UNIT));
    !wants.any(|link| link.is_symlink())
}

/// The process runs. Neither the boot nor a package upgrade may wait for a quorum.
pub fn started() {
    notify(&[NotifyState::Ready, NotifyState::Status("starting")]);
}

/// The node cannot start yet.
pub fn waiting_for(reason: &str) {
    let status = format!("waiting: {}", reason.replace('\n', " "));
    notify(&[NotifyState::Status(&status)]);
}

/// The node serves its clients.
pub fn serving() {
    notify(&[NotifyState::Status("serving")]);
}

/// The node runs and serves no client: it waits for the others, or for its next incarnation.
pub fn waiting() {
    notify(&[NotifyState::Status("waiting for the cluster")]);
}

/// The node has begun to stop.
pub fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!(%error, "the service manager takes no messages");
    }
}

/// Feeds the manager's watchdog as long as each of these runtimes carries out a task. A node that
/// waits for a majority works; one whose threads stand still is started anew.
pub async fn pulse(runtimes: Vec<Handle>, stop: CancellationToken) {
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return;
    };
    let pause = (timeout / PULSES).max(Duration::from_millis(1));
    let beat = async {
        loop {
            for runtime in &runtimes {
                // An error means that the runtime ends, and the node with it.
                let _ = runtime.spawn(async {}).await;
            }
            notify(&[NotifyState::Watchdog]);
            tokio::time::sleep(pause).await;
        }
    };
    stop.run_until_cancelled(beat).await;
}
