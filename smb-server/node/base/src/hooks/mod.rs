//! Event hooks: the operator's programs, run when shares or nodes change state. Documented in
//! docs/operations/shares.md.
//!
//! Events are handled one after the other; for each one all programs run in the order of their
//! names, each with a timeout. The node does not wait for them.

pub mod findings;
mod nodes;
mod roster;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use admin_api::hooks::{HookView, HooksView};
use parking_lot::Mutex;
use persistence_model::{Share, ShareTrouble};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::programs;

pub use nodes::KnownNodes;
pub use roster::follow_roster;

/// Events that may be queued; further ones are dropped.
const QUEUE_MAX: usize = 256;
/// Bytes kept and logged from the end of a program's output.
const OUTPUT_BYTES_MAX: u64 = 4096;
/// Retries for a program file that is still open for writing.
const BUSY_TRIES: usize = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(20);
/// Write permission of group and others.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// An event that triggers the hooks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookEvent {
    /// The file system of a share was mounted.
    Mount(Box<Share>),
    /// The file system of a share is not mounted.
    Unmount(Box<Share>, ShareTrouble),
    /// The file system of a share hangs, fails, is full or read-only.
    Unhealthy(Box<Share>, ShareTrouble),
    /// The trouble is over.
    Healthy(Box<Share>),
    /// Another node was declared dead.
    Failover {
        /// Which.
        node: u64,
    },
    /// Draining of a node began or ended.
    Drain {
        /// Which.
        node: u64,
        /// Began.
        on: bool,
    },
    /// The cluster has other public addresses.
    Addresses(Vec<IpAddr>),
    /// The cluster has other nodes, or they have other names or fixed addresses.
    Nodes {
        /// Names that no node has any more.
        former_names: Vec<String>,
    },
    /// A health finding started or ended.
    Finding(Box<findings::Change>),
}

impl HookEvent {
    /// Name of the event.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Mount(_) => "mount",
            Self::Unmount(..) => "unmount",
            Self::Unhealthy(..) => "unhealthy",
            Self::Healthy(_) => "healthy",
            Self::Failover { .. } => "failover",
            Self::Drain { .. } => "drain",
            Self::Addresses(_) => "addresses",
            Self::Nodes { .. } => "nodes",
            Self::Finding(_) => "finding",
        }
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        let of_share = |share: &Share| {
            vec![
                ("HOLDFAST_SHARE", share.name.clone()),
                ("HOLDFAST_SHARE_PATH", share.settings.path.clone()),
            ]
        };
        match self {
            Self::Mount(share) | Self::Healthy(share) => of_share(share),
            Self::Unmount(share, trouble) | Self::Unhealthy(share, trouble) => {
                let mut variables = of_share(share);
                variables.push(("HOLDFAST_TROUBLE", trouble.word().to_owned()));
                variables.push(("HOLDFAST_TROUBLE_TEXT", trouble.to_string()));
                variables
            }
            Self::Finding(change) => change.variables(),
            Self::Failover { node } => vec![("HOLDFAST_SUBJECT_NODE", node.to_string())],
            Self::Addresses(all) => {
                let all: Vec<String> = all.iter().map(IpAddr::to_string).collect();
                vec![("HOLDFAST_PUBLIC_ADDRESSES", all.join(" "))]
            }
            Self::Nodes { former_names } => vec![("HOLDFAST_FORMER_NAMES", former_names.join(" "))],
            Self::Drain { node, on } => {
                vec![
                    ("HOLDFAST_SUBJECT_NODE", node.to_string()),
                    ("HOLDFAST_DRAINING", u8::from(*on).to_string()),
                ]
            }
        }
    }
}

/// Tells the name that a node goes by at the moment.
pub type NodeName = Box<dyn Fn() -> String + Send + Sync>;

/// Runs the hooks of a node.
pub struct Hooks {
    directory: PathBuf,
    time_max: Duration,
    /// Id and name of this node.
    node: (u64, NodeName),
    sender: mpsc::Sender<HookEvent>,
    queue: Mutex<Option<mpsc::Receiver<HookEvent>>>,
    /// An event has left the queue.
    taken: tokio::sync::Notify,
    last: Mutex<BTreeMap<String, HookView>>,
}

