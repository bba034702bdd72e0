//! Byte-range locks as the kernel's open file description locks. SMB locks stack and the kernel's
//! merge, so each byte gets the strongest mode that its handle holds there.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use persistence_model::{ByteRangeLock, OpenId};
use smb_backend::{BackendError, BackendFile, Range, RangeMode};
use smb_types::{AccessMask, NtStatus};

use super::{LeasedDescriptor, others_on_descriptor};
use crate::{
    blocking::blocking,
    error::Refusal,
    state::{Open, Server},
    store::StoreExt as _,
};

const WHOLE: Range = Range {
    offset: 0,
    length: u64::MAX,
};
/// An open with any of these can lock.
const LOCKS: AccessMask = AccessMask::READ_DATA
    .union(AccessMask::WRITE_DATA)
    .union(AccessMask::APPEND_DATA)
    .union(AccessMask::EXECUTE);

/// The modes that locks give to the parts of a range, in order and without gaps.
fn modes(range: Range, locks: &[ByteRangeLock]) -> Vec<(Range, RangeMode)> {
    let end = range.offset.saturating_add(range.length);
    // How many shared and exclusive locks begin (or, negative, end) at an offset.
    let mut edges = BTreeMap::from([(end, [0_i64; 2])]);
    for lock in locks {
        for (at, step) in [
            (lock.offset, 1),
            (lock.offset.saturating_add(lock.length), -1),
        ] {
            edges.entry(at.clamp(range.offset, end)).or_default()[usize::from(lock.exclusive)] +=
                step;
        }
    }
    let (mut parts, mut offset, mut held) = (Vec::new(), range.offset, [0; 2]);
    for (at, steps) in edges {
        let mode = match held {
            [_, (1..)] => RangeMode::Exclusive,
            [(1..), _] => RangeMode::Shared,
            _ => RangeMode::Unlocked,
        };
        parts.extend((at > offset).then(|| {
            (
                Range {
                    offset,
                    length: at - offset,
                },
                mode,
            )
        }));
        (offset, held) = (at, [held[0] + steps[0], held[1] + steps[1]]);
    }
    parts
}

/// Gives a range the modes of the recorded locks of these opens, and of `more`. False: a program
/// holds a part.
fn mirror(
    server: &Server,
    (opens, file): (&[OpenId], &dyn BackendFile),
    range: Range,
    more: &[ByteRangeLock],
) -> Result<bool, BackendError> {
    let Some(extras) = file.extras() else {
        return Ok(true);
    };
    let mut locks = more.to_vec();
    server.store.with_state(|state| {
        let near = |open: &OpenId| state.locks_near(*open, range.offset, range.length);
        let near = opens.iter().flat_map(near);
        locks.extend(near.filter(|lock| lock.overlaps(range.offset, range.length)));
    });
    blocking(|| {
        for (part, mode) in modes(range, &locks) {
            if !extras.lock_range(part, mode)? {
                return Ok(false);
            }
        }
        Ok(true)
    })
}

/// The kernel's side of one LOCK request. Requests on one descriptor take turns.
pub(crate) struct KernelLocks<'a> {
    server: &'a Server,
    open: &'a Open,
    file: &'a Arc<dyn BackendFile>,
    _turn: tokio::sync::MutexGuard<'a, ()>,
}

impl<'a> KernelLocks<'a> {
    /// Tells whether the locks of an open are mirrored.
    pub(crate) fn are_used(open: &Open) -> bool {
        let had_some = open
            .optional_if_used()
            .is_some_and(|state| state.has_kernel_locks.load(Ordering::Acquire));
        open.stream.is_none() && (had_some || open.tree.share.features().shared_use)
    }

    /// Waits for the open's turn.
    pub(crate) async fn begin(server: &'a Server, open: &'a Open) -> Result<Self, Refusal> {
        let state = open.optional();
        state.has_kernel_locks.store(true, Ordering::Release);
        let _turn = turn_of(open).lock().await;
        Ok(Self {
            server,
            open,
            file: open.file_with(LOCKS)?,
            _turn,
        })
    }

