//! The volume behind its fault: decides how each change and each sync is answered.
//!
//! Recognises a writer by the stamps in its data. Knows no FUSE message and no SMB.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use fuser::{Errno, FileAttr, FileHandle, INodeNo};

use super::cache::{Change, MountId};
use super::locks::Locks;
use super::matrix::{Answer, Target};
use super::volume::Volume;
use crate::checker::versions::{STAMP_BYTES, Stamp};
use crate::rng::Rng;

/// The version that the writers send into the fault.
pub(super) const FAULTED_VERSION: u16 = 2;
/// Stands for all writers where the fault strikes the whole device.
pub(super) const ANY_WRITER: u16 = u16::MAX;
const SECTOR_BYTES: usize = 512;
const JOURNAL_MAGIC: &[u8] = b"HFJ1";

/// Answers a call with the count of written bytes and the file's new attributes.
pub(super) type Respond = Box<dyn FnOnce(Result<(usize, FileAttr), Errno>) + Send>;

/// A call that changes a file.
pub(super) struct Call {
    pub(super) mount: MountId,
    pub(super) thread: u32,
    pub(super) ino: INodeNo,
    pub(super) change: Change,
    /// The change needs no sync.
    pub(super) is_stable: bool,
    pub(super) respond: Respond,
}

pub(super) struct Fault {
    pub(super) answer: Answer,
    pub(super) target: Target,
    pub(super) mount: MountId,
    pub(super) rng: Rng,
}

#[derive(Default)]
pub(super) struct Disk {
    pub(super) volume: Volume,
    pub(super) fault: Option<Fault>,
    pub(super) locks: Locks,
    /// The space for the extended attributes of one file.
    pub(super) attribute_bytes_max: Option<usize>,
    /// The mount that makes the last of so many changes of attributes loses its cache, and stops.
    pub(super) attribute_changes_left: usize,
    /// The files that the nodes take for blocked, each with the link that tells them.
    pub(super) blocked: BTreeMap<INodeNo, PathBuf>,
    hits: BTreeMap<u16, usize>,
    held: Vec<Call>,
    evicted: Option<MountId>,
    /// By file handle: its file, and whether it has yet to report a failed write-back.
    descriptors: Vec<((MountId, INodeNo), bool)>,
}

impl Disk {
    pub(super) fn hits(&self, writer: u16) -> usize {
        self.hits.get(&writer).copied().unwrap_or(0)
    }

    pub(super) fn open(&mut self, mount: MountId, ino: INodeNo) -> FileHandle {
        // On CephFS, an open returns when the recovery is over.
        if mount != 0 {
            self.unblock(ino);
        }
        self.descriptors.push(((mount, ino), false));
        FileHandle(self.descriptors.len() as u64 - 1)
    }

    pub(super) fn unblock(&mut self, ino: INodeNo) {
        if let Some(link) = self.blocked.remove(&ino) {
            _ = std::fs::remove_file(link);
        }
    }

    pub(super) fn change(&mut self, mut call: Call) {
        if self.evicted == Some(call.mount) {
            return (call.respond)(Err(Errno::EIO));
        }
        if let Some(stamp) = stamps(&call.change).next() {
            self.volume[call.ino].writer = Some(stamp.writer);
        }
        if let Change::Attribute(name, value) = &call.change {
            let attributes = self.volume[call.ino].file.visible.attributes.iter();
            let after = attributes
                .filter(|(other, _)| *other != name)
                .chain(value.as_ref().map(|value| (name, value)));
            let bytes: usize = after.map(|(name, value)| name.len() + value.len()).sum();
            if self.attribute_bytes_max.is_some_and(|max| bytes > max) {
                return (call.respond)(Err(Errno::ENOSPC));
            }
            let is_last = self.attribute_changes_left == 1;
            self.attribute_changes_left = self.attribute_changes_left.saturating_sub(1);
            if is_last {
                let mount = call.mount;
                self.complete(call);
                return self.evict(mount);
            }
        }
        let writers = self.exposed_writers(&call);
        match self.strike(&writers) {
            Some(Answer::Late | Answer::AfterExit) => self.held.push(call),
            Some(Answer::Eio | Answer::WriteBack) => (call.respond)(Err(Errno::EIO)),
            Some(Answer::Enospc) => (call.respond)(Err(Errno::ENOSPC)),
            Some(Answer::Short) => {
                if let Change::Write(_, data) = &mut call.change {
                    data.truncate((data.len() / 2).next_multiple_of(STAMP_BYTES));
                }
                self.complete(call);
            }
            Some(Answer::LostCache) | None => self.complete(call),
        }
    }