impl Hooks {
    /// Creates the runner for the node with this id and name.
    #[must_use]
    pub fn new(directory: PathBuf, time_max: Duration, node: (u64, NodeName)) -> Arc<Self> {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        Arc::new(Self {
            directory,
            time_max,
            node,
            sender,
            queue: Mutex::new(Some(queue)),
            taken: tokio::sync::Notify::new(),
            last: Mutex::default(),
        })
    }

    /// Queues an event.
    pub fn trigger(&self, event: HookEvent) {
        if let Err(error) = self.sender.try_send(event) {
            tracing::warn!(%error, "event hooks skipped: earlier ones take too long");
        }
    }

    /// Queues one of many events. It waits for its turn, so that other events are not delayed or
    /// dropped.
    pub async fn trigger_in_turn(&self, event: HookEvent) {
        while self.sender.capacity() < QUEUE_MAX {
            self.taken.notified().await;
        }
        self.trigger(event);
    }

    /// Tells whether the directory has any entry.
    pub fn are_installed(&self) -> bool {
        std::fs::read_dir(&self.directory).is_ok_and(|mut all| all.next().is_some())
    }

    /// The last runs.
    #[must_use]
    pub fn view(&self) -> HooksView {
        HooksView {
            directory: self.directory.clone(),
            hooks: self.last.lock().values().cloned().collect(),
        }
    }

    /// Runs hooks until cancelled. Further calls return at once.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let Some(mut queue) = self.queue.lock().take() else {
            return;
        };
        loop {
            let event = tokio::select! {
                () = stop.cancelled() => return,
                event = queue.recv() => event,
            };
            let Some(event) = event else { return };
            self.taken.notify_one();
            for program in self.programs() {
                if stop
                    .run_until_cancelled(self.run_one(&program, &event))
                    .await
                    .is_none()
                {
                    return;
                }
            }
        }
    }

    /// The programs in the order of their names.
    fn programs(&self) -> Vec<PathBuf> {
        let Ok(entries) = std::fs::read_dir(&self.directory) else {
            return Vec::new();
        };
        if let Some(because) = untrusted_reason(&self.directory) {
            tracing::error!(directory = %self.directory.display(), "event hooks not run: the directory {because}");
            return Vec::new();
        }
        let is_program = |path: &PathBuf| {
            let is_hidden = path
                .file_name()
                .is_none_or(|name| name.as_encoded_bytes().starts_with(b"."));
            !is_hidden
                && std::fs::metadata(path)
                    .is_ok_and(|about| about.is_file() && about.mode() & 0o111 != 0)
        };
        let mut programs: Vec<PathBuf> = entries
            .flatten()
            .map(|entry| entry.path())
            .filter(is_program)
            .collect();
        programs.sort();
        programs
    }

    async fn run_one(&self, program: &Path, event: &HookEvent) {
        let began = Instant::now();
        let (result, output) = match untrusted_reason(program) {
            Some(because) => (Err(format!("not run: it {because}")), String::new()),
            None => match self.execute(program, event).await {
                Ok((result, output)) => (result, output),
                Err(error) => (Err(format!("cannot be run: {error}")), String::new()),
            },
        };
        let name = program
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let event = event.word();
        match &result {
            Ok(()) => tracing::info!(hook = name, event, output, "event hook succeeded"),
            Err(because) => {
                tracing::warn!(hook = name, event, output, "event hook failed: {because}")
            }
        }
        let mut last = self.last.lock();
        let view = last.entry(name.clone()).or_insert_with(|| HookView {
            name,
            ..HookView::default()
        });
        view.runs += 1;
        view.failures += u64::from(result.is_err());
        view.event = event.to_owned();
        view.result = result.err().unwrap_or_else(|| "ok".to_owned());
        view.at = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_secs());
        view.took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        view.output = output;
    }

    async fn execute(
        &self,
        program: &Path,
        event: &HookEvent,
    ) -> std::io::Result<(Result<(), String>, String)> {
        let (node, name) = &self.node;
        let mut command = Command::new(program);
        command
            .arg(event.word())
            .env("HOLDFAST_EVENT", event.word())
            .env("HOLDFAST_NODE_ID", node.to_string())
            .env("HOLDFAST_NODE_NAME", name())
            .envs(event.variables())
            .current_dir("/");
        let mut tries = 0;
        let (status, output) = loop {
            match programs::logged(&command, self.time_max, OUTPUT_BYTES_MAX).await {
                // Still open for writing, or inherited by a concurrent fork.
                Err(error)
                    if error.kind() == std::io::ErrorKind::ExecutableFileBusy
                        && tries < BUSY_TRIES =>
                {
                    tries += 1
                }
                ran => break ran?,
            }
            tokio::time::sleep(BUSY_PAUSE).await;
        };
        let result = match status {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(status.to_string()),
            None => Err(format!("killed after {} ms", self.time_max.as_millis())),
        };
        Ok((result, output))
    }
}

