//! Mounts CephFS again after an eviction, or after ceph-fuse has died.
//!
//! Touches only mount points that this node has served shares from, and that are in `/etc/fstab`.
//! Knows nothing of clients: the share monitor notices the new mount, and serves the share again.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use holdfast_base::{may_hang, programs};
use persistence_model::{Incarnation, Node};
use smb_backend::{CephClient, CephMount};
use tokio::{
    sync::oneshot::Receiver,
    time::{Instant, sleep, timeout},
};

use super::{
    Fencer, blocklist,
    ceph::{self, Mount},
    eviction::with_addresses,
    inner_mounts::{REMOUNTING, is_in_served_share},
};

/// Pause between two rounds; the longer one on a node without CephFS.
const PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(10);
/// Longest wait for the mount, and for the monitors.
const LOOK_MAX: Duration = Duration::from_secs(1);
const MONITORS_MAX: Duration = Duration::from_secs(6);
/// Longest run of `mount` and `umount`, and the pause after a failure.
const PROGRAM_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The kernel's client gets this time to reconnect by itself (`recover_session=clean`).
const KERNEL_RECOVERY: Duration = Duration::from_secs(10);
/// Longest wait until the shares around a mount are no longer served. Their check may hang in it.
const LEAVE_MAX: Duration = Duration::from_secs(60);

/// What is at a mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    /// No CephFS mount.
    Nothing,
    /// A mount that returns errors.
    Failing(CephClient),
    /// A mount that does not answer, or that answers with the recorded session.
    Recorded(CephClient),
    /// A mount with another session.
    Replaced,
}

/// Decides whether to mount again. `is_lost`: the recorded session is blocklisted, or this node has
/// unmounted it. What an operator has unmounted stays unmounted.
fn needs_mount(seen: Seen, is_lost: bool, fails_for: Duration) -> bool {
    match seen {
        // ceph-fuse answers from its cache until it learns of its eviction.
        Seen::Nothing | Seen::Recorded(CephClient::Fuse) => is_lost,
        Seen::Failing(CephClient::Fuse) => true,
        Seen::Failing(CephClient::Kernel) => fails_for >= KERNEL_RECOVERY,
        Seen::Recorded(CephClient::Kernel) | Seen::Replaced => false,
    }
}

/// A mount point that this node has recorded.
struct Watched {
    mount: Mount,
    /// This node has mounted it again since it was recorded.
    is_replaced: bool,
    /// This node has unmounted it, and has yet to mount it.
    is_unmounted: bool,
    /// How often this node has mounted it again.
    remounts: u64,
    /// The incarnation in which it was last found not to be blocklisted.
    cleared_in: Option<Incarnation>,
    failing_since: Option<Instant>,
    /// A look that has not returned.
    look: Option<Receiver<Option<u64>>>,
    /// What was logged last.
    problem: Option<String>,
    not_before: Instant,
}

/// Runs for the life of the process.
pub async fn remount_evicted(fencer: Arc<Fencer>) {
    let (store, own) = (&fencer.store, fencer.store.node());
    let mut watched: BTreeMap<String, Watched> = BTreeMap::new();
    loop {
        let (mounts, troubles) = store.with_state(|state| {
            watched.retain(|_, known| state.share(known.mount.session.share).is_some());
            let sessions = state
                .last_node_storage(own)
                .map(|storage| &storage.ceph[..]);
            let mounts = with_addresses(state, own, sessions.unwrap_or_default());
            let troubles = state.node(own).map(|node: &Node| node.troubles.clone());
            (mounts, troubles.unwrap_or_default())
        });
        // A later incarnation does not record a mount that is dead.
        // Of two sessions at one mount point, the later one is mounted.
        let by_point = |mount: Mount| (mount.session.mount_point.clone(), mount);
        for (point, mount) in BTreeMap::from_iter(mounts.into_iter().map(by_point)) {
            if watched.get(&point).is_none_or(|known| known.mount != mount) {
                watched.insert(point, Watched::new(mount));
            }
        }
        let incarnation = store.incarnation();
        let points = Vec::from_iter(watched.keys().cloned());
        REMOUNTING.lock().retain(|point| points.contains(point));
        // Outer mounts come first. Unmounting one of them detaches the mounts inside it.
        let mut detached: Vec<&Path> = Vec::new();
        for (point, known) in &mut watched {
            if detached
                .iter()
                .any(|outer| Path::new(point).starts_with(outer))
            {
                known.is_unmounted = true;
            }
            let remounts = known.remounts;
            let trouble = troubles.get(&known.mount.session.share);
            let is_doubtful = known.is_unmounted
                || REMOUNTING.lock().contains(point)
                || known.cleared_in != incarnation
                || trouble.is_some_and(|trouble| !trouble.is_served());
            if is_doubtful && Instant::now() >= known.not_before {
                known.examine(&fencer, incarnation, &points).await;
            }
            if known.remounts != remounts {
                detached.push(Path::new(point));
            }
        }
        sleep(if watched.is_empty() {
            IDLE_PAUSE
        } else {
            PAUSE
        })
        .await;
    }
}

