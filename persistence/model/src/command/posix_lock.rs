//! Byte-range locks of opens with the POSIX context. They follow fcntl(2): the locks of one open
//! never overlap, a new lock replaces what the open holds in its range, and neighbours merge.

use crate::id::OpenId;
use crate::record::ByteRangeLock;
use crate::state::State;

/// Gives a range of an open a new mode: exclusive, shared, or None for unlocked.
pub(super) fn set(state: &mut State, id: OpenId, (offset, length): (u64, u64), mode: Option<bool>) {
    if length == 0 {
        return;
    }
    let end_of = |lock: &ByteRangeLock| u128::from(lock.offset) + u128::from(lock.length);
    let (mut start, mut end) = (u128::from(offset), u128::from(offset) + u128::from(length));
    let touches = |lock: &&ByteRangeLock| u128::from(lock.offset) <= end && end_of(lock) >= start;
    let near = state.locks_near(id, offset, length);
    let mut old: Vec<ByteRangeLock> = near.filter(touches).copied().collect();
    old.sort_unstable();
    let mut new = Vec::new();
    let (from, to) = (start, end);
    for lock in &old {
        let (first, behind) = (u128::from(lock.offset), end_of(lock));
        if mode == Some(lock.exclusive) {
            (start, end) = (start.min(first), end.max(behind));
        } else {
            new.extend(between(first, from.min(behind), lock.exclusive));
            new.extend(between(to.max(first), behind, lock.exclusive));
        }
    }
    new.extend(mode.and_then(|exclusive| between(start, end, exclusive)));
    let ranges: Vec<(u64, u64)> = old.iter().map(|lock| (lock.offset, lock.length)).collect();
    state.remove_locks(id, &ranges);
    if !new.is_empty() {
        state.add_locks(id, &new);
    }
}

/// None: no bytes. A lock on all 2⁶⁴ bytes lacks the last one, which no file has.
fn between(start: u128, end: u128, exclusive: bool) -> Option<ByteRangeLock> {
    let length = end.checked_sub(start).filter(|length| *length > 0)?;
    Some(ByteRangeLock {
        offset: u64::try_from(start).ok()?,
        length: u64::try_from(length).unwrap_or(u64::MAX),
        exclusive,
    })
}
