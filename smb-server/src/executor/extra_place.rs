//! When there is one place more than there are processors. Its thread waits for events, and serves
//! only connections that have used less than their share.
//!
//! It costs the busy connections up to a fifth of their rate. So it is open only while a connection
//! with little work would wait for long tasks of others, or while one task runs for more than a
//! look of the watch.

use std::time::Duration;

/// Other connections should not wait for a task that takes longer than this.
pub(super) const VERY_LONG: Duration = Duration::from_micros(250);
/// Looks of the watch for which a long task, and a connection with little work, are remembered.
const LOOKS: u8 = 20;

/// After a task, while the place is open. A thread that the kernel did not let run when it woke
/// would wait for the next tick. Yielding costs the rest of the time slice, which is short then.
pub(super) fn give_way(took: Duration) {
    if took >= VERY_LONG {
        std::thread::yield_now();
    }
}

/// The looks that are left for each reason.
#[derive(Default)]
pub(super) struct ExtraPlace {
    long_task: u8,
    light_connection: u8,
    running_task: u8,
}

impl ExtraPlace {
    pub(super) const fn is_open(&self) -> bool {
        (self.long_task > 0 && self.light_connection > 0) || self.running_task > 0
    }

    pub(super) fn note_task(&mut self, took: Duration) {
        if took >= VERY_LONG {
            self.long_task = LOOKS;
        }
    }

    pub(super) const fn note_light_connection(&mut self) {
        self.light_connection = LOOKS;
    }

    /// A task has run since the last look. Until it ends, no other connection may be heard.
    pub(super) const fn note_running_task(&mut self) {
        self.running_task = 2;
    }

    pub(super) fn count_look(&mut self) {
        for looks in [
            &mut self.long_task,
            &mut self.light_connection,
            &mut self.running_task,
        ] {
            *looks = looks.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_open_while_long_tasks_meet_a_light_connection() {
        let mut extra = ExtraPlace::default();
        extra.note_light_connection();
        extra.note_task(VERY_LONG / 2);
        assert!(!extra.is_open());
        for _ in 0..LOOKS {
            extra.note_task(VERY_LONG);
            assert!(extra.is_open());
            extra.count_look();
        }
        assert!(!extra.is_open());
    }
}
