//! Byte-range locks between the mounts of the disk. A lock never waits, and is never split.

use std::ops::RangeInclusive;

use fuser::{Errno, FileHandle, INodeNo, LockType};

use super::cache::MountId;

pub(super) struct Lock {
    pub(super) mount: MountId,
    pub(super) handle: FileHandle,
    pub(super) ino: INodeNo,
    pub(super) bytes: RangeInclusive<u64>,
    pub(super) kind: LockType,
}

#[derive(Default)]
pub(super) struct Locks(Vec<Lock>);

impl Locks {
    pub(super) fn set(&mut self, new: Lock) -> Result<(), Errno> {
        let overlaps = |old: &Lock| {
            old.ino == new.ino
                && old.bytes.start() <= new.bytes.end()
                && new.bytes.start() <= old.bytes.end()
        };
        let excludes = |old: &Lock| {
            overlaps(old)
                && old.handle != new.handle
                && [old.kind, new.kind].contains(&LockType::Write)
        };
        if new.kind != LockType::Unlock && self.0.iter().any(excludes) {
            return Err(Errno::EAGAIN);
        }
        self.free(|old| overlaps(old) && old.handle == new.handle);
        self.0.extend((new.kind != LockType::Unlock).then_some(new));
        Ok(())
    }

    pub(super) fn free(&mut self, is_freed: impl Fn(&Lock) -> bool) {
        self.0.retain(|lock| !is_freed(lock));
    }
}
