//! The audit log of file access: a bounded queue, and a thread that writes it as JSON lines to
//! `audit/files.log` and to syslog. No client waits for the disk unless the operator asks for that.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use admin_api::file_audit::FileAccess;
use futures::{FutureExt as _, future::BoxFuture};
use holdfast_base::clock::time_text;
use parking_lot::{Condvar, Mutex};
use smb_server::file_audit::{FileAuditLog, FileEvent};
use tokio::sync::oneshot;

use super::{
    files::RotatedFiles,
    syslog::{LOSS_SHOWN, Syslog},
};

/// Events that may wait for the disk.
const QUEUE_MAX: usize = 32_768;
const FILE_BYTES: u64 = 16 << 20;
/// Events of one write; with the longest paths they still fit into a file.
const WRITE_EVENTS_MAX: usize = 256;
/// Events gather for so long, unless a client waits for one.
const GATHER: Duration = Duration::from_millis(20);
/// The time between two syncs, and between two tries of a write that fails.
const PAUSE: Duration = Duration::from_secs(1);

/// What the operator has chosen.
pub struct Choices {
    /// The disk space of the log.
    pub bytes_max: u64,
    /// The socket of syslog; None: events do not go there.
    pub syslog: Option<PathBuf>,
}

/// The files of a node, with room for so many bytes.
pub(super) fn files(data_dir: &Path, bytes_max: u64) -> RotatedFiles {
    RotatedFiles::new(
        &data_dir.join(super::DIRECTORY),
        "files",
        FILE_BYTES,
        count_of(bytes_max),
    )
}

fn count_of(bytes_max: u64) -> usize {
    usize::try_from(bytes_max / FILE_BYTES)
        .unwrap_or(usize::MAX)
        .max(2)
}

#[derive(Debug, Default)]
struct Queue {
    events: Vec<FileEvent>,
    /// Told when the events that are queued now are on disk.
    waiters: Vec<oneshot::Sender<()>>,
    /// Events that were dropped and that no line tells of yet.
    dropped: u64,
    last_drop: Option<Instant>,
    /// Why the last write failed.
    error: Option<String>,
    is_closed: bool,
}

/// The log of one node.
#[derive(Debug, Default)]
pub struct FileAudit {
    queue: Mutex<Queue>,
    has_work: Condvar,
    syslog: Syslog,
}

impl FileAudit {
    /// Writes until [`Self::close`], and then what is left. Blocks.
    pub fn write(&self, data_dir: &Path, node: u64, choices: impl Fn() -> Choices + Sync) {
        let gap = |lost| serde_json::to_string(&gap_of(lost, node)).unwrap_or_default();
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("audit-syslog".to_owned());
            let forward = || self.syslog.forward(|| choices().syslog, gap);
            if let Err(error) = thread.spawn_scoped(scope, forward) {
                tracing::error!(%error, "file audit events cannot be sent to syslog: no thread starts");
            }
            self.write_files(data_dir, node, &choices);
            self.syslog.close();
        });
    }

    fn write_files(&self, data_dir: &Path, node: u64, choices: impl Fn() -> Choices) {
        let (mut files, mut synced) = (files(data_dir, 0), Instant::now());
        let mut is_synced = true;
        loop {
            if !is_synced && self.stays_empty_for(PAUSE) {
                // A disk that fails is reported with the next write.
                _ = files.sync();
            }
            let Some(Queue {
                events,
                waiters,
                dropped,
                ..
            }) = self.next_batch()
            else {
                return;
            };
            let choices = choices();
            files.keep(count_of(choices.bytes_max));
            let gap = (dropped > 0).then(|| gap_of(dropped, node));
            let all = events
                .into_iter()
                .map(|event| line_of(event, node))
                .chain(gap);
            let lines: Vec<String> = all
                .filter_map(|line| serde_json::to_string(&line).ok())
                .collect();
            let sync = !waiters.is_empty() || synced.elapsed() >= PAUSE;
            for part in lines.chunks(WRITE_EVENTS_MAX) {
                if !self.write_at_last(&mut files, &part.join("\n"), sync) {
                    return;
                }
            }
            is_synced = sync;
            if sync {
                synced = Instant::now();
            }
            waiters.into_iter().for_each(|waiter| _ = waiter.send(()));
            metrics::counter!("holdfast_file_audit_events_total").increment(lines.len() as u64);
            if choices.syslog.is_some() {
                self.syslog.add(lines);
            }
        }
    }

    fn stays_empty_for(&self, time: Duration) -> bool {
        let mut queue = self.queue.lock();
        let is_idle = |queue: &mut Queue| queue.events.is_empty() && !queue.is_closed;
        self.has_work.wait_while_for(&mut queue, is_idle, time);
        queue.events.is_empty()
    }

    /// None: the log is closed and written.
    fn next_batch(&self) -> Option<Queue> {
        let mut queue = self.queue.lock();
        self.has_work.wait_while(&mut queue, |queue| {
            queue.events.is_empty() && !queue.is_closed
        });
        let may_gather = |queue: &mut Queue| queue.waiters.is_empty() && !queue.is_closed;
        self.has_work.wait_while_for(&mut queue, may_gather, GATHER);
        (!queue.events.is_empty()).then(|| Queue {
            events: std::mem::take(&mut queue.events),
            waiters: std::mem::take(&mut queue.waiters),
            dropped: std::mem::take(&mut queue.dropped),
            ..Queue::default()
        })
    }

    /// Tries until the disk takes it. False: the log was closed before.
    fn write_at_last(&self, files: &mut RotatedFiles, lines: &str, sync: bool) -> bool {
        loop {
            let error = files
                .write(lines, sync)
                .err()
                .map(|error| error.to_string());
            let mut queue = self.queue.lock();
            if let (Some(error), None) = (&error, &queue.error) {
                tracing::error!(%error, "cannot write the file audit log: check the disk of the data directory");
            }
            queue.error = error;
            if queue.error.is_none() || queue.is_closed {
                return queue.error.is_none();
            }
            self.has_work
                .wait_while_for(&mut queue, |queue| !queue.is_closed, PAUSE);
        }
    }

    /// Has the writer finish.
    pub fn close(&self) {
        self.queue.lock().is_closed = true;
        self.has_work.notify_one();
    }

    /// Starts the writer's thread; the result is ready when it has finished.
    pub fn start(
        self: &Arc<Self>,
        data_dir: PathBuf,
        node: u64,
        choices: impl Fn() -> Choices + Send + Sync + 'static,
    ) -> oneshot::Receiver<()> {
        let (log, (running, finished)) = (Arc::clone(self), oneshot::channel());
        let thread = std::thread::Builder::new().name("file-audit".to_owned());
        let started = thread.spawn(move || {
            log.write(&data_dir, node, choices);
            _ = running.send(());
        });
        self.queue.lock().error = started
            .err()
            .map(|error| format!("its thread does not start: {error}"));
        finished
    }
}

