//! `chaos replay`: sends the SMB requests of a recording to a new cluster, and compares the answers
//! (docs/design/testing.md, Replaying a trace).
//!
//! `capture` reads the messages, `scene` makes the shares and files that they expect, `player`
//! sends them, `ids` translates what the recorded server has chosen, and `answer` says what counts.

mod answer;
mod capture;
mod ids;
mod player;
mod scene;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;

use crate::cluster::{Cluster, ClusterOptions};

/// The result of a replay.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The answers that agree, by command.
    pub same: BTreeMap<String, u64>,
    /// The answers that do not.
    pub differences: Vec<Difference>,
    /// What was not replayed, by reason.
    pub skipped: BTreeMap<&'static str, u64>,
}

/// An answer that is not the recorded one.
#[derive(Debug, Serialize)]
pub struct Difference {
    /// The packet of the recorded answer, as Wireshark numbers it.
    pub packet: u64,
    /// The request.
    pub request: String,
    /// The recorded answer.
    pub recorded: String,
    /// The cluster's answer.
    pub replayed: String,
}

impl Report {
    /// Tells whether answers were compared, and all agree.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.differences.is_empty() && !self.same.is_empty()
    }

    fn skip(&mut self, reason: &'static str) {
        *self.skipped.entry(reason).or_default() += 1;
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for it in &self.differences {
            writeln!(f, "packet {}: {}", it.packet, it.request)?;
            writeln!(
                f,
                "  recorded: {}\n  replayed: {}",
                it.recorded, it.replayed
            )?;
        }
        for (reason, count) in &self.skipped {
            writeln!(f, "skipped: {count} {reason}")?;
        }
        let same: u64 = self.same.values().sum();
        write!(f, "{same} answers agree, {} differ", self.differences.len())
    }
}

/// Replays a file on a new cluster. `share_options` are words of `holdfast share set`.
///
/// # Errors
/// The file has no SMB2 messages that can be read, or the cluster does not start.
pub async fn replay(
    file: &Path,
    options: &ClusterOptions,
    share_options: &[String],
) -> anyhow::Result<Report> {
    let mut report = Report::default();
    let events = capture::read(file, &mut report)
        .with_context(|| format!("cannot read {}", file.display()))?;
    anyhow::ensure!(
        !events.is_empty(),
        "{} has no unencrypted SMB2 messages: record with `holdfast trace`",
        file.display()
    );
    let cluster = Cluster::start(options).await?;
    let shares = scene::prepare(&cluster, &events, share_options).await?;
    let report = player::play(&cluster, &events, shares, report).await?;
    cluster.stop().await?;
    Ok(report)
}