impl Watched {
    fn new(mount: Mount) -> Self {
        Self {
            mount,
            is_replaced: false,
            is_unmounted: false,
            remounts: 0,
            cleared_in: None,
            failing_since: None,
            look: None,
            problem: None,
            not_before: Instant::now(),
        }
    }

    /// `points`: all mount points that are watched.
    async fn examine(
        &mut self,
        fencer: &Fencer,
        incarnation: Option<Incarnation>,
        points: &[String],
    ) {
        let address = self.mount.address.as_deref().filter(|_| !self.is_replaced);
        let is_listed = match address {
            Some(address) => {
                ceph::within(
                    MONITORS_MAX,
                    blocklist::contains(&*fencer.monitors, address),
                )
                .await
            }
            None => Ok(false),
        };
        let seen = self.look().await;
        let since = self.failing_since.unwrap_or_else(Instant::now);
        self.failing_since = matches!(seen, Seen::Failing(_)).then_some(since);
        let is_lost = self.is_unmounted || is_listed == Ok(true);
        let point = self.mount.session.mount_point.clone();
        if !needs_mount(seen, is_lost, since.elapsed()) {
            REMOUNTING.lock().remove(&point);
            self.is_unmounted = false;
            self.is_replaced |= seen == Seen::Replaced;
            if is_listed.is_ok() {
                self.cleared_in = incarnation;
            }
            return;
        }
        // A process that has died keeps its files blocked for a minute. A failure is logged below.
        if !is_lost && !self.is_replaced && fencer.evicts() {
            let own = fencer.store.node();
            let evicted = fencer.evict(own, std::slice::from_ref(&self.mount)).await;
            if let Err(error) = evicted {
                tracing::warn!(error, "the CephFS session of a dead mount was not evicted");
            }
        }
        let affected = points.iter().filter(|it| Path::new(it).starts_with(&point));
        REMOUNTING.lock().extend(affected.cloned());
        let (store, until) = (&fencer.store, Instant::now() + LEAVE_MAX);
        while seen != Seen::Nothing
            && Instant::now() < until
            && store.with_state(|state| is_in_served_share(state, store.node(), &point))
        {
            sleep(PAUSE).await;
        }
        let done = self.mount_again(seen).await;
        if done.is_ok() {
            REMOUNTING.lock().remove(&point);
        }
        let mount_point = &self.mount.session.mount_point;
        match &done {
            Ok(()) => tracing::warn!(mount_point, "CephFS mounted again: it had lost its session"),
            Err(error) if self.problem.as_ref() != Some(error) => tracing::error!(
                mount_point,
                error,
                "CephFS has lost its session, and was not mounted again; retrying"
            ),
            Err(_) => {}
        }
        self.problem = done.err();
        self.not_before = Instant::now() + RETRY_PAUSE;
    }

    async fn look(&mut self) -> Seen {
        let point = PathBuf::from(&self.mount.session.mount_point);
        let Some(client) = CephClient::mounted_on(&point) else {
            return Seen::Nothing;
        };
        let is_old = self.look.is_some();
        let mut look = self.look.take().unwrap_or_else(|| session_at(point));
        match timeout(LOOK_MAX, &mut look).await {
            Ok(Ok(Some(id))) if id != self.mount.session.client => Seen::Replaced,
            // The answer to an old question may be about a mount that is gone.
            Ok(Ok(None)) if !is_old => Seen::Failing(client),
            Ok(_) => Seen::Recorded(client),
            Err(_) => {
                self.look = Some(look);
                Seen::Recorded(client)
            }
        }
    }