impl FileAuditLog for FileAudit {
    fn is_accepting(&self) -> bool {
        let queue = self.queue.lock();
        queue.events.len() < QUEUE_MAX && queue.error.is_none()
    }

    fn problem(&self) -> Option<String> {
        let queue = self.queue.lock();
        let is_recent = queue.last_drop.is_some_and(|at| at.elapsed() < LOSS_SHOWN);
        queue
            .error
            .clone()
            .or_else(|| is_recent.then(|| "events were dropped in the last hour".to_owned()))
            .or_else(|| self.syslog.problem())
    }

    fn record(&self, event: FileEvent) {
        let mut queue = self.queue.lock();
        if queue.events.len() >= QUEUE_MAX {
            (queue.dropped, queue.last_drop) = (queue.dropped + 1, Some(Instant::now()));
            metrics::counter!("holdfast_file_audit_dropped_total").increment(1);
            return;
        }
        queue.events.push(event);
        if queue.events.len() == 1 {
            self.has_work.notify_one();
        }
    }

    fn record_durably(&self, event: FileEvent) -> BoxFuture<'static, ()> {
        let (waiter, written) = oneshot::channel();
        let mut queue = self.queue.lock();
        queue.events.push(event);
        queue.waiters.push(waiter);
        self.has_work.notify_one();
        written.map(drop).boxed()
    }
}

fn line_of(event: FileEvent, node: u64) -> FileAccess {
    let (seconds, nanos) = event.time.to_unix();
    let since_1970 = Duration::new(seconds.try_into().unwrap_or_default(), nanos);
    let status = event.status;
    FileAccess {
        time: time_text(SystemTime::UNIX_EPOCH + since_1970),
        node,
        user: event.user.name.clone(),
        sid: event.user.sid.to_string(),
        client: std::net::SocketAddr::new(event.client.ip().to_canonical(), event.client.port())
            .to_string(),
        share: event.share,
        operation: event.operation.word().to_owned(),
        path: event.path,
        new_path: event.new_path,
        access: event.access.map(|mask| format!("{:#010x}", mask.0)),
        result: (if status.is_error() {
            status.name().unwrap_or("ACCESS_DENIED")
        } else {
            "ok"
        })
        .to_owned(),
        dropped: None,
    }
}

