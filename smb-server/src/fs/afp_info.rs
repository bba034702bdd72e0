//! The stream AFP_AfpInfo as macOS serves it. It always has 60 bytes, and is read and written from
//! its start whatever the offset. Finder info of all zeros deletes it.

use std::{any::Any, fmt::Debug, sync::Arc};

use smb_backend::{
    AtHand, BackendFile, DirEntry, Ea, FileExtras, FileKey, FileKind, Metadata, Overwrite, Range,
    Result, Security, SetBasic, Stability, StreamInfo,
};
use smb_types::{FileTime, NtStatus};

use crate::{
    apple::{AFP_INFO_BYTES, AFP_INFO_START, FINDER_INFO, afp_info_of},
    error::refused_by_file,
};

const SIZE: u64 = AFP_INFO_BYTES as u64;

/// Wraps the stream as it is stored.
#[derive(Debug)]
pub(super) struct AfpInfo(pub(super) Arc<dyn BackendFile>);

fn invalid<T>() -> Result<T> {
    Err(refused_by_file(NtStatus::INVALID_PARAMETER))
}

/// Passes methods on to the stored stream.
macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $kind),*) -> $result {
            self.0.$name($($argument),*)
        })*
    };
}

#[deny(clippy::missing_trait_methods)]
impl BackendFile for AfpInfo {
    /// No walk ends at a stream.
    fn reopen(&self, _want: smb_backend::Want) -> Option<Arc<dyn BackendFile>> {
        None
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        if offset > SIZE {
            return Ok(0);
        }
        let mut info = [0; AFP_INFO_BYTES];
        if self.0.read_at(0, &mut info)? < AFP_INFO_BYTES {
            info = afp_info_of(&[0; 32]);
        }
        let count = buffer.len().min(AFP_INFO_BYTES);
        buffer[..count].copy_from_slice(&info[..count]);
        Ok(count)
    }

    fn read_onto(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> Result<usize> {
        let mut info = [0; AFP_INFO_BYTES];
        let count = self.read_at(offset, &mut info)?.min(length);
        out.extend_from_slice(&info[..count]);
        Ok(count)
    }

    fn read_at_hand(&self, _: u64, _: usize, _: &mut Vec<u8>) -> AtHand {
        AtHand::Unknown
    }

    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()> {
        if !data.starts_with(&AFP_INFO_START[..3]) || (offset != 0 && data.len() < AFP_INFO_BYTES) {
            return invalid();
        }
        if data.len() <= FINDER_INFO.start {
            return Ok(());
        }
        if !data.starts_with(AFP_INFO_START) {
            return invalid();
        }
        let mut info = data[..data.len().min(AFP_INFO_BYTES)].to_vec();
        info.resize(AFP_INFO_BYTES, 0);
        let is_deleted = info[FINDER_INFO].iter().all(|byte| *byte == 0);
        if !is_deleted {
            self.0.write_at(0, &info, Stability::Cached)?;
        }
        self.0.set_len(if is_deleted { 0 } else { SIZE })?;
        match stability {
            Stability::Stable => self.0.flush(),
            Stability::Cached => Ok(()),
        }
    }

    fn append(&self, data: &[u8], stability: Stability) -> Result<u64> {
        self.write_at(SIZE, data, stability).map(|()| 0)
    }

    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        from: u64,
        length: u64,
    ) -> Result<u64> {
        if length > SIZE {
            return invalid();
        }
        let mut data = Vec::new();
        let count =
            source.read_onto(from, usize::try_from(length).expect("60 bytes"), &mut data)?;
        self.write_at(offset, &data, Stability::Cached)?;
        Ok(count as u64)
    }

    fn set_len(&self, size: u64) -> Result<()> {
        if size > SIZE {
            return Err(refused_by_file(NtStatus::ALLOTTED_SPACE_EXCEEDED));
        }
        Ok(())
    }

    fn zero_range(&self, _: Range) -> Result<()> {
        invalid()
    }

    fn clear_range(&self, _: Range) -> Result<()> {
        invalid()
    }

    fn metadata(&self) -> Result<Metadata> {
        Ok(Metadata {
            size: SIZE,
            ..self.0.metadata()?
        })
    }

    fn async_io(&self) -> Option<&dyn smb_backend::AsyncIo> {
        None
    }

    fn reserve_range(&self, _: Range) -> Result<()> {
        Ok(())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    forward! {
        fn key() -> FileKey;
        fn kind() -> FileKind;
        fn flush() -> Result<()>;
        fn sync_failures() -> smb_backend::SyncFailures;
        fn inner_mount() -> Option<&smb_backend::ShareMount>;
        fn finish() -> Result<()>;
        fn allocate(bytes: u64) -> Result<()>;
        fn free_spare_room() -> Result<()>;
        fn overwrite(with: &Overwrite, stability: Stability) -> Result<()>;
        fn set_basic(set: &SetBasic) -> Result<()>;
        fn set_change_time(time: FileTime) -> Result<()>;
        fn last_change() -> Result<FileTime>;
        fn mark_for_backup() -> Result<()>;
        fn names() -> Result<Vec<String>>;
        fn sorted_names(stage: smb_backend::ListStage) -> Result<smb_backend::SortedNames>;
        fn count_entries() -> Result<usize>;
        fn entry(name: &str) -> Result<Option<DirEntry>>;
        fn entry_by_name(name: &str) -> Result<Option<DirEntry>>;
        fn entry_no_follow(name: &str, with_attributes: bool) -> Result<Option<DirEntry>>;
        fn ea_lengths_of(name: &str) -> Result<Vec<(usize, usize)>>;
        fn security() -> Result<Security>;
        fn hold() -> Result<Box<dyn Debug + '_>>;
        fn set_security_descriptor(descriptor: &[u8]) -> Result<()>;
        fn set_permissions(new: &smb_backend::NewPermissions<'_>) -> Result<()>;
        fn set_owner(uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Result<()>;
        fn eas() -> Result<Vec<Ea>>;
        fn set_eas(eas: &[Ea]) -> Result<()>;
        fn streams() -> Result<Vec<StreamInfo>>;
        fn allocated_ranges(range: Range, limit: usize) -> Result<Vec<Range>>;
        fn set_sparse(sparse: bool) -> Result<()>;
        fn is_journaled() -> bool;
        fn kernel_handle() -> Option<Vec<u8>>;
        fn file_system_id() -> Result<u64>;
        fn extras() -> Option<&dyn FileExtras>;
    }
}
