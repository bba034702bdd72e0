//! Decides how long a shared sync waits for more writes.
//!
//! A client with a fixed queue depth replaces each write that completes. If the next sync began at
//! once, it would miss these writes, and each write would take the time of two syncs.

use std::time::{Duration, Instant};

/// After a faster sync, waiting costs more than it saves.
const SLOW_SYNC: Duration = Duration::from_millis(2);
const WAIT_MAX: Duration = Duration::from_millis(20);
/// The syncs that do not wait after two in a row have waited in vain. One late write is common.
const SKIPPED: u8 = 15;

#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    /// The writes that were in progress when the last sync ended.
    expected: usize,
    wait: Duration,
    until: Option<Instant>,
    skips: u8,
    /// The last wait has ended without the expected writes.
    was_in_vain: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Sync,
    /// Ask again after this time, and at each write.
    StartTimer(Duration),
    Wait,
}

impl GroupCommit {
    pub(super) fn sync_ended(&mut self, took: Duration, writes_in_progress: usize) {
        let waits = self.skips == 0 && took >= SLOW_SYNC;
        *self = Self {
            expected: if waits { writes_in_progress } else { 0 },
            wait: (took / 2).min(WAIT_MAX),
            until: None,
            skips: self.skips.saturating_sub(1),
            was_in_vain: self.was_in_vain,
        };
    }

    /// `written`: so many writes are ready for a sync, and no other one is announced.
    pub(super) fn next(&mut self, written: usize, now: Instant) -> Next {
        match self.until {
            _ if written >= self.expected => {
                self.was_in_vain &= self.expected == 0;
                Next::Sync
            }
            None => {
                self.until = Some(now + self.wait);
                Next::StartTimer(self.wait)
            }
            Some(until) if now < until => Next::Wait,
            Some(_) => {
                if std::mem::replace(&mut self.was_in_vain, true) {
                    self.skips = SKIPPED;
                }
                Next::Sync
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(10);

    #[test]
    fn a_sync_waits_for_the_replacements_of_the_last_writes() {
        let (mut group, now) = (GroupCommit::default(), Instant::now());
        assert_eq!(group.next(1, now), Next::Sync);
        group.sync_ended(SYNC, 32);
        let answers = [16, 31, 32].map(|written| group.next(written, now));
        assert_eq!(
            answers,
            [Next::StartTimer(SYNC / 2), Next::Wait, Next::Sync]
        );
    }

    #[test]
    fn one_writer_and_a_fast_storage_never_wait() {
        for (took, writes) in [(SYNC, 1), (SYNC / 10, 32)] {
            let mut group = GroupCommit::default();
            group.sync_ended(took, writes);
            assert_eq!(group.next(1, Instant::now()), Next::Sync);
        }
    }

    #[test]
    fn a_client_that_sends_no_replacements_waits_seldom_and_briefly() {
        let (mut group, now) = (GroupCommit::default(), Instant::now());
        let mut waited = Duration::ZERO;
        for _ in 0..32 {
            group.sync_ended(Duration::from_secs(60), 8);
            if let Next::StartTimer(wait) = group.next(4, now) {
                waited += wait;
                assert_eq!(group.next(4, now + wait), Next::Sync);
            }
        }
        assert_eq!(waited, 3 * WAIT_MAX);
    }

    #[test]
    fn single_late_writes_do_not_stop_the_waiting() {
        let (mut group, now) = (GroupCommit::default(), Instant::now());
        for written in [31, 32, 31, 32] {
            group.sync_ended(SYNC, 32);
            assert_eq!(group.next(1, now), Next::StartTimer(SYNC / 2));
            assert_eq!(group.next(written, now + SYNC), Next::Sync);
        }
    }
}
