//! An open file whose operations pass the faults of its backend.

use std::any::Any;
use std::fmt::{self, Debug};
use std::sync::Arc;

use super::{Op, Script};
use crate::{
    AtHand, BackendFile, DirEntry, Ea, FileExtras, FileKey, FileKind, Metadata, Overwrite, Range,
    Result, Security, SetBasic, Stability, StreamInfo,
};

/// An open file of the fault-injecting backend.
#[derive(Clone)]
pub(super) struct FaultyFile {
    pub(super) inner: Arc<dyn BackendFile>,
    pub(super) script: Arc<Script>,
    pub(super) path: String,
}

impl fmt::Debug for FaultyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyFile")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

impl FaultyFile {
    /// The file of the inner backend, which recognizes only its own kind.
    pub(super) fn unwrapped(file: &dyn BackendFile) -> &dyn BackendFile {
        let own = file.as_any().downcast_ref::<Self>();
        own.map_or(file, |own| own.inner.as_ref())
    }

    fn run<T>(&self, op: Op, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.script.run(op, &self.path, work)
    }
}

#[deny(clippy::missing_trait_methods)]
impl BackendFile for FaultyFile {
    fn key(&self) -> FileKey {
        self.inner.key()
    }

    fn kind(&self) -> FileKind {
        self.inner.kind()
    }

    /// Every open must meet the scripted faults.
    fn reopen(&self, _want: crate::Want) -> Option<Arc<dyn BackendFile>> {
        None
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        self.run(Op::Read, || self.inner.read_at(offset, buffer))
    }

