//! The log of a node: lines on standard error, written by a thread of their own.
//!
//! A full disk, a reader that is gone, or a pipe that is read by no one costs log lines and nothing
//! else: neither a panic nor a request that waits. Lost lines are counted, and told as soon as one
//! can be written again.

mod style;

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    time::{Duration, Instant},
};

use tracing::{Level, Metadata};
use tracing_subscriber::{
    EnvFilter, Layer as _, Registry, fmt::MakeWriter, layer::SubscriberExt as _, reload,
    util::SubscriberInitExt as _,
};

use self::style::Style;
use crate::exit::{CONFIG, Failure};

/// What is logged unless the operator says otherwise.
pub const FILTER: &str = "info,openraft=error";
/// The environment variable that says so for one process.
pub const VARIABLE: &str = "HOLDFAST_LOG";
/// The environment variable that chooses between text and JSON.
pub const FORMAT: &str = "HOLDFAST_LOG_FORMAT";
/// Lines that wait for the thread; further ones are lost.
const LINES_WAITING_MAX: usize = 4096;
/// Longest wait for the last lines when the process ends.
const FLUSH_MAX: Duration = Duration::from_secs(1);
/// Pause between two tries to have the last lines written.
const FLUSH_PAUSE: Duration = Duration::from_millis(10);

/// How much of the log stays in memory, for support bundles.
pub const RECENT_BYTES_MAX: usize = 256 << 10;

static RECENT: parking_lot::Mutex<VecDeque<u8>> = parking_lot::Mutex::new(VecDeque::new());

/// The log of this process.
static LOG: OnceLock<Log> = OnceLock::new();

#[derive(Debug)]
struct Log {
    lines: Lines,
    filter: reload::Handle<EnvFilter, Registry>,
}

enum Message {
    Line(Vec<u8>),
    /// Answered when all lines before it have been written.
    Flush(SyncSender<()>),
}

/// Takes lines without waiting.
#[derive(Debug, Clone)]
struct Lines {
    sender: SyncSender<Message>,
    lost: Arc<AtomicU64>,
    style: Style,
    /// Of the entry that is written through this copy.
    level: Level,
}

impl Lines {
    /// Starts the thread that writes to `out`.
    fn start(out: impl Write + Send + 'static, style: Style) -> io::Result<Self> {
        let (sender, messages) = sync_channel(LINES_WAITING_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&lost);
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write_all(&messages, &counted, out, style))?;
        Ok(Self {
            sender,
            lost,
            style,
            level: Level::ERROR,
        })
    }

    /// Waits until what was logged so far is written, but not for long.
    fn wait(&self) {
        let until = Instant::now() + FLUSH_MAX;
        let (done, is_done) = sync_channel(1);
        let mut message = Message::Flush(done);
        while let Err(TrySendError::Full(again)) = self.sender.try_send(message) {
            if Instant::now() >= until {
                return;
            }
            message = again;
            std::thread::sleep(FLUSH_PAUSE);
        }
        // Too late, or the thread is gone: there is no one left to tell.
        let _ = is_done.recv_timeout(until.saturating_duration_since(Instant::now()));
    }
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let ranked = self.style.ranked(self.level, line);
        if self.sender.try_send(Message::Line(ranked)).is_err() {
            count_lost(&self.lost);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }

    fn make_writer_for(&'a self, entry: &Metadata<'_>) -> Self {
        Self {
            level: *entry.level(),
            ..self.clone()
        }
    }
}

fn count_lost(lost: &AtomicU64) {
    lost.fetch_add(1, Ordering::Relaxed);
    metrics::counter!("holdfast_log_lines_lost_total").increment(1);
}

fn remember(line: &[u8]) {
    let mut recent = RECENT.lock();
    let excess = (recent.len() + line.len())
        .saturating_sub(RECENT_BYTES_MAX)
        .min(recent.len());
    recent.drain(..excess);
    recent.extend(line);
}

/// The last log messages of this process.
pub fn recent() -> String {
    String::from_utf8_lossy(RECENT.lock().make_contiguous()).into_owned()
}

fn write_all(messages: &Receiver<Message>, lost: &AtomicU64, mut out: impl Write, style: Style) {
    let mut because = None;
    for message in messages {
        let line = match message {
            Message::Line(line) => line,
            Message::Flush(done) => {
                // Who asked may have gone on.
                let _ = done.send(());
                continue;
            }
        };
        remember(&line);
        let missing = lost.load(Ordering::Relaxed);
        if missing > 0 {
            let because = because
                .as_ref()
                .map_or_else(|| "it was read too slowly".to_owned(), io::Error::to_string);
            let gap = format!(
                "WARN holdfast_base::process::logging: the log could not be written: lines_lost={missing} because={because:?}"
            );
            let gap = style.ranked(Level::WARN, style.entry(Level::WARN, &gap).as_bytes());
            if out.write_all(&gap).is_ok() {
                lost.fetch_sub(missing, Ordering::Relaxed);
            }
        }
        match out.write_all(&line) {
            Ok(()) => because = None,
            Err(error) => {
                count_lost(lost);
                because = Some(error);
            }
        }
    }
}