    async fn mount_again(&mut self, seen: Seen) -> Result<(), String> {
        let point = self.mount.session.mount_point.clone();
        // Neither program may resolve the path: that would ask the dead mount.
        let listed = run(
            "findmnt",
            &["--fstab", "--noheadings", "--raw", "--output", "TARGET"],
        );
        if !is_in_fstab(&listed.await?, Path::new(&point)) {
            return Err("it is not in /etc/fstab: mount it again by hand".to_owned());
        }
        if seen != Seen::Nothing {
            // Forcing it fails the calls that hang in it, and ends ceph-fuse.
            let forced = [
                "--no-canonicalize",
                "--internal-only",
                "--force",
                "--lazy",
                &point,
            ];
            run("umount", &forced).await?;
        }
        (self.is_unmounted, self.look) = (true, None);
        let said = run("mount", &[&point]).await?;
        // The helper of ceph-fuse exits with 0 even if ceph-fuse has failed, as without an MDS.
        if CephClient::mounted_on(Path::new(&point)).is_none() {
            let last = said.lines().rfind(|line| !line.trim().is_empty());
            return Err(format!("nothing was mounted: {}", last.unwrap_or_default()));
        }
        (self.is_unmounted, self.is_replaced, self.failing_since) = (false, true, None);
        self.remounts += 1;
        Ok(())
    }
}

/// Asks a mount for its client id on a thread that may never return. None: it has failed.
fn session_at(point: PathBuf) -> Receiver<Option<u64>> {
    may_hang::start(move || {
        let mount = std::fs::metadata(&point)
            .ok()
            .and_then(|_| CephMount::at(&point));
        mount.and_then(|mount| mount.session).map(|(_, id)| id)
    })
}

/// Searches the output of `findmnt --raw`, which writes a blank as `\x20`.
fn is_in_fstab(targets: &str, point: &Path) -> bool {
    let mut targets = targets.lines().map(|line| line.replace("\\x20", " "));
    targets.any(|target| Path::new(&target) == point)
}

/// Returns the output. A `mount` that times out is killed with its helpers, which would otherwise
/// mount a second time when the network is back.
async fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("LC_ALL", "C.UTF-8")
        .current_dir("/");
    match programs::logged(&command, PROGRAM_MAX, u64::MAX).await {
        Ok((Some(status), output)) if status.success() => Ok(output),
        Ok((Some(status), output)) => Err(format!(
            "{program} failed with {status}: {}",
            output.lines().last().unwrap_or_default()
        )),
        Ok((None, _)) => Err(format!("{program} did not finish in time")),
        Err(error) => Err(format!("{program} cannot be run: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_that_is_proven_dead_is_replaced() {
        let (fuse, kernel) = (CephClient::Fuse, CephClient::Kernel);
        let (now, long) = (Duration::ZERO, KERNEL_RECOVERY);
        for (seen, is_lost, fails_for, expected) in [
            (Seen::Nothing, false, long, false),
            (Seen::Nothing, true, now, true),
            (Seen::Recorded(fuse), false, long, false),
            (Seen::Recorded(fuse), true, now, true),
            (Seen::Failing(fuse), false, now, true),
            (Seen::Replaced, true, long, false),
            (Seen::Recorded(kernel), true, long, false),
            (Seen::Failing(kernel), true, now, false),
            (Seen::Failing(kernel), false, long, true),
        ] {
            assert_eq!(
                needs_mount(seen, is_lost, fails_for),
                expected,
                "{seen:?} {is_lost}"
            );
        }
    }

    #[test]
    fn a_mount_point_is_found_in_fstab_however_it_is_written() {
        let targets = "/\n/srv/shared/\n/srv/two\\x20words\n";
        assert!(is_in_fstab(targets, Path::new("/srv/shared")));
        assert!(is_in_fstab(targets, Path::new("/srv/two words")));
        assert!(!is_in_fstab(targets, Path::new("/srv")));
    }
}