    fn read_onto(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> Result<usize> {
        self.run(Op::Read, || self.inner.read_onto(offset, length, out))
    }

    fn read_at_hand(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> AtHand {
        // This call cannot fail or wait, so the caller's next read meets the fault.
        if self.script.has(Op::Read) {
            return AtHand::Unknown;
        }
        self.inner.read_at_hand(offset, length, out)
    }

    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()> {
        self.script.note(stability);
        self.run(Op::Write, || self.inner.write_at(offset, data, stability))
    }

    fn append(&self, data: &[u8], stability: Stability) -> Result<u64> {
        self.script.note(stability);
        self.run(Op::Write, || self.inner.append(data, stability))
    }

    fn async_io(&self) -> Option<&dyn crate::AsyncIo> {
        // The inner file's would pass no fault.
        self.script.storage.get().map(|_| self as _)
    }

    fn reserve_range(&self, range: Range) -> Result<()> {
        self.run(Op::Resize, || self.inner.reserve_range(range))
    }

    fn flush(&self) -> Result<()> {
        self.script.note(Stability::Stable);
        self.run(Op::Flush, || self.inner.flush())
    }

    fn inner_mount(&self) -> Option<&crate::ShareMount> {
        self.inner.inner_mount()
    }

    fn sync_failures(&self) -> crate::SyncFailures {
        self.inner.sync_failures()
    }

    fn finish(&self) -> Result<()> {
        self.run(Op::Finish, || self.inner.finish())
    }

    fn set_len(&self, size: u64) -> Result<()> {
        self.run(Op::Resize, || self.inner.set_len(size))
    }

    fn allocate(&self, bytes: u64) -> Result<()> {
        self.run(Op::Resize, || self.inner.allocate(bytes))
    }

    fn free_spare_room(&self) -> Result<()> {
        self.run(Op::Resize, || self.inner.free_spare_room())
    }

    fn overwrite(&self, with: &Overwrite, stability: Stability) -> Result<()> {
        self.script.note(stability);
        self.run(Op::Overwrite, || self.inner.overwrite(with, stability))
    }

    fn metadata(&self) -> Result<Metadata> {
        self.run(Op::Metadata, || self.inner.metadata())
    }

    fn set_basic(&self, set: &SetBasic) -> Result<()> {
        self.run(Op::SetBasic, || self.inner.set_basic(set))
    }

    fn set_change_time(&self, time: smb_types::FileTime) -> Result<()> {
        self.run(Op::SetBasic, || self.inner.set_change_time(time))
    }

    fn last_change(&self) -> Result<smb_types::FileTime> {
        self.run(Op::Metadata, || self.inner.last_change())
    }

    fn mark_for_backup(&self) -> Result<()> {
        self.run(Op::SetBasic, || self.inner.mark_for_backup())
    }

    fn count_entries(&self) -> Result<usize> {
        self.run(Op::List, || self.inner.count_entries())
    }

    fn names(&self) -> Result<Vec<String>> {
        self.run(Op::List, || self.inner.names())
    }

    fn sorted_names(&self, stage: crate::ListStage) -> Result<crate::SortedNames> {
        self.run(Op::List, || self.inner.sorted_names(stage))
    }

    fn entry(&self, name: &str) -> Result<Option<DirEntry>> {
        self.run(Op::List, || self.inner.entry(name))
    }

    fn entry_by_name(&self, name: &str) -> Result<Option<DirEntry>> {
        self.run(Op::List, || self.inner.entry_by_name(name))
    }

    fn entry_no_follow(&self, name: &str, with_attributes: bool) -> Result<Option<DirEntry>> {
        self.run(Op::List, || {
            self.inner.entry_no_follow(name, with_attributes)
        })
    }

    fn ea_lengths_of(&self, name: &str) -> Result<Vec<(usize, usize)>> {
        self.run(Op::Ea, || self.inner.ea_lengths_of(name))
    }

    fn security(&self) -> Result<Security> {
        self.run(Op::Security, || self.inner.security())
    }

    fn hold(&self) -> Result<Box<dyn Debug + '_>> {
        self.inner.hold()
    }

    fn set_security_descriptor(&self, descriptor: &[u8]) -> Result<()> {
        self.run(Op::Security, || {
            self.inner.set_security_descriptor(descriptor)
        })
    }

    fn set_permissions(&self, new: &crate::NewPermissions<'_>) -> Result<()> {
        self.run(Op::Security, || self.inner.set_permissions(new))
    }

    fn set_owner(&self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Result<()> {
        self.run(Op::Security, || self.inner.set_owner(uid, gid, mode))
    }

    fn eas(&self) -> Result<Vec<Ea>> {
        self.run(Op::Ea, || self.inner.eas())
    }

    fn set_eas(&self, eas: &[Ea]) -> Result<()> {
        self.run(Op::Ea, || self.inner.set_eas(eas))
    }

    fn streams(&self) -> Result<Vec<StreamInfo>> {
        self.run(Op::Stream, || self.inner.streams())
    }

    fn zero_range(&self, range: Range) -> Result<()> {
        self.run(Op::Ranges, || self.inner.zero_range(range))
    }

    fn clear_range(&self, range: Range) -> Result<()> {
        self.run(Op::Ranges, || self.inner.clear_range(range))
    }

    fn allocated_ranges(&self, range: Range, limit: usize) -> Result<Vec<Range>> {
        self.run(Op::Ranges, || self.inner.allocated_ranges(range, limit))
    }

    fn set_sparse(&self, sparse: bool) -> Result<()> {
        self.run(Op::Ranges, || self.inner.set_sparse(sparse))
    }

    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64> {
        let source = Self::unwrapped(source);
        self.run(Op::Copy, || {
            self.inner.copy_from(offset, source, source_offset, length)
        })
    }

    fn extras(&self) -> Option<&dyn FileExtras> {
        self.inner.extras()
    }

    fn is_journaled(&self) -> bool {
        self.inner.is_journaled()
    }

    fn kernel_handle(&self) -> Option<Vec<u8>> {
        self.inner.kernel_handle()
    }

    fn file_system_id(&self) -> Result<u64> {
        self.inner.file_system_id()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