/// Begins to log to standard error. `configured` is the filter of the configuration file; the
/// environment counts more.
///
/// # Errors
/// The filter makes no sense; the system gives no thread.
pub fn start(configured: Option<&str>) -> Result<(), Failure> {
    let (filter, handle) = reload::Layer::new(filter(configured)?);
    let style = Style::of_process()?;
    let lines = Lines::start(io::stderr(), style)
        .map_err(|e| Failure::new(CONFIG, format!("cannot start the logging thread: {e}")))?;
    let format = tracing_subscriber::fmt::layer()
        .with_writer(lines.clone())
        .with_ansi(false)
        .log_internal_errors(false);
    let format = if style.is_json {
        format.json().flatten_event(true).boxed()
    } else {
        format.boxed()
    };
    // Begun before: the first one stays.
    if tracing_subscriber::registry()
        .with(filter)
        .with(format)
        .try_init()
        .is_ok()
    {
        let _ = LOG.set(Log {
            lines,
            filter: handle,
        });
    }
    if let Err(failure) = check(configured) {
        tracing::warn!("{failure}; the default is used");
    }
    Ok(())
}

/// Takes the filter of a configuration file that has changed; true when it is in force.
///
/// # Errors
/// The filter makes no sense; the old one stays.
pub fn reload(configured: Option<&str>) -> Result<bool, Failure> {
    check(configured)?;
    let Some(log) = LOG.get() else {
        return Ok(false);
    };
    Ok(log.filter.reload(filter(configured)?).is_ok())
}

/// Writes a line as it is, and waits for it and those before it, but not for long: the process
/// ends.
pub fn last_line(line: &str) {
    match LOG.get() {
        Some(log) => {
            // Taken without a wait, whatever becomes of it.
            let entry = log.lines.style.entry(Level::ERROR, line);
            let _ = log.lines.clone().write_all(entry.as_bytes());
            log.lines.wait();
        }
        None => {
            let _ = writeln!(io::stderr(), "{line}");
        }
    }
}

/// Waits for the last lines, but not for long: the process ends.
pub fn flush() {
    if let Some(log) = LOG.get() {
        log.lines.wait();
    }
}

/// A word of a filter that is neither a level nor a part of the program. It would count as the only
/// module that is logged.
fn misspelled(text: &str) -> Option<&str> {
    const PARTS: [&str; 10] = [
        "holdfast",
        "smb_",
        "persistence",
        "raftstore",
        "openraft",
        "witness",
        "dcerpc_rs",
        "netlogon",
        "kerberos",
        "dashboard",
    ];
    let is_known = |word: &str| {
        word.contains(['=', '[', ':'])
            || word.parse::<tracing::level_filters::LevelFilter>().is_ok()
            || PARTS.iter().any(|part| word.starts_with(part))
    };
    text.split(',').map(str::trim).find(|word| !is_known(word))
}

/// Checks the filter of a configuration file.
///
/// # Errors
/// It makes no sense.
pub fn check(configured: Option<&str>) -> Result<(), Failure> {
    let text = configured.unwrap_or(FILTER);
    let because = match (misspelled(text), EnvFilter::try_new(text)) {
        (Some(word), _) => format!("{word:?} is not a log level"),
        (None, Err(error)) => error.to_string(),
        (None, Ok(_)) => return Ok(()),
    };
    let levels = "write error, warn, info or debug, or a filter like \"info,smb_server=debug\"";
    Err(Failure::new(
        CONFIG,
        format!("log = {text:?}: {because}; {levels}"),
    ))
}

fn filter(configured: Option<&str>) -> Result<EnvFilter, Failure> {
    let own = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty());
    let text = own.as_deref().or(configured).unwrap_or(FILTER);
    // A node has always started with such a filter, so it still does.
    let text = if misspelled(text).is_some() {
        FILTER
    } else {
        text
    };
    let wrong = |e| {
        Failure::new(
            CONFIG,
            format!(
                "{text:?} is not a valid log filter ({e}); use for example \"info\" or \"{FILTER}\""
            ),
        )
    };
    EnvFilter::try_new(text).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use parking_lot::{Condvar, Mutex};

    use super::*;

    /// A disk that is full until there is room, and a reader that does not read until it does.
    #[derive(Clone, Default)]
    struct Out(Arc<(Mutex<State>, Condvar)>);

    #[derive(Default)]
    struct State {
        text: String,
        is_full: bool,
        is_stuck: bool,
    }

    impl Write for Out {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut state = self.0.0.lock();
            while state.is_stuck {
                self.0.1.wait(&mut state);
            }
            if state.is_full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.text += &String::from_utf8_lossy(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_and_told() {
        let out = Out::default();
        let mut lines = Lines::start(out.clone(), Style::default()).unwrap();
        out.0.0.lock().is_full = true;
        lines.write_all(b"one\n").unwrap();
        lines.write_all(b"two\n").unwrap();
        lines.wait();
        out.0.0.lock().is_full = false;
        lines.write_all(b"three\n").unwrap();
        lines.wait();
        let text = out.0.0.lock().text.clone();
        assert!(
            text.contains("lines_lost=2") && text.ends_with("three\n"),
            "{text}"
        );
    }

    #[test]
    fn a_reader_that_does_not_read_holds_up_no_one() {
        let out = Out::default();
        out.0.0.lock().is_stuck = true;
        let mut lines = Lines::start(out.clone(), Style::default()).unwrap();
        for _ in 0..2 * LINES_WAITING_MAX {
            lines.write_all(b"line\n").unwrap();
        }
        assert!(lines.lost.load(Ordering::Relaxed) >= LINES_WAITING_MAX as u64 - 1);
        lines.wait();
        out.0.0.lock().is_stuck = false;
        out.0.1.notify_all();
        lines.wait();
        assert!(out.0.0.lock().text.contains("it was read too slowly"));
    }
}