    /// Gives these ranges the modes of the records and of `more`. False: a program holds a part.
    ///
    /// # Errors
    /// The file system has no locks, or does not answer.
    pub(crate) async fn set(
        &self,
        ranges: &[(u64, u64)],
        more: &[ByteRangeLock],
    ) -> Result<bool, Refusal> {
        let Some(io) = &self.open.tree.share.io else {
            return Ok(true);
        };
        let slot = tokio::time::timeout(self.server.config.share_wait, io.slot()).await;
        let _slot = slot.map_err(|_| {
            Refusal::new(
                NtStatus::FILE_NOT_AVAILABLE,
                "the share's file system does not answer",
            )
        })?;
        let mut opens = ids_of_others(self.open);
        opens.push(self.open.open_id);
        for &(offset, length) in ranges {
            if !mirror(
                self.server,
                (&opens, &**self.file),
                Range { offset, length },
                more,
            )? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// After the kernel has refused locks: tells whether the LOCK of another open, at any node, may
    /// have taken a range that it has not recorded yet, or not yet freed one that it has unlocked.
    pub(crate) fn may_be_in_progress(&self, wanted: &[ByteRangeLock]) -> bool {
        self.server.store.with_state(|state| {
            let opens = state
                .file(&self.open.file)
                .into_iter()
                .flat_map(|file| file.opens.iter());
            let mut others = opens.filter(|id| **id != self.open.open_id).peekable();
            let refuses = |other: &OpenId, new: &ByteRangeLock| {
                let conflicts = |held: &ByteRangeLock| {
                    (held.exclusive || new.exclusive) && held.overlaps(new.offset, new.length)
                };
                state
                    .locks_near(*other, new.offset, new.length)
                    .any(conflicts)
            };
            others.peek().is_some()
                && !others.any(|other| wanted.iter().any(|new| refuses(other, new)))
        })
    }
}

fn turn_of(open: &Open) -> &tokio::sync::Mutex<()> {
    LeasedDescriptor::of(open).map_or(&open.optional().lock_change, |it| &it.lock_change)
}

fn ids_of_others(open: &Open) -> Vec<OpenId> {
    (others_on_descriptor(open).iter().map(|it| it.open_id)).collect()
}

/// Takes the locks of a disconnected handle in the kernel, through its new descriptor.
///
/// # Errors
/// FILE_NOT_AVAILABLE while a program holds one of the ranges: the client tries again.
pub(crate) fn restore_locks(
    server: &Server,
    open: OpenId,
    file: &dyn BackendFile,
) -> Result<(), Refusal> {
    let has_none = server.store.with_state(|state| state.lock_count(open) == 0);
    if has_none || mirror(server, (&[open], file), WHOLE, &[])? {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "a local program has locked a range of the handle",
    ))
}

/// Frees the locks of an open that closes. Its descriptor may outlive the response.
pub(crate) async fn release(server: &Server, open: &Open) {
    let (true, Some(io), Ok(file)) = (
        KernelLocks::are_used(open),
        &open.tree.share.io,
        open.file_with(LOCKS),
    ) else {
        return;
    };
    let turn = async {
        let turn = match LeasedDescriptor::of(open) {
            Some(descriptor) => Some(descriptor.lock_change.lock().await),
            None => None,
        };
        (turn, io.slot().await)
    };
    if let Ok(_turn) = tokio::time::timeout(server.config.share_wait, turn).await {
        // What stays goes with the descriptor.
        _ = mirror(server, (&ids_of_others(open), &**file), WHOLE, &[]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use RangeMode::{Exclusive, Shared, Unlocked};

    #[test]
    fn each_byte_has_the_strongest_mode_of_its_locks() {
        let lock = |offset, length, exclusive| ByteRangeLock {
            offset,
            length,
            exclusive,
        };
        let locks = [
            lock(0, 20, false),
            lock(15, 10, true),
            lock(40, u64::MAX, false),
        ];
        let parts = modes(
            Range {
                offset: 10,
                length: 40,
            },
            &locks,
        );
        let parts: Vec<_> = parts
            .iter()
            .map(|(part, mode)| (part.offset, part.length, *mode))
            .collect();
        let expected = [
            (10, 5, Shared),
            (15, 5, Exclusive),
            (20, 5, Exclusive),
            (25, 15, Unlocked),
            (40, 10, Shared),
        ];
        assert_eq!(parts, expected);
    }
}
