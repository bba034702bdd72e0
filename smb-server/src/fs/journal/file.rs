//! The file below a handle that was reclaimed through a journal. A call that the journal cannot
//! answer waits for the merge. After the merge, every call goes to the real file.

use std::{any::Any, fmt::Debug, sync::Arc, time::Duration};

use parking_lot::Mutex;
use smb_backend::{
    AsyncIo, AtHand, BackendFile, DirEntry, Ea, FileExtras, FileKey, FileKind, Metadata, Overwrite,
    Range, Result, Security, SetBasic, Stability, StreamInfo, SyncFailures,
    journal::{Change, Journal},
};
use smb_types::{FileTime, NtStatus};

use crate::{blocking::waiting, error::refused_by_file, state::journals::LocalJournal};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct JournaledFile {
    key: FileKey,
    pub(super) journal: Arc<Journal>,
    pub(super) local: Arc<LocalJournal>,
    /// Keeps the journal at this node until an open takes that over.
    user: Mutex<Option<Arc<()>>>,
}

/// What keeps the journal of a file at this node. It must end with the open: the file of a
/// disconnected client is closed later, behind others whose close may hang.
pub(in crate::fs) fn take_user(file: &dyn BackendFile) -> Option<Arc<()>> {
    JournaledFile::of(file)?.user.lock().take()
}

impl JournaledFile {
    /// None: the journal is not loaded yet, is closed, or is only merged.
    pub(super) fn new(local: &Arc<LocalJournal>) -> Option<Self> {
        let journal = Arc::clone(local.journal.get()?);
        Some(Self {
            key: journal.metadata()?.key,
            journal,
            local: Arc::clone(local),
            user: Mutex::new(Some(Arc::clone(&local.users))),
        })
    }

    /// None: it is another kind of file, or is merged.
    pub(super) fn of(file: &dyn BackendFile) -> Option<&Self> {
        file.as_any().downcast_ref()
    }

    fn merged(&self) -> Option<&dyn BackendFile> {
        self.local.merged.get().map(|file| &**file)
    }

    /// Asks the journal until it answers. None: it is merged.
    fn ask<R>(&self, mut call: impl FnMut(&Journal) -> Option<R>) -> Result<Option<R>> {
        while self.merged().is_none() {
            // A merged journal is closed after its real file is set.
            if self.journal.is_closed() && self.merged().is_none() {
                // The client reclaims its handle, and repeats the request.
                return Err(refused_by_file(NtStatus::CONNECTION_DISCONNECTED));
            }
            if let Some(answer) = waiting(|| call(&self.journal)) {
                return Ok(Some(answer));
            }
            waiting(|| self.journal.wait(RETRY_PAUSE));
        }
        Ok(None)
    }

    fn real(&self) -> Result<&dyn BackendFile> {
        self.ask(|_| None::<()>)?;
        Ok(self.merged().expect("nothing else ends that wait"))
    }

    /// Succeeds as soon as `is_done` does, or calls the real file after the merge.
    fn either(
        &self,
        is_done: impl Fn(&Journal) -> bool,
        call: impl FnOnce(&dyn BackendFile) -> Result<()>,
    ) -> Result<()> {
        self.ask(|journal| is_done(journal).then_some(()))?
            .map_or_else(|| call(self.real()?), Ok)
    }
}

impl BackendFile for JournaledFile {
    fn key(&self) -> FileKey {
        self.key
    }

    fn kind(&self) -> FileKind {
        FileKind::File
    }

    fn metadata(&self) -> Result<Metadata> {
        self.ask(Journal::metadata)?
            .map_or_else(|| self.real()?.metadata(), Ok)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        self.ask(|journal| journal.read_at(offset, buffer))?
            .map_or_else(|| self.real()?.read_at(offset, buffer), Ok)
    }

