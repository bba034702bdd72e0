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
    state::{Open, Server, Share},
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

/// Who keeps a range from being locked in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockHolder {
    /// A program on this machine.
    Program,
    /// Another client, or what a failed node may have left: the records decide.
    Client,
    /// A program elsewhere, one that the kernel does not name, or a request in progress.
    Unknown,
}

/// Gives a range the modes of the recorded locks of these opens, and of `more`. Some: that stopped
/// at a part that is taken.
fn mirror(
    server: &Server,
    (share, opens, file): (&Share, &[OpenId], &dyn BackendFile),
    range: Range,
    more: &[ByteRangeLock],
) -> Result<Option<LockHolder>, BackendError> {
    let Some(extras) = file.extras() else {
        return Ok(None);
    };
    let mut locks = more.to_vec();
    server.store.with_state(|state| {
        let near = |open: &OpenId| state.locks_near(*open, range.offset, range.length);
        let near = opens.iter().flat_map(near);
        locks.extend(near.filter(|lock| lock.overlaps(range.offset, range.length)));
    });
    blocking(|| {
        for (part, mode) in modes(range, &locks) {
            match extras.lock_range(part, mode) {
                Ok(true) => {}
                Ok(false) if extras.is_locked_by_program(part, mode) => {
                    return Ok(Some(LockHolder::Program));
                }
                Ok(false) => return Ok(Some(LockHolder::Unknown)),
                // No program has locks there either.
                Err(BackendError::NotSupported { .. }) if !share.features().shared_use => break,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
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
        let has_extras = || open.file_with(LOCKS).is_ok_and(|it| it.extras().is_some());
        // The storage blocks such a file. Its locks are mirrored after the merge.
        let has_journal =
            (open.optional_if_used()).is_some_and(|it| it.awaits_merge.load(Ordering::Acquire));
        open.stream.is_none()
            && !has_journal
            && (had_some(open)
                || open.tree.share.features().shared_use
                || (!open.is_directory && has_extras()))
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

    /// Gives these ranges the modes of the records and of `more`. Some: a part is taken.
    ///
    /// # Errors
    /// The file system has no locks, or does not answer.
    pub(crate) async fn set(
        &self,
        ranges: &[(u64, u64)],
        more: &[ByteRangeLock],
    ) -> Result<Option<LockHolder>, Refusal> {
        let share = &*self.open.tree.share;
        let Some(io) = &share.io else {
            return Ok(None);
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
            let (own, range) = ((share, &*opens, &**self.file), Range { offset, length });
            match mirror(self.server, own, range, more)? {
                Some(LockHolder::Unknown) if self.is_for_records(more) => {
                    return Ok(Some(LockHolder::Client));
                }
                Some(holder) => return Ok(Some(holder)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Tells whether another open has one of these ranges. Without `shared-use` a failed node counts
    /// too: the storage can keep its locks for minutes, and its clients must not wait for that.
    fn is_for_records(&self, wanted: &[ByteRangeLock]) -> bool {
        let is_shared = self.open.tree.share.features().shared_use;
        self.server.store.with_state(|state| {
            let refuses = |other: &OpenId, new: &ByteRangeLock| {
                let conflicts = |held: &ByteRangeLock| {
                    (held.exclusive || new.exclusive) && held.overlaps(new.offset, new.length)
                };
                state
                    .locks_near(*other, new.offset, new.length)
                    .any(conflicts)
            };
            let opens = state.file(&self.open.file).into_iter();
            let opens = opens.flat_map(|file| file.opens.iter());
            let mut others = opens.filter(|id| **id != self.open.open_id);
            others.any(|other| wanted.iter().any(|new| refuses(other, new)))
                || (!is_shared && state.nodes().any(|node| !node.is_live()))
        })
    }
}

fn had_some(open: &Open) -> bool {
    (open.optional_if_used()).is_some_and(|state| state.has_kernel_locks.load(Ordering::Acquire))
}

/// Takes all recorded locks of an open in the kernel, or notes that some are still missing.
pub(super) async fn take_missing(server: &Server, open: &Open) {
    let is_taken = match KernelLocks::begin(server, open).await {
        Ok(kernel) => kernel.set(&[(WHOLE.offset, WHOLE.length)], &[]).await == Ok(None),
        Err(_) => false,
    };
    let lacks_some = &open.optional().lacks_kernel_locks;
    lacks_some.fetch_or(!is_taken, Ordering::AcqRel);
}

fn turn_of(open: &Open) -> &tokio::sync::Mutex<()> {
    LeasedDescriptor::of(open).map_or(&open.optional().lock_change, |it| &it.lock_change)
}

fn ids_of_others(open: &Open) -> Vec<OpenId> {
    (others_on_descriptor(open).iter().map(|it| it.open_id)).collect()
}

/// Takes the locks of a disconnected handle in the kernel, through its new descriptor. False: a
/// program on this machine has taken one of them.
///
/// # Errors
/// With `shared-use`, FILE_NOT_AVAILABLE while the holder of a range is unknown: the client tries
/// again.
pub(crate) fn restore_locks(
    server: &Server,
    (share, open): (&Share, OpenId),
    file: &dyn BackendFile,
) -> Result<bool, Refusal> {
    if server.store.with_state(|state| state.lock_count(open) == 0) {
        return Ok(true);
    }
    match mirror(server, (share, &[open], file), WHOLE, &[])? {
        Some(LockHolder::Program) => Ok(false),
        Some(_) if share.features().shared_use => Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "a range of the handle is locked in the kernel",
        )),
        _ => Ok(true),
    }
}

/// Frees the locks of an open that closes. Its descriptor may outlive the response.
pub(crate) async fn release(server: &Server, open: &Open) {
    let (true, Some(io), Ok(file)) = (had_some(open), &open.tree.share.io, open.file_with(LOCKS))
    else {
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
        let others = ids_of_others(open);
        _ = mirror(server, (&open.tree.share, &others, &**file), WHOLE, &[]);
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
