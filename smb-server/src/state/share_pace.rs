//! Whether requests of a share usually sleep in its file system: a cluster's asks other machines, a
//! slow disk is waited for, and a thread that sleeps there is better replaced before than after.
//!
//! The kernel counts how often a thread has waited. Looking costs a system call, so few polls are
//! looked at.

use std::{
    ffi::c_long,
    sync::atomic::{AtomicU32, Ordering},
};

use nix::sys::resource::{UsageWho, getrusage};

use crate::executor;

/// One of so many polls is looked at.
const EVERY: u32 = 16;
/// Of the last 32 that were looked at, so many must have slept.
const MANY: u32 = 8;

/// What was seen lately.
#[derive(Debug, Default)]
pub(super) struct SharePace {
    polls: AtomicU32,
    /// A bit for each poll that was looked at, the last one lowest.
    slept: AtomicU32,
}

impl SharePace {
    /// Polls work of the share; on the threads that serve connections, in the place of this one if
    /// it will probably sleep.
    pub(super) fn observe<R>(&self, poll: impl FnOnce() -> R) -> R {
        if !executor::is_here() {
            return poll();
        }
        if self.sleeps() {
            executor::step_aside();
        }
        let polled = self.sample(poll);
        executor::step_back();
        polled
    }

    fn sample<R>(&self, poll: impl FnOnce() -> R) -> R {
        // After a poll that has slept, the next ones tell soon whether that is usual.
        let is_doubtful = self.slept.load(Ordering::Relaxed) & 0b11 != 0 && !self.sleeps();
        if !(self.polls.fetch_add(1, Ordering::Relaxed)).is_multiple_of(EVERY) && !is_doubtful {
            return poll();
        }
        let (steps, before) = (executor::steps_aside(), waits());
        let polled = poll();
        // What gives way by itself needs no help. What the watchdog has replaced needs it most.
        if executor::steps_aside() == steps {
            self.note(waits() != before);
        }
        polled
    }

    fn sleeps(&self) -> bool {
        self.slept.load(Ordering::Relaxed).count_ones() >= MANY
    }

    fn note(&self, slept: bool) {
        let shift = |seen: u32| Some(seen << 1 | u32::from(slept));
        let _ = (self.slept).try_update(Ordering::Relaxed, Ordering::Relaxed, shift);
    }
}

/// How often this thread has waited for anything but a processor.
fn waits() -> c_long {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.voluntary_context_switches())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_sleeps_when_a_quarter_of_its_requests_do() {
        let pace = SharePace::default();
        (0..7).for_each(|_| pace.note(true));
        assert!(!pace.sleeps());
        pace.note(true);
        assert!(pace.sleeps());
        (0..25).for_each(|_| pace.note(false));
        assert!(!pace.sleeps(), "it has become quick");
        (0..32).for_each(|number| pace.note(number % 4 == 0));
        assert!(pace.sleeps());
    }

    #[test]
    fn a_thread_that_waited_has_one_more() {
        let before = waits();
        let (_tell, hear) = std::sync::mpsc::channel::<()>();
        let waited = hear.recv_timeout(std::time::Duration::from_millis(1));
        assert!(waited.is_err());
        assert!(waits() > before);
    }
}