    /// As in Linux, each descriptor that was open at a failed write-back reports it once.
    pub(super) fn sync(&mut self, handle: FileHandle) -> Result<(), Errno> {
        let ((mount, ino), _) = self.descriptors[handle.0 as usize];
        if self.evicted == Some(mount) {
            return Err(Errno::EIO);
        }
        let fault = self
            .fault
            .as_ref()
            .map(|fault| (fault.answer, fault.target, fault.mount));
        if fault == Some((Answer::WriteBack, Target::Files, mount))
            && self.volume[ino].file.is_dirty(mount)
            && let Some(writer) = self.volume[ino].writer
            && self.strike(&[writer].into()).is_some()
        {
            self.volume[ino].file.forget(mount);
            for (file, has_error) in &mut self.descriptors {
                *has_error |= *file == (mount, ino);
            }
        }
        self.volume[ino].file.sync(mount);
        match std::mem::take(&mut self.descriptors[handle.0 as usize].1) {
            true => Err(Errno::EIO),
            false => Ok(()),
        }
    }

    /// Ends the fault. The held changes land on stable storage.
    pub(super) fn release(&mut self) {
        self.fault = None;
        for call in std::mem::take(&mut self.held) {
            self.complete(Call {
                is_stable: true,
                ..call
            });
        }
    }

    /// Lets dying threads return from their held calls. The changes stay held.
    pub(super) fn interrupt(&mut self, is_dying: impl Fn(u32) -> bool) {
        for call in self.held.iter_mut().filter(|call| is_dying(call.thread)) {
            std::mem::replace(&mut call.respond, Box::new(|_| ()))(Err(Errno::EINTR));
        }
    }

    pub(super) fn lose_cache(&mut self, mount: MountId) {
        self.volume.files().for_each(|file| file.forget(mount));
    }

    /// Fences a mount: none of its unsynced, held or later changes lands.
    pub(super) fn evict(&mut self, mount: MountId) {
        self.evicted = Some(mount);
        self.locks.free(|lock| lock.mount == mount);
        self.lose_cache(mount);
        for call in self.held.extract_if(.., |call| call.mount == mount) {
            (call.respond)(Err(Errno::EIO));
        }
    }

    /// Returns the disk that a power loss at this moment would leave.
    pub(super) fn after_power_loss(&self) -> Self {
        let mut volume = self.volume.clone();
        volume.files().for_each(|file| file.lose_power());
        Self {
            volume,
            ..Self::default()
        }
    }

    /// The writers for whom the fault may strike this call.
    fn exposed_writers(&self, call: &Call) -> BTreeSet<u16> {
        let Some(fault) = self
            .fault
            .as_ref()
            .filter(|fault| fault.mount == call.mount)
        else {
            return BTreeSet::new();
        };
        match fault.target {
            Target::WholeDevice => [ANY_WRITER].into(),
            Target::DeviceData => stamps(&call.change)
                .filter(|stamp| stamp.version == FAULTED_VERSION)
                .map(|stamp| stamp.writer)
                .collect(),
            // The sync fails instead.
            Target::Files if fault.answer == Answer::WriteBack && !call.is_stable => {
                BTreeSet::new()
            }
            Target::Files => match call.change {
                Change::Write(..) | Change::Attribute(..) => {
                    stamps(&call.change).map(|stamp| stamp.writer).collect()
                }
                Change::Zero(_) | Change::Resize(_) => {
                    self.volume[call.ino].writer.into_iter().collect()
                }
            },
        }
    }

