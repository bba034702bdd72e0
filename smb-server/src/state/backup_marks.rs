//! Which files are known to be marked for the next backup (ARCHIVE), so that a WRITE need not look.
//!
//! An open remembers that its file has the mark. That holds until a client of this node takes a
//! mark away, from whichever file: then each open looks once more. Marks that are taken away
//! through another node are found missing after [`LOOK_AFTER`].

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// So long an open relies on what it has seen.
const LOOK_AFTER: Duration = Duration::from_millis(100);

/// How often marks were taken away at this node.
#[derive(Debug, Default)]
pub struct BackupMarks {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// What an open has seen of its file's mark.
#[derive(Debug, Clone, Copy)]
pub struct SeenMark {
    begun: u64,
    at: Instant,
}

/// A mark is being taken away, until this is dropped.
#[derive(Debug)]
#[must_use = "the mark counts as taken away when this is dropped"]
pub struct Unmarking<'a>(&'a BackupMarks);

impl Drop for Unmarking<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::SeqCst);
    }
}

impl BackupMarks {
    /// A client takes a mark away: keep the result until the file system has answered.
    pub fn unmark(&self) -> Unmarking<'_> {
        self.begun.fetch_add(1, Ordering::SeqCst);
        Unmarking(self)
    }

    /// Tells whether a file that was seen with its mark must still have it.
    #[must_use]
    pub fn holds(&self, seen: SeenMark, now: Instant) -> bool {
        seen.begun == self.begun.load(Ordering::SeqCst)
            && now.saturating_duration_since(seen.at) < LOOK_AFTER
    }

    /// Calls `mark` unless an open knows that its file has the mark. Of the writes that end
    /// together, only one does: the others wait for it, unless the mark was only seen too long ago.
    pub(crate) fn ensure(
        &self,
        seen: &Mutex<Option<SeenMark>>,
        now: impl Fn() -> Instant,
        mark: impl FnOnce(),
    ) {
        let (written, mut seen) = (now(), seen.lock());
        match &mut *seen {
            Some(seen) if self.holds(*seen, written) => {}
            Some(old) if self.holds(*old, old.at) => {
                old.at = written;
                drop(seen);
                mark();
            }
            _ => *seen = self.mark(now(), mark),
        }
    }

    /// Marks a file with `mark`; None if a mark was being taken away at the same time, which may
    /// have been this one.
    pub fn mark(&self, now: Instant, mark: impl FnOnce()) -> Option<SeenMark> {
        let ended = self.ended.load(Ordering::SeqCst);
        let begun = self.begun.load(Ordering::SeqCst);
        mark();
        (ended == begun).then_some(SeenMark { begun, at: now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_write_looks_for_the_others() {
        let (marks, seen, start) = (BackupMarks::default(), Mutex::default(), Instant::now());
        let looks = |now: Instant, meanwhile: &dyn Fn()| {
            let mut has_looked = false;
            marks.ensure(
                &seen,
                || now,
                || {
                    has_looked = true;
                    meanwhile();
                },
            );
            has_looked
        };
        let others_wait = || assert!(seen.is_locked());
        assert!(looks(start, &others_wait) && !looks(start, &|| {}));
        let later = start + LOOK_AFTER;
        assert!(looks(later, &|| assert!(!looks(later, &|| {}))));
        drop(marks.unmark());
        assert!(looks(later, &others_wait));
    }

    #[test]
    fn a_mark_that_may_be_gone_is_looked_for_again() {
        let (marks, now) = (BackupMarks::default(), Instant::now());
        let seen = marks.mark(now, || {}).unwrap();
        assert!(marks.holds(seen, now) && !marks.holds(seen, now + LOOK_AFTER));
        let unmarking = marks.unmark();
        assert!(!marks.holds(seen, now));
        assert!(marks.mark(now, || {}).is_none(), "it may go at once");
        drop(unmarking);
        assert!(!marks.holds(seen, now));
        assert!(marks.mark(now, || {}).is_some());
        // Taken away between the look and its end.
        let seen = marks.mark(now, || drop(marks.unmark())).unwrap();
        assert!(!marks.holds(seen, now));
    }
}
