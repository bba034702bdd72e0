//! Byte-range locks against locks and against I/O (MS-FSA 2.1.4.10).

use crate::arbiter::close;
use crate::id::{FileKey, OpenId};
use crate::record::{
    ByteRangeLock, Open, ShareOption,
    lock_page::{LockPages, Which},
};
use crate::state::State;

/// Tells whether a wanted lock meets one that is held. `new`: those that the same request takes.
// MS-SMB2 3.3.5.14, MS-FSA 2.1.4.10
// Exclusive meets every lock, one's own too; shared meets the exclusive locks of others only.
pub(crate) fn lock_conflict(
    state: &State,
    file: &FileKey,
    open: OpenId,
    new: &LockPages,
    wanted: &ByteRangeLock,
) -> bool {
    let (offset, length) = (wanted.offset, wanted.length);
    let meets_own =
        |which| new.meets(offset, length, which) || state.locks_meet(open, offset, length, which);
    if wanted.exclusive
        && !is_posix(state, open)
        && meets_own(Which::Any)
        && (meets_own(Which::Exclusive) || !is_test_of_own_lock(state, open, wanted))
    {
        return true;
    }
    others_meet(
        state,
        file,
        open,
        (offset, length),
        wanted.exclusive,
        |_| true,
    )
}

/// Tells whether I/O meets a lock.
// MS-FSA 2.1.4.10
// Reading meets others' exclusive locks; writing meets those and every shared lock, one's own too.
pub(crate) fn io_conflict(
    state: &State,
    file: &FileKey,
    open: OpenId,
    offset: u64,
    length: u64,
    write: bool,
) -> bool {
    if length == 0 {
        return false;
    }
    let is_advisory = |open| is_posix(state, open) || has_advisory_locks(state, open);
    let binds = |holder| !is_advisory(holder) || !is_advisory(open);
    (write && state.locks_meet(open, offset, length, Which::Shared) && binds(open))
        || others_meet(state, file, open, (offset, length), write, binds)
}

fn is_posix(state: &State, open: OpenId) -> bool {
    state.open(open).is_some_and(Open::is_posix)
}

/// Linux tests a range by an exclusive lock and its unlock, which leaves a shared lock in force. Its
/// processes share an open, so a second shared lock is that of another process.
fn is_test_of_own_lock(state: &State, open: OpenId, wanted: &ByteRangeLock) -> bool {
    let mut held = (state.locks_near(open, wanted.offset, wanted.length))
        .filter(|lock| lock.overlaps(wanted.offset, wanted.length));
    has_advisory_locks(state, open) && held.nth(1).is_none()
}

pub(crate) fn has_advisory_locks(state: &State, open: OpenId) -> bool {
    (state.open(open)).is_some_and(|it| state.share_has(it.share, &ShareOption::AdvisoryLocks))
}

/// Tells whether the lock of another open is in the way: any one, or exclusive ones only.
fn others_meet(
    state: &State,
    file: &FileKey,
    open: OpenId,
    (offset, length): (u64, u64),
    any: bool,
    counts: impl Fn(OpenId) -> bool,
) -> bool {
    let which = if any { Which::Any } else { Which::Exclusive };
    state
        .lock_holders(*file, (offset, length), which)
        .filter(|id| *id != open)
        .filter_map(|id| state.open(id))
        .filter(|o| !o.locks.is_empty() && !close::goes_with_its_node(state, o))
        .any(|o| state.locks_meet(o.id, offset, length, which) && counts(o.id))
        || (state.locks_here(*file)).any(|(other, locks)| {
            other != open && locks.meets(offset, length, which) && counts(other)
        })
}
