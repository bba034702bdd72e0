//! Keeps a node that has failed as owner from taking the storage again at once.

use std::time::{Duration, Instant};

use device_owner::{Grant, Step};

/// The pause doubles from the first to the longest one.
const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_mins(1);
/// A failure after this time counts as the first.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(5);
const NO_FAILED_STEP: &str = "its device or file system has failed, or has not answered";

#[derive(Default)]
pub(super) struct Backoff {
    /// The last grant that was given up, when, and the pause after it.
    last: Option<(Grant, Instant, Duration)>,
    /// Why the last step has failed.
    failure: Option<String>,
    reason: String,
}

impl Backoff {
    /// A step has ended. What has failed before a mount is no reason to give that mount up.
    pub(super) fn note(&mut self, step: Option<Step>, failure: Option<&str>) {
        let earlier = self.failure.take().filter(|_| step != Some(Step::Mount));
        self.failure = failure.map(str::to_owned).or(earlier);
    }

    /// The node gives a grant back. `is_asked`: not because of a failure.
    pub(super) fn release(&mut self, storage: &str, grant: Grant, is_asked: bool) {
        if is_asked || self.last.is_some_and(|(last, ..)| last == grant) {
            return;
        }
        let recent = self
            .last
            .filter(|(_, at, _)| at.elapsed() < FORGOTTEN_AFTER);
        let pause = recent.map_or(FIRST, |(.., pause)| (2 * pause).min(LONGEST));
        self.last = Some((grant, Instant::now(), pause));
        self.reason = self.failure.take().unwrap_or(NO_FAILED_STEP.to_owned());
        tracing::error!(
            storage,
            reason = self.reason,
            "this node gives a failover storage up"
        );
    }

    /// Why the node is no standby yet.
    pub(super) fn reason(&self) -> Option<&str> {
        let (_, at, pause) = self.last?;
        (at.elapsed() < pause).then_some(&self.reason)
    }
}