    fn read_at_hand(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> AtHand {
        self.merged().map_or(AtHand::Unknown, |file| {
            file.read_at_hand(offset, length, out)
        })
    }

    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()> {
        self.either(
            |it| data.is_empty() || it.record(Change::Write(offset, data)),
            |it| it.write_at(offset, data, stability),
        )
    }

    fn zero_range(&self, range: Range) -> Result<()> {
        self.either(
            |it| it.record(Change::Zero(range)),
            |it| it.zero_range(range),
        )
    }

    fn set_len(&self, size: u64) -> Result<()> {
        self.either(|it| it.record(Change::Grow(size)), |it| it.set_len(size))
    }

    // CephFS reserves no space, so the next four calls have none to keep, take or free.
    fn clear_range(&self, range: Range) -> Result<()> {
        self.either(
            |it| it.record(Change::Zero(range)),
            |it| it.clear_range(range),
        )
    }

    fn allocate(&self, bytes: u64) -> Result<()> {
        let fits = |it: &Journal| {
            it.metadata().is_some_and(|now| now.size <= bytes) && Some(bytes) <= it.size_max()
        };
        self.either(fits, |it| it.allocate(bytes))
    }

    fn reserve_range(&self, range: Range) -> Result<()> {
        let end = range.offset.saturating_add(range.length);
        self.either(
            |it| Some(end) <= it.size_max(),
            |it| it.reserve_range(range),
        )
    }

    fn free_spare_room(&self) -> Result<()> {
        self.either(|_| true, BackendFile::free_spare_room)
    }

    // Every change in the journal is stable.
    fn flush(&self) -> Result<()> {
        self.either(|_| true, BackendFile::flush)
    }

    fn finish(&self) -> Result<()> {
        self.either(|_| true, BackendFile::finish)
    }

    // The merge sets the mark.
    fn mark_for_backup(&self) -> Result<()> {
        self.either(|_| true, BackendFile::mark_for_backup)
    }

    fn sync_failures(&self) -> SyncFailures {
        self.merged()
            .map(BackendFile::sync_failures)
            .unwrap_or_default()
    }

    fn async_io(&self) -> Option<&dyn AsyncIo> {
        self.merged()?.async_io()
    }

    fn kernel_handle(&self) -> Option<Vec<u8>> {
        self.merged()?.kernel_handle()
    }

    fn extras(&self) -> Option<&dyn FileExtras> {
        self.real().ok()?.extras()
    }

    fn is_journaled(&self) -> bool {
        self.merged().is_none()
    }

    fn as_any(&self) -> &dyn Any {
        self.merged().map_or(self, BackendFile::as_any)
    }

    fn append(&self, data: &[u8], stability: Stability) -> Result<u64> {
        self.real()?.append(data, stability)
    }

    fn overwrite(&self, with: &Overwrite, stability: Stability) -> Result<()> {
        self.real()?.overwrite(with, stability)
    }

    fn set_basic(&self, set: &SetBasic) -> Result<()> {
        self.real()?.set_basic(set)
    }

    fn set_change_time(&self, time: FileTime) -> Result<()> {
        self.real()?.set_change_time(time)
    }

    fn last_change(&self) -> Result<FileTime> {
        self.real()?.last_change()
    }

    fn names(&self) -> Result<Vec<String>> {
        self.real()?.names()
    }

    fn entry(&self, name: &str) -> Result<Option<DirEntry>> {
        self.real()?.entry(name)
    }

    fn ea_lengths_of(&self, name: &str) -> Result<Vec<(usize, usize)>> {
        self.real()?.ea_lengths_of(name)
    }

    fn security(&self) -> Result<Security> {
        self.real()?.security()
    }

    fn hold(&self) -> Result<Box<dyn Debug + '_>> {
        self.real()?.hold()
    }

    fn set_permissions(&self, new: &smb_backend::NewPermissions<'_>) -> Result<()> {
        self.real()?.set_permissions(new)
    }

    fn set_owner(&self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Result<()> {
        self.real()?.set_owner(uid, gid, mode)
    }

    fn eas(&self) -> Result<Vec<Ea>> {
        self.real()?.eas()
    }

    fn set_eas(&self, eas: &[Ea]) -> Result<()> {
        self.real()?.set_eas(eas)
    }

    fn streams(&self) -> Result<Vec<StreamInfo>> {
        self.real()?.streams()
    }

    fn allocated_ranges(&self, range: Range, limit: usize) -> Result<Vec<Range>> {
        self.real()?.allocated_ranges(range, limit)
    }

    fn set_sparse(&self, sparse: bool) -> Result<()> {
        self.real()?.set_sparse(sparse)
    }

    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64> {
        self.real()?
            .copy_from(offset, source, source_offset, length)
    }
}