    /// Decides whether the fault strikes a call of these writers, and counts the hit.
    fn strike(&mut self, writers: &BTreeSet<u16>) -> Option<Answer> {
        let is_first = writers.iter().any(|writer| self.hits(*writer) == 0);
        let fault = self.fault.as_mut().filter(|_| !writers.is_empty())?;
        let strikes = match (fault.answer, fault.target) {
            (Answer::LostCache, _) => false,
            // A full thin volume takes no data at all.
            (_, Target::WholeDevice) | (Answer::WriteBack, Target::DeviceData) => true,
            (Answer::Late | Answer::AfterExit, _) => is_first,
            (Answer::Eio | Answer::Enospc | Answer::Short | Answer::WriteBack, _) => {
                is_first || fault.rng.between(0, 1) == 0
            }
        };
        for writer in writers {
            *self.hits.entry(*writer).or_default() += usize::from(strikes);
        }
        strikes.then_some(fault.answer)
    }

    fn complete(&mut self, call: Call) {
        let (inode, count) = (&mut self.volume[call.ino], data_of(&call.change).len());
        inode
            .file
            .change((!call.is_stable).then_some(call.mount), call.change);
        inode.touch();
        (call.respond)(Ok((count, inode.stat())));
    }
}

fn data_of(change: &Change) -> &[u8] {
    match change {
        Change::Write(_, data) | Change::Attribute(_, Some(data)) => data,
        Change::Zero(_) | Change::Resize(_) | Change::Attribute(_, None) => &[],
    }
}

fn stamps(change: &Change) -> impl Iterator<Item = Stamp> {
    let data = data_of(change);
    // A frame of a failover journal does not align its data.
    let step = if data.starts_with(JOURNAL_MAGIC) {
        1
    } else {
        SECTOR_BYTES
    };
    (0..data.len())
        .step_by(step)
        .filter_map(|at| Stamp::at(&data[at..]))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const FILE: INodeNo = INodeNo(1);

    #[test]
    fn a_failed_write_back_is_reported_once_to_each_open_descriptor() {
        let mut disk = with_fault(Answer::WriteBack);
        let [first, second] = [(); 2].map(|()| disk.open(1, FILE));
        assert_eq!(write(&mut disk, 1, 2).try_recv(), Ok(Ok(64)));
        let results = [first, first, second, second].map(|handle| disk.sync(handle).is_ok());
        assert_eq!(results, [false, true, false, true]);
        assert_eq!((stable_version(&disk), disk.hits(0)), (None, 1));
    }

    #[test]
    fn a_held_write_overwrites_newer_data_unless_its_mount_is_evicted() {
        for (is_evicted, expected) in [(false, 2), (true, 3)] {
            let mut disk = with_fault(Answer::AfterExit);
            let held = write(&mut disk, 1, 2);
            assert!(held.try_recv().is_err());
            disk.interrupt(|_| true);
            assert_eq!(held.try_recv(), Ok(Err(Errno::EINTR)));
            if is_evicted {
                disk.evict(1);
            }
            write(&mut disk, 2, 3);
            let handle = disk.open(2, FILE);
            disk.sync(handle).unwrap();
            disk.release();
            assert_eq!(stable_version(&disk), Some(expected));
        }
    }

    #[test]
    fn the_first_write_meets_the_fault() {
        for (answer, expected) in [
            (Answer::Short, Ok(32)),
            (Answer::Eio, Err(Errno::EIO)),
            (Answer::Enospc, Err(Errno::ENOSPC)),
        ] {
            assert_eq!(
                write(&mut with_fault(answer), 1, 2).try_recv(),
                Ok(expected)
            );
        }
    }

    fn with_fault(answer: Answer) -> Disk {
        let fault = Some(Fault {
            answer,
            target: Target::Files,
            mount: 1,
            rng: Rng::new(1),
        });
        Disk {
            fault,
            ..Disk::default()
        }
    }

    fn write(
        disk: &mut Disk,
        mount: MountId,
        version: u16,
    ) -> mpsc::Receiver<Result<usize, Errno>> {
        let (sender, receiver) = mpsc::channel();
        let stamp = Stamp {
            writer: 0,
            block: 0,
            version,
        };
        disk.change(Call {
            mount,
            thread: 0,
            ino: FILE,
            change: Change::Write(0, stamp.data(64).into()),
            is_stable: false,
            respond: Box::new(move |result| sender.send(result.map(|(count, _)| count)).unwrap()),
        });
        receiver
    }

    fn stable_version(disk: &Disk) -> Option<u16> {
        let data = disk.after_power_loss().volume[FILE]
            .file
            .visible
            .read(0, 64);
        Stamp::at(&data).map(|stamp| stamp.version)
    }
}
