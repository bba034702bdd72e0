//! Lock and Unlock (MS-SMB2 3.3.5.14, MS-FSA 2.1.5.8, 2.1.5.9).

use std::collections::BTreeSet;

use smb_types::NtStatus;

use crate::arbiter::breaks;
use crate::arbiter::lock::{has_advisory_locks, lock_conflict};
use crate::command::{IoKind, posix_lock};
use crate::effects::{CommandResult, Effects, file_of, owned, refuse};
use crate::id::{Incarnation, OpenId};
use crate::outcome::Outcome;
use crate::record::{ByteRangeLock, LockSequence, lock_page::LockPages};
use crate::state::State;

/// LockSequenceArray has this many entries.
const SEQUENCE_INDEX_MAX: u8 = 64;

/// Takes all of the locks or none.
pub(crate) fn lock(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    elements: &[ByteRangeLock],
    fail_immediately: bool,
    sequence: Option<LockSequence>,
    by: Incarnation,
) -> CommandResult {
    let open = owned(state, fx, id, by)?;
    let key = file_of(&open);
    if open.is_directory || elements.is_empty() {
        return refuse(NtStatus::INVALID_PARAMETER);
    }
    let sequence =
        check_sequence(state, id, sequence).inspect_err(|_| fx.interest_in(state, key))?;
    let (held, held_max) = (state.lock_count(id), state.locks_max());
    let mut new = LockPages::new(id);
    for element in elements {
        if !element.is_valid() {
            return refuse(NtStatus::INVALID_LOCK_RANGE);
        }
        if held + new.len() >= held_max {
            return refuse(NtStatus::INSUFFICIENT_RESOURCES);
        }
        if lock_conflict(state, &key, id, &new, element) {
            return if fail_immediately {
                refuse(NtStatus::LOCK_NOT_GRANTED)
            } else {
                Ok(Outcome::LockConflict { file: key })
            };
        }
        new.insert(*element);
    }
    // A write cache never exists beside an open that can lock, so nothing is waited for.
    breaks::break_for(state, fx, key, Some(id), IoKind::Lock);
    if open.is_posix() {
        for lock in elements {
            posix_lock::set(state, id, (lock.offset, lock.length), Some(lock.exclusive));
        }
    } else {
        state.add_locks(id, elements);
    }
    store_sequence(state, id, sequence);
    fx.changed(key);
    fx.interest_in(state, key);
    Ok(Outcome::LockGranted)
}

/// Frees ranges one after the other; those before the first that is not locked stay free.
// MS-FSA 2.1.5.9
pub(crate) fn unlock(
    state: &mut State,
    fx: &mut Effects,
    id: OpenId,
    ranges: &[(u64, u64)],
    sequence: Option<LockSequence>,
    by: Incarnation,
) -> CommandResult {
    let open = owned(state, fx, id, by)?;
    let key = file_of(&open);
    if open.is_directory || ranges.is_empty() {
        return refuse(NtStatus::INVALID_PARAMETER);
    }
    let sequence = check_sequence(state, id, sequence)?;
    let all = if open.is_posix() {
        // An unlock in the middle of a lock makes two of it.
        if state.lock_count(id) + ranges.len() > 2 * state.locks_max() {
            return refuse(NtStatus::INSUFFICIENT_RESOURCES);
        }
        for range in ranges {
            posix_lock::set(state, id, *range, None);
        }
        true
    } else if has_advisory_locks(state, id) {
        // For one process, Linux unlocks the locks of all processes that share the open.
        let once = BTreeSet::from_iter(ranges.iter().copied());
        state.remove_locks(id, &Vec::from_iter(once))
    } else {
        state.remove_locks(id, ranges)
    };
    fx.changed(key);
    if !all {
        return refuse(NtStatus::RANGE_NOT_LOCKED);
    }
    store_sequence(state, id, sequence);
    Ok(Outcome::Done)
}

// MS-SMB2 3.3.5.14
// The same number as last time under this index: the request was carried out and its answer lost.
// Another number makes the entry void until success.
fn check_sequence(
    state: &mut State,
    id: OpenId,
    sequence: Option<LockSequence>,
) -> CommandResult<Option<LockSequence>> {
    let Some(s) = sequence.filter(|s| (1..=SEQUENCE_INDEX_MAX).contains(&s.index)) else {
        return Ok(None);
    };
    match state.lock_sequences(id).and_then(|it| it.get(s.index)) {
        Some(number) if number == s.number => Err(Outcome::LockAlreadyDone),
        Some(_) => {
            state.edit_lock_sequences(id, |it| it.remove(s.index));
            Ok(Some(s))
        }
        None => Ok(Some(s)),
    }
}

fn store_sequence(state: &mut State, id: OpenId, sequence: Option<LockSequence>) {
    if let Some(s) = sequence {
        state.edit_lock_sequences(id, |it| it.insert(s.index, s.number));
    }
}
