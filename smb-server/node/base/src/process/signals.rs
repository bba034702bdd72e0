//! What a node does when its process gets a signal.
//!
//! SIGTERM and SIGINT end it, a second one at once; SIGHUP reloads what can change while it runs;
//! those that would end a process which has not heard of them are logged and ignored.

use std::{path::PathBuf, sync::Arc};

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use crate::{
    config::Config,
    data::server_certificates::ServerCertificates,
    exit::{Failure, UNAVAILABLE},
    process::logging,
};

/// Exit code of a process that a second signal ends: as the shell shows one that SIGTERM has
/// killed.
const KILLED: i32 = 128 + 15;
/// Ignored, by name and number on Linux. SIGXFSZ comes of a write beyond the limit of file sizes,
/// which then fails as any other write does.
const IGNORED: [(&str, i32); 5] = [
    ("SIGUSR1", 10),
    ("SIGUSR2", 12),
    ("SIGALRM", 14),
    ("SIGXFSZ", 25),
    ("SIGPWR", 30),
];

/// The signals of this process, from the moment this is made.
#[derive(Debug)]
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
    ignored: Vec<(&'static str, Signal)>,
}

impl Signals {
    /// Takes the signals over.
    ///
    /// # Errors
    /// The system refuses.
    pub fn take() -> Result<Self, Failure> {
        let take = |kind| {
            signal(kind).map_err(|e| {
                Failure::new(UNAVAILABLE, format!("cannot install signal handlers: {e}"))
            })
        };
        let ignored = IGNORED
            .iter()
            .map(|(name, number)| Ok::<_, Failure>((*name, take(SignalKind::from_raw(*number))?)));
        Ok(Self {
            terminate: take(SignalKind::terminate())?,
            interrupt: take(SignalKind::interrupt())?,
            hang_up: take(SignalKind::hangup())?,
            ignored: ignored.collect::<Result<_, Failure>>()?,
        })
    }

    /// Returns at a signal that ends the node: for the time before [`Self::follow`].
    pub async fn ending(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    /// Answers the signals of a node: the first that ends it cancels `ending`, the second ends the
    /// process at once. The sender of the first cannot know that the node is ending for another
    /// reason already.
    pub async fn follow(self, running: Running, ending: CancellationToken) {
        let Self {
            mut terminate,
            mut interrupt,
            mut hang_up,
            ignored,
        } = self;
        let mut ignoring = JoinSet::new();
        for (name, mut signal) in ignored {
            ignoring.spawn(async move {
                while signal.recv().await.is_some() {
                    tracing::info!("{name} is not used by a node and is ignored");
                }
            });
        }
        let mut told = false;
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hang_up.recv() => {
                    running.reload().await;
                    continue;
                }
            }
            if told {
                logging::last_line("holdfast: another signal stops the node immediately");
                std::process::exit(KILLED);
            }
            told = true;
            ending.cancel();
        }
    }
}

/// What can be reloaded.
#[derive(Debug)]
pub struct Running {
    /// The configuration file.
    pub file: PathBuf,
    /// What it said when the node started.
    pub config: Arc<Config>,
    /// Certificates of the admin API.
    pub shown: Arc<ServerCertificates>,
}

impl Running {
    async fn reload(&self) {
        self.shown.reload_if_changed().await;
        let file = self.file.clone();
        let read = tokio::task::spawn_blocking(move || Config::read(&file)).await;
        let Ok(read) = read else { return };
        let done = read.and_then(|now| Ok((logging::reload(now.log.as_deref())?, now)));
        match done {
            Ok((_, now)) => {
                let log = now
                    .log
                    .clone()
                    .unwrap_or_else(|| logging::FILTER.to_owned());
                let restart_needed = Config { log: None, ..now }
                    != Config {
                        log: None,
                        ..Config::clone(&self.config)
                    };
                tracing::info!(
                    log,
                    restart_needed,
                    "SIGHUP: log filter and admin API certificate reloaded"
                );
            }
            Err(failure) => {
                tracing::warn!(%failure, "SIGHUP: the configuration is not reloaded, the old one stays in force")
            }
        }
    }
}