/// The line that reports lost events.
fn gap_of(dropped: u64, node: u64) -> FileAccess {
    FileAccess {
        time: time_text(SystemTime::now()),
        node,
        operation: "dropped".to_owned(),
        dropped: Some(dropped),
        ..FileAccess::default()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use admin_api::file_audit::FileSearch;
    use smb_server::{file_audit::Operation, state::User};
    use smb_types::{FileTime, NtStatus, Sid};

    use super::{super::file_search::Search, *};

    fn event(path: &str) -> FileEvent {
        let user = User {
            sid: Sid::unix_user(7),
            name: r"LAB\Ann".to_owned(),
            is_anonymous: false,
            generation: 0,
            domain: None,
        };
        FileEvent {
            // 2001-09-09T01:46:40Z
            time: FileTime::from_unix(1_000_000_000, 0),
            user: Arc::new(user),
            client: "[::ffff:192.0.2.7]:445".parse().unwrap(),
            share: "Files".to_owned(),
            path: path.to_owned(),
            operation: Operation::Delete,
            new_path: None,
            access: None,
            status: NtStatus::SUCCESS,
        }
    }

    fn written(log: &FileAudit, directory: &Path, syslog: Option<PathBuf>) {
        log.close();
        log.write(directory, 3, || Choices {
            bytes_max: 0,
            syslog: syslog.clone(),
        });
    }

    fn found(directory: &Path, search: serde_json::Value) -> Vec<FileAccess> {
        let search: FileSearch = serde_json::from_value(search).unwrap();
        Search::of(search)
            .unwrap()
            .page(directory, 0, usize::MAX)
            .events
    }

    #[test]
    fn a_name_stays_text_in_the_file_and_in_syslog() {
        let (log, directory) = (FileAudit::default(), tempfile::tempdir().unwrap());
        let (name, socket) = (
            "Plans\\ä\"}\n{\"user\":\"root",
            directory.path().join("log"),
        );
        let syslog = UnixDatagram::bind(&socket).unwrap();
        log.record(event(name));
        written(&log, directory.path(), Some(socket));
        let search = serde_json::json!({"user": "ann", "share": "FILES", "path": "plans/Ä", "client": "192.0.2.7", "since": "2001-09-09 01:46", "until": "2001-09-09"});
        let [only] = &found(directory.path(), search)[..] else {
            panic!("one event")
        };
        assert_eq!(
            (&*only.path, &*only.time, &*only.result),
            (name, "2001-09-09T01:46:40.000Z", "ok")
        );
        for other in [
            r#"{"user": "root"}"#,
            r#"{"denied": true}"#,
            r#"{"since": "2001-09-10"}"#,
            r#"{"operation": "read"}"#,
        ] {
            assert_eq!(
                found(directory.path(), serde_json::from_str(other).unwrap()),
                []
            );
        }
        let mut message = [0; 1024];
        let length = syslog.recv(&mut message).unwrap();
        let line = message[..length]
            .strip_prefix(b"<110>holdfast-audit: ")
            .unwrap();
        assert_eq!(&serde_json::from_slice::<FileAccess>(line).unwrap(), only);
    }

    #[tokio::test]
    async fn a_stuck_syslog_delays_no_client_and_gets_every_event_later() {
        let (log, directory) = (Arc::new(FileAudit::default()), tempfile::tempdir().unwrap());
        let socket = directory.path().join("log");
        let (syslog, filler) = (
            UnixDatagram::bind(&socket).unwrap(),
            UnixDatagram::unbound().unwrap(),
        );
        filler.set_nonblocking(true).unwrap();
        let mut fillers = vec![filler];
        // Each socket has a send buffer of its own; syslog is stuck when a new one cannot send.
        while fillers.last().unwrap().send_to(b"other", &socket).is_ok() {
            while fillers.last().unwrap().send_to(b"other", &socket).is_ok() {}
            fillers.push(UnixDatagram::unbound().unwrap());
            fillers.last().unwrap().set_nonblocking(true).unwrap();
        }
        let finished = log.start(directory.path().to_owned(), 3, move || Choices {
            bytes_max: 0,
            syslog: Some(socket.clone()),
        });
        let names = ["a", "b", "c"];
        for name in names {
            log.record_durably(event(name)).await;
        }
        assert!(log.is_accepting());
        syslog
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        let received = std::iter::repeat_with(|| {
            let mut message = [0; 1024];
            let length = syslog.recv(&mut message).unwrap();
            let line = message[..length].strip_prefix(b"<110>holdfast-audit: ")?;
            Some(serde_json::from_slice::<FileAccess>(line).unwrap().path)
        });
        assert_eq!(received.flatten().take(3).collect::<Vec<_>>(), names);
        log.close();
        finished.await.unwrap();
    }

    #[test]
    fn a_full_queue_drops_and_counts_and_every_search_shows_the_gap() {
        let (log, directory) = (FileAudit::default(), tempfile::tempdir().unwrap());
        (0..QUEUE_MAX + 5).for_each(|_| log.record(event("a")));
        assert!(!log.is_accepting() && log.problem().is_some());
        written(&log, directory.path(), None);
        let gaps = found(directory.path(), serde_json::json!({"user": "bob"}));
        assert_eq!(
            gaps.iter().map(|gap| gap.dropped).collect::<Vec<_>>(),
            [Some(5)]
        );
        assert!(log.is_accepting());
    }

    #[test]
    fn a_log_that_cannot_be_written_accepts_nothing() {
        let (log, file) = (
            FileAudit::default(),
            tempfile::NamedTempFile::new().unwrap(),
        );
        log.record(event("a"));
        written(&log, file.path(), None);
        assert!(!log.is_accepting());
        assert!(log.problem().unwrap().contains("Not a directory"));
    }
}
