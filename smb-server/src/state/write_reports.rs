//! What this node has told the records about the writes of one open.
//!
//! Reports may be applied late or never, so each has a number, and the open counts as recorded as
//! synced until a later report of unsynced writes is confirmed. Proposes nothing itself.

use std::time::Duration;

/// An open is reported as synced when it has been so for this long. Most are closed sooner.
const QUIET_FIRST: Duration = Duration::from_millis(500);
/// The time doubles so often, each time that a write follows the report.
const DOUBLINGS_MAX: u8 = 6;

/// The numbers of the last reports about an open; 0 for none.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct WriteReports {
    synced: u64,
    unsynced: u64,
    unsynced_confirmed: u64,
    doublings: u8,
    /// Another `Open` stands for the handle now.
    is_replaced: bool,
}

impl WriteReports {
    /// Tells whether the records may say that all writes are synced, now or later.
    pub(crate) const fn may_say_synced(&self) -> bool {
        self.synced > self.unsynced_confirmed
    }

    /// Tells whether the last report was not that all writes are synced.
    pub(crate) const fn lacks_synced(&self) -> bool {
        self.synced <= self.unsynced && !self.is_replaced
    }

    /// How long the open must stay synced before that is reported.
    pub(crate) fn quiet_time(&self) -> Duration {
        QUIET_FIRST * (1 << self.doublings)
    }

    pub(crate) const fn send_synced(&mut self, number: u64) {
        self.synced = number;
    }

    pub(crate) const fn send_unsynced(&mut self, number: u64) {
        self.unsynced = number;
    }

    pub(crate) fn confirm_unsynced(&mut self, number: u64) {
        self.unsynced_confirmed = number;
        self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
    }

    /// The report with this number, that all writes are synced, may not have been applied.
    pub(crate) fn doubt(&mut self, number: u64) {
        self.unsynced = self.unsynced.max(number);
    }

    /// The state for the `Open` that replaces this one.
    pub(crate) const fn hand_over(&mut self) -> Self {
        let successor = *self;
        self.is_replaced = true;
        successor
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_synced_writes_stands_until_a_later_one_is_confirmed() {
        let mut reports = WriteReports::default();
        assert!(reports.lacks_synced() && !reports.may_say_synced());
        reports.send_synced(1);
        reports.send_unsynced(2);
        assert!(reports.lacks_synced() && reports.may_say_synced());
        reports.send_synced(3);
        reports.confirm_unsynced(2);
        assert!(!reports.lacks_synced() && reports.may_say_synced());
        for number in 4..20 {
            reports.send_unsynced(number);
            reports.confirm_unsynced(number);
        }
        assert!(!reports.may_say_synced());
        assert_eq!(reports.quiet_time(), Duration::from_secs(32));
        assert!(reports.hand_over().lacks_synced() && !reports.lacks_synced());
    }
}
