//! The result of a drill, as text and as JSON.

use std::time::Instant;

use holdfast_base::exit::{Failure, IO, UNAVAILABLE};
use serde::Serialize;
use smb_client::{Entry, Event};

use super::blocks::Region;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Passed,
    /// A block, the handle or the lock was lost.
    Lost,
    NoFailover,
    /// A step failed, and no loss was seen.
    #[default]
    Incomplete,
}

/// What a drill has seen. None means unknown.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    result: Verdict,
    share: String,
    file: String,
    from_node: u64,
    pub(super) to_node: Option<u64>,
    pause_ms: Option<u128>,
    pub(super) witness_registered: bool,
    pub(super) handle_survived: Option<bool>,
    pub(super) lock_survived: Option<bool>,
    blocks_acknowledged: u64,
    blocks_verified: u64,
    blocks_wrong: u64,
    first_wrong_offset: Option<u64>,
    timeline: Vec<Step>,
    pub(super) errors: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Step {
    at_ms: u128,
    message: String,
}

impl Report {
    pub(super) fn new(share: &str, file: &str, from_node: u64) -> Self {
        Self {
            share: share.to_owned(),
            file: file.to_owned(),
            from_node,
            ..Self::default()
        }
    }

    pub(super) fn set_timeline(&mut self, began: Instant, entries: &[Entry]) {
        let mut has_resumed = false;
        // Each request in flight reports its own first write.
        let shown = entries.iter().filter(|entry| {
            !matches!(entry.event, Event::FirstWrite { .. })
                || !std::mem::replace(&mut has_resumed, true)
        });
        let steps = shown.map(|entry| Step {
            at_ms: entry.at.duration_since(began).as_millis(),
            message: describe(&entry.event),
        });
        self.timeline = steps.collect();
    }

    /// Counts the blocks, and gives the verdict.
    pub(super) fn conclude(&mut self, regions: &[Region]) {
        for region in regions {
            self.blocks_acknowledged += region.acknowledged;
            self.blocks_verified += region.checked - region.wrong;
            self.blocks_wrong += region.wrong;
            self.first_wrong_offset = self.first_wrong_offset.or(region.first_wrong_offset);
            self.pause_ms = self
                .pause_ms
                .max(region.pause.map(|pause| pause.as_millis()));
        }
        let survived = [self.handle_survived, self.lock_survived];
        self.result = if self.blocks_wrong > 0 || survived.contains(&Some(false)) {
            Verdict::Lost
        } else if !self.errors.is_empty() || self.blocks_verified < self.blocks_acknowledged {
            Verdict::Incomplete
        } else if survived == [Some(true); 2] {
            Verdict::Passed
        } else {
            Verdict::NoFailover
        };
    }

    /// Fails unless the drill has passed.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let (code, message) = match self.result {
            Verdict::Passed => return Ok(()),
            Verdict::Lost => (
                IO,
                "the drill lost data, its handle or its lock: run `holdfast doctor`, and keep the logs with `holdfast support-bundle`",
            ),
            Verdict::NoFailover => (
                UNAVAILABLE,
                "no failover happened, so nothing was tested: fail the writer's node while the drill runs",
            ),
            Verdict::Incomplete => (
                UNAVAILABLE,
                "the drill could not be completed: fix the error in its report, and run it again",
            ),
        };
        Err(Failure::new(code, message))
    }

    /// The report for a terminal.
    pub(crate) fn lines(&self) -> Vec<String> {
        let step = |Step { at_ms, message }: &Step| {
            format!("{:>3}.{:03} s  {message}", at_ms / 1000, at_ms % 1000)
        };
        let mut lines: Vec<String> = self.timeline.iter().map(step).collect();
        lines.push(String::new());
        let mut add = |name: &str, value: &str| lines.push(format!("  {name:<8} {value}"));
        if let Some(pause) = self.pause_ms {
            add("pause", &format!("{pause} ms"));
        }
        if !self.witness_registered {
            add(
                "witness",
                "not registered, which can delay a failover: `holdfast doctor` tests its ports",
            );
        }
        add("handle", fate(self.handle_survived));
        add("lock", fate(self.lock_survived));
        let first = self
            .first_wrong_offset
            .map(|offset| format!(", the first at byte {offset}"));
        let blocks = format!(
            "{} acknowledged, {} verified, {} wrong{}",
            self.blocks_acknowledged,
            self.blocks_verified,
            self.blocks_wrong,
            first.unwrap_or_default()
        );
        add("blocks", &blocks);
        self.errors.iter().for_each(|error| add("error", error));
        let result = match self.result {
            Verdict::Passed => "PASSED",
            Verdict::Lost => "FAILED",
            Verdict::NoFailover => "NO FAILOVER",
            Verdict::Incomplete => "INCOMPLETE",
        };
        add("result", result);
        lines
    }
}

const fn fate(survived: Option<bool>) -> &'static str {
    match survived {
        Some(true) => "survived",
        Some(false) => "LOST",
        None => "not tested",
    }
}

fn describe(event: &Event) -> String {
    match event {
        Event::Kill { node } => format!("node {node} is killed with SIGKILL"),
        Event::Restart { node } => format!("node {node} is restarted"),
        Event::WitnessNotice { node, from } => {
            format!("the witness at node {from} reports that node {node} is down")
        }
        Event::WitnessRegistered { at } => format!("registered with the witness at node {at}"),
        Event::ConnectionLost { node } => format!("disconnected from node {node}"),
        Event::Session { node } => format!("connected to node {node}"),
        Event::Reclaimed { node } => format!("reclaimed the same handle at node {node}"),
        Event::FirstWrite { node } => format!("writing again at node {node}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_needs_the_handle_the_lock_and_every_block() {
        let (yes, no) = (Some(true), Some(false));
        for (handle_survived, lock_survived, checked, expected) in [
            (yes, yes, 2, Verdict::Passed),
            (yes, yes, 1, Verdict::Incomplete),
            (yes, no, 2, Verdict::Lost),
            (no, None, 0, Verdict::Lost),
            (None, None, 2, Verdict::NoFailover),
        ] {
            let mut report = Report {
                handle_survived,
                lock_survived,
                ..Report::default()
            };
            let mut region = Region::new(0);
            (region.acknowledged, region.checked) = (2, checked);
            report.conclude(&[region]);
            assert_eq!(report.result, expected);
        }
    }
}
