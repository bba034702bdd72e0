//! Sends file audit events to syslog from a queue of its own, so that a stuck syslog delays neither
//! the audit log nor a client. Events that do not fit into the queue are counted and reported.

use std::{
    collections::VecDeque,
    io,
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

/// Memory for the lines that wait for syslog.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The longest wait of one try, and the time between two tries.
const PAUSE: Duration = Duration::from_secs(1);
/// A loss is reported for so long.
pub(super) const LOSS_SHOWN: Duration = Duration::from_secs(3600);
/// RFC 5424: the facility "log audit", informational.
const PRIORITY: u8 = 13 * 8 + 6;

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<String>,
    bytes: usize,
    /// Lost events that no line in syslog reports yet.
    unreported: u64,
    last_loss: Option<Instant>,
    /// Why the last try failed.
    error: Option<String>,
    is_closed: bool,
}

impl Queue {
    fn lose(&mut self, events: usize) {
        self.unreported += events as u64;
        self.last_loss = Some(Instant::now());
        metrics::counter!("holdfast_file_audit_syslog_lost_total").increment(events as u64);
    }

    /// Gives up the waiting lines and the one that is being sent.
    fn discard(&mut self) {
        let events = std::mem::take(&mut self.lines).len() + 1;
        tracing::warn!(
            events,
            "file audit events did not reach syslog: `holdfast audit files` has them"
        );
        (self.bytes, self.error) = (0, None);
        self.lose(events);
    }
}

/// The way to the syslog of one node.
#[derive(Debug, Default)]
pub(super) struct Syslog {
    queue: Mutex<Queue>,
    has_work: Condvar,
}

impl Syslog {
    /// Queues lines without waiting.
    pub(super) fn add(&self, lines: Vec<String>) {
        let mut queue = self.queue.lock();
        for line in lines {
            if queue.bytes + line.len() > QUEUE_BYTES_MAX {
                queue.lose(1);
            } else {
                queue.bytes += line.len();
                queue.lines.push_back(line);
            }
        }
        self.has_work.notify_one();
    }

    /// Makes [`Self::forward`] return when the queue is empty, or at the next error.
    pub(super) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.has_work.notify_one();
    }

    /// The text for the health report.
    pub(super) fn problem(&self) -> Option<String> {
        let queue = self.queue.lock();
        let is_recent = queue.last_loss.is_some_and(|at| at.elapsed() < LOSS_SHOWN);
        let loss = || is_recent.then(|| "syslog missed events in the last hour".to_owned());
        let error = queue.error.as_ref();
        error
            .map(|error| format!("syslog accepts no events: {error}"))
            .or_else(loss)
    }

    /// Sends the queued lines until [`Self::close`]. Blocks. `path`: the socket of syslog, or None
    /// while forwarding is off; `gap`: the line that reports so many lost events.
    pub(super) fn forward(&self, path: impl Fn() -> Option<PathBuf>, gap: impl Fn(u64) -> String) {
        let mut socket = None;
        while let Some(line) = self.next() {
            if !self.send_at_last(&mut socket, &path, &line) {
                self.queue.lock().discard();
                continue;
            }
            let mut queue = self.queue.lock();
            if queue.lines.is_empty() && queue.unreported > 0 {
                let line = gap(std::mem::take(&mut queue.unreported));
                queue.bytes += line.len();
                queue.lines.push_back(line);
            }
        }
    }

    fn next(&self) -> Option<String> {
        let mut queue = self.queue.lock();
        let is_idle = |queue: &mut Queue| queue.lines.is_empty() && !queue.is_closed;
        self.has_work.wait_while(&mut queue, is_idle);
        let line = queue.lines.pop_front()?;
        queue.bytes -= line.len();
        Some(line)
    }

    /// Tries until syslog accepts the line. False: forwarding was turned off or closed before.
    fn send_at_last(
        &self,
        socket: &mut Option<UnixDatagram>,
        path: impl Fn() -> Option<PathBuf>,
        line: &str,
    ) -> bool {
        let message = format!("<{PRIORITY}>holdfast-audit: {line}");
        loop {
            let sent = match socket.take() {
                Some(known) => known.send(message.as_bytes()).map(|_| known),
                None => match path() {
                    Some(path) => connect_and_send(&path, &message),
                    None => return false,
                },
            };
            let mut queue = self.queue.lock();
            queue.error = None;
            match sent {
                Ok(working) => *socket = Some(working),
                Err(error) if error.raw_os_error() == Some(TOO_LONG) => queue.lose(1),
                Err(_) if queue.is_closed => return false,
                Err(error) => {
                    queue.error = Some(error.to_string());
                    let is_open = |queue: &mut Queue| !queue.is_closed;
                    self.has_work.wait_while_for(&mut queue, is_open, PAUSE);
                    continue;
                }
            }
            return true;
        }
    }
}

const TOO_LONG: i32 = rustix::io::Errno::MSGSIZE.raw_os_error();

fn connect_and_send(path: &Path, message: &str) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(PAUSE))?;
    socket.connect(path)?;
    socket.send(message.as_bytes())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_is_reported_in_health_and_in_syslog() {
        let (syslog, directory) = (Syslog::default(), tempfile::tempdir().unwrap());
        let path = directory.path().join("log");
        let daemon = UnixDatagram::bind(&path).unwrap();
        syslog.add(vec!["kept".to_owned(), "x".repeat(QUEUE_BYTES_MAX)]);
        assert!(syslog.problem().unwrap().contains("missed events"));
        syslog.close();
        syslog.forward(|| Some(path.clone()), |lost| format!("{lost} lost"));
        for expected in ["kept", "1 lost"] {
            let mut message = [0; 64];
            let length = daemon.recv(&mut message).unwrap();
            assert!(message[..length].ends_with(expected.as_bytes()));
        }
    }
}