/// Why a file or directory must not be trusted: other users could change it.
fn untrusted_reason(path: &Path) -> Option<String> {
    let about = match std::fs::metadata(path) {
        Ok(about) => about,
        Err(error) => return Some(format!("cannot be read: {error}")),
    };
    let own = rustix::process::geteuid().as_raw();
    if about.uid() != own && about.uid() != 0 {
        return Some(format!(
            "belongs to user {}: it must belong to root or to the user of the node's process",
            about.uid()
        ));
    }
    (about.mode() & WRITABLE_BY_OTHERS != 0)
        .then(|| "can be written by others: run chmod go-w on it".to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use persistence_model::{ShareId, ShareSettings};

    use super::*;

    fn script(directory: &Path, name: &str, mode: u32, text: &str) {
        let path = directory.join(name);
        std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    #[tokio::test]
    async fn hooks_run_in_the_order_of_their_names() {
        let directory = tempfile::tempdir().unwrap();
        // With the umask 002, the group could write to it.
        std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o755)).unwrap();
        let hooks = Hooks::new(
            directory.path().to_owned(),
            Duration::from_secs(60),
            (3, Box::new(|| "three".to_owned())),
        );
        script(
            directory.path(),
            "10-tell",
            0o755,
            "echo $1 $HOLDFAST_NODE_ID $HOLDFAST_NODE_NAME $HOLDFAST_SHARE $HOLDFAST_TROUBLE >> $0.out; echo done",
        );
        script(
            directory.path(),
            "20-fail",
            0o755,
            "cat $(dirname $0)/10-tell.out; exit 3",
        );
        script(directory.path(), "30-open", 0o777, "echo never");
        script(directory.path(), "note.txt", 0o644, "echo never");
        let share = Share {
            id: ShareId(1),
            name: "data".into(),
            settings: ShareSettings::default(),
            owner: None,
        };
        let stop = CancellationToken::new();
        let running = tokio::spawn(Arc::clone(&hooks).run(stop.clone()));
        hooks.trigger(HookEvent::Unmount(Box::new(share), ShareTrouble::NoMarker));
        let view = loop {
            let view = hooks.view();
            if view.hooks.len() == 3 {
                break view;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let shown: Vec<_> = view
            .hooks
            .iter()
            .map(|hook| {
                (
                    hook.name.as_str(),
                    hook.event.as_str(),
                    hook.output.as_str(),
                )
            })
            .collect();
        assert_eq!(
            shown,
            [
                ("10-tell", "unmount", "done"),
                ("20-fail", "unmount", "unmount 3 three data no_marker"),
                ("30-open", "unmount", "")
            ]
        );
        assert_eq!(view.hooks[0].result, "ok");
        assert!(
            view.hooks[1].result.contains('3') && view.hooks[1].failures == 1,
            "{view:?}"
        );
        assert!(view.hooks[2].result.contains("chmod go-w"), "{view:?}");
        stop.cancel();
        running.await.unwrap();
    }

    #[tokio::test]
    async fn a_hook_that_hangs_is_killed_with_its_children() {
        let directory = tempfile::tempdir().unwrap();
        let hooks = Hooks::new(
            directory.path().to_owned(),
            Duration::from_millis(300),
            (1, Box::new(|| "one".to_owned())),
        );
        script(
            directory.path(),
            "sleeper",
            0o755,
            "sleep 1000 & echo $!; wait",
        );
        hooks
            .run_one(
                &directory.path().join("sleeper"),
                &HookEvent::Failover { node: 2 },
            )
            .await;
        let view = &hooks.view().hooks[0];
        assert!(view.result.contains("killed after 300 ms"), "{view:?}");
        let stat = format!("/proc/{}/stat", view.output);
        // A zombie counts as gone: init reaps it.
        let is_gone = || !std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z"));
        while !is_gone() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
