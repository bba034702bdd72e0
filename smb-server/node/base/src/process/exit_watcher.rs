//! `holdfast watch-exit`: a process that outlives the node, and reports the node's exit to
//! the other members. That report lets a crashed node fail over at once, without a fence.
//!
//! Standard input brings a line of JSON whenever the report changes. Standard output is a pidfd of
//! the node, which becomes readable when all its threads and asynchronous requests have ended. If
//! the watcher is missing, the node counts as unresponsive: the failover is slower, and as safe.

use std::{
    io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use persistence::{ExitReport, ExitReporter, Store};
use persistence_model::Event;
use rustix::{
    fs::Access,
    process::{PidfdFlags, getpid, pidfd_open},
};
use serde::{Deserialize, Serialize};
use smb_backend::ChangeMark;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Interest, unix::AsyncFd},
    net::unix::pipe,
    sync::Notify,
    time::sleep,
};

use crate::{
    exit::{Failure, UNAVAILABLE},
    programs::{Child, Lifetime, OWN_PROGRAM, Streams},
};

/// How soon the watcher learns of a new certificate, address or fence.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);
/// Pause before a watcher that has failed is started again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// PF_EXITING and PF_SIGNALED of linux/sched.h. A process that dumps core has only the second.
const EXITING_FLAGS: u32 = 0x4 | 0x400;

/// One line of the watcher's input.
#[derive(Serialize, Deserialize)]
struct Order {
    pid: u32,
    report: ExitReport,
    data_dir: PathBuf,
    mark: PathBuf,
    /// The mount points of the failover storages.
    devices: Vec<PathBuf>,
}

/// Keeps a watcher running until this process exits. Call it before the store serves.
pub fn start(store: &Store, data_dir: &Path) {
    let path = mark_path(&store.cluster_id(), store.node().0, data_dir);
    let mark = ChangeMark::install(path.clone());
    if ChangeMark::is_set(&path) {
        store.note_abandoned_change();
        let mut service = store.watch_service();
        tokio::spawn(async move {
            if service.wait_for(|service| service.serving).await.is_ok() {
                mark.forget_earlier();
            }
        });
    }
    let supervisor = Supervisor {
        store: store.clone(),
        data_dir: data_dir.to_owned(),
        mark: path,
        node_joined: Arc::default(),
    };
    let node_joined = Arc::clone(&supervisor.node_joined);
    store.observe(move |event| {
        if matches!(event, Event::NodeUp { .. } | Event::StorageChanged { .. }) {
            node_joined.notify_one();
        }
    });
    tokio::spawn(supervisor.run());
}

/// The file of a node's [`ChangeMark`]: in memory if possible, so that no client waits for a disk.
#[must_use]
pub fn mark_path(cluster_id: &str, node: u64, data_dir: &Path) -> PathBuf {
    match rustix::fs::access("/run", Access::WRITE_OK) {
        Ok(()) => format!("/run/holdfast-{cluster_id}-{node}.changing").into(),
        Err(_) => data_dir.join("changing"),
    }
}

/// The node's side.
struct Supervisor {
    store: Store,
    data_dir: PathBuf,
    mark: PathBuf,
    node_joined: Arc<Notify>,
}

impl Supervisor {
    async fn run(self) {
        let mut reported = String::new();
        loop {
            let Err(error) = self.run_watcher().await;
            if reported != error.to_string() {
                reported = error.to_string();
                tracing::warn!(
                    %error,
                    "`holdfast watch-exit` is not running, and is started again: without it, a \
                     crash of this node fails over only after the node lease and the fence"
                );
            }
            sleep(RESTART_PAUSE).await;
        }
    }

    async fn run_watcher(&self) -> io::Result<std::convert::Infallible> {
        let mut line = self.next_line(&[]).await?;
        let (mut streams, mut input, _) = Streams::piped()?;
        streams.output = Some(pidfd_open(getpid(), PidfdFlags::empty())?);
        let mut watcher = Child::start(
            Command::new(OWN_PROGRAM).arg("watch-exit"),
            streams,
            Lifetime::Detached,
        )
        .await?;
        loop {
            input.write_all(&line).await?;
            line = tokio::select! {
                next = self.next_line(&line) => next?,
                status = watcher.wait() => return Err(io::Error::other(status?.to_string())),
            };
        }
    }

