//! The times of a directory, which tell whether it has changed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{Statx, StatxTimestamp};

use crate::key::fnv1a;

/// A directory that had not changed for so long when it was read shows every later change in its
/// times.
const SETTLED_AFTER: Duration = Duration::from_millis(50);
/// The same where times have whole seconds only.
const COARSE_SETTLED_AFTER: Duration = Duration::from_millis(2050);

/// Equal as long as nothing in the directory changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    changed: (i64, u32),
    modified: (i64, u32),
    born: (i64, u32),
}

impl Stamp {
    pub(super) fn of(stat: &Statx) -> Self {
        let time = |t: &StatxTimestamp| (t.tv_sec, t.tv_nsec);
        Self {
            changed: time(&stat.stx_ctime),
            modified: time(&stat.stx_mtime),
            born: time(&stat.stx_btime),
        }
    }

    /// The same number at every node.
    pub(super) fn digest(&self) -> u64 {
        let bytes = |(seconds, nanoseconds): (i64, u32)| {
            (seconds.to_le_bytes().into_iter()).chain(nanoseconds.to_le_bytes())
        };
        fnv1a(
            [self.changed, self.modified, self.born]
                .into_iter()
                .flat_map(bytes),
        )
    }

    /// Whether the last change was long ago by the clock of this machine.
    pub(super) fn is_settled(&self) -> bool {
        let (seconds, nanoseconds) = self.changed;
        let Ok(seconds) = u64::try_from(seconds) else {
            return false;
        };
        let changed = UNIX_EPOCH + Duration::new(seconds, nanoseconds);
        let least = match nanoseconds {
            0 => COARSE_SETTLED_AFTER,
            _ => SETTLED_AFTER,
        };
        SystemTime::now()
            .duration_since(changed)
            .is_ok_and(|since| since >= least)
    }
}