    /// Waits for an order that differs from the last one.
    async fn next_line(&self, last: &[u8]) -> io::Result<Vec<u8>> {
        let mut service = self.store.watch_service();
        loop {
            if let Some(report) = self.store.exit_report() {
                let mut line = serde_json::to_vec(&Order {
                    pid: std::process::id(),
                    report,
                    data_dir: self.data_dir.clone(),
                    mark: self.mark.clone(),
                    devices: self.store.with_state(|state| {
                        state
                            .devices()
                            .map(|it| it.config.mount_point.clone().into())
                            .collect()
                    }),
                })?;
                line.push(b'\n');
                if line != last {
                    return Ok(line);
                }
            }
            tokio::select! {
                Ok(()) = service.changed() => {}
                () = self.node_joined.notified() => {}
                () = sleep(REFRESH_PAUSE) => {}
            }
        }
    }
}

/// Runs the watcher.
///
/// # Errors
/// It was not started by a node.
pub fn run() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let watched = runtime.and_then(|runtime| runtime.block_on(watch()));
    watched.map_err(|error| {
        let message = format!("cannot watch a node: {error}; only a node starts this command");
        Failure::new(UNAVAILABLE, message)
    })
}

async fn watch() -> io::Result<()> {
    #[expect(
        deprecated,
        reason = "the replacement is unsafe; standard output stays open"
    )]
    let node = AsyncFd::with_interest(io::stdout(), Interest::READABLE)?;
    let input = pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
    let mut lines = BufReader::new(input).lines();
    let read = |line: String| -> io::Result<_> {
        let order: Order = serde_json::from_str(&line)?;
        let reporter = ExitReporter::new(order.report.clone()).map_err(io::Error::other)?;
        Ok((order, reporter))
    };
    let first = lines.next_line().await?;
    let (mut order, mut reporter) = read(first.ok_or(io::ErrorKind::UnexpectedEof)?)?;
    loop {
        (order, reporter) = tokio::select! {
            biased;
            Ok(Some(line)) = lines.next_line() => read(line)?,
            exited = node.readable() => {
                exited?.retain_ready();
                break;
            }
            never = report_slow_exit(&reporter, order.pid) => never,
        };
    }
    if ChangeMark::is_set(&order.mark) {
        return Ok(());
    }
    flush(order.devices).await;
    let is_deleted = async {
        sleep(REFRESH_PAUSE).await;
        while order.data_dir.exists() {
            sleep(REFRESH_PAUSE).await;
        }
    };
    tokio::select! {
        () = reporter.exited() => {}
        () = is_deleted => {}
    }
    Ok(())
}

/// Writes the cache of each failover storage back before its next owner fences this machine. If that
/// takes longer than the node lease, the leader does not wait.
async fn flush(points: Vec<PathBuf>) {
    let flush = |point: PathBuf| {
        crate::may_hang::briefly(move || {
            let is_mounted = smb_backend::mounted_on(&point).is_ok_and(|it| it.is_some());
            _ = is_mounted.then(|| std::fs::File::open(&point).map(rustix::fs::syncfs));
        })
    };
    futures::future::join_all(points.into_iter().map(flush)).await;
}

/// An exit waits for I/O that hangs. The kernel signals only the end of an exit, not its beginning.
async fn report_slow_exit<T>(reporter: &ExitReporter, pid: u32) -> T {
    let stat = format!("/proc/{pid}/stat");
    loop {
        sleep(reporter.period()).await;
        if std::fs::read_to_string(&stat).is_ok_and(|stat| is_exiting(&stat)) {
            reporter.exiting().await;
        }
    }
}

/// Reads the ninth field of proc_pid_stat(5). The second field may contain any character.
fn is_exiting(stat: &str) -> bool {
    let flags = (stat.rsplit_once(") ")).and_then(|(_, fields)| fields.split(' ').nth(6));
    (flags.and_then(|flags| flags.parse::<u32>().ok())).is_some_and(|it| it & EXITING_FLAGS != 0)
}
