//! A file with a cache, whose calls fail by halves.

use std::{any::Any, collections::BTreeSet, fmt::Debug, io, sync::Arc};

use parking_lot::Mutex;
use smb_types::FileTime;

use crate::{
    BackendError, BackendFile, DirEntry, Ea, FileKey, FileKind, Metadata, Overwrite, Range, Result,
    Security, SetBasic, Stability, StreamInfo, journal::BlockedData,
};

const SECTOR: usize = 512;

/// What happens around a call.
pub(super) trait Schedule: Send + Sync + Debug {
    fn below(&self, bound: usize) -> usize;
    /// Lets other work run, and tells whether the call fails.
    fn interrupt(&self) -> bool;
    /// The node is dead: its calls have no effect.
    fn is_fenced(&self) -> bool;
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) visible: Vec<u8>,
    pub(super) stable: Vec<u8>,
    dirty: BTreeSet<usize>,
    /// The change time, which counts the changes.
    pub(super) changes: u64,
}

impl Contents {
    /// As in Linux, a failed write-back leaves its pages visible and clean.
    fn write_back(&mut self, mut arrives: impl FnMut() -> bool) {
        if arrives() {
            self.stable.resize(self.visible.len(), 0);
        }
        for sector in std::mem::take(&mut self.dirty) {
            let range = sector * SECTOR..self.visible.len().min((sector + 1) * SECTOR);
            if !range.is_empty() && arrives() {
                put(&mut self.stable, range.start, &self.visible[range]);
            }
        }
    }

    pub(super) fn lose_power(&mut self, arrives: impl FnMut() -> bool) {
        self.write_back(arrives);
        self.visible.clone_from(&self.stable);
    }
}

pub(super) fn put(file: &mut Vec<u8>, offset: usize, data: &[u8]) {
    file.extend_from_slice(&vec![0; (offset + data.len()).saturating_sub(file.len())]);
    file[offset..][..data.len()].copy_from_slice(data);
}

pub(super) fn get(file: &[u8], offset: u64, buffer: &mut [u8]) -> usize {
    io::Read::read(&mut file.get(offset as usize..).unwrap_or_default(), buffer).unwrap()
}

#[derive(Debug)]
pub(super) struct File {
    pub(super) contents: Arc<Mutex<Contents>>,
    pub(super) schedule: Arc<dyn Schedule>,
    pub(super) metadata: Metadata,
}

impl File {
    fn call<R>(&self, stability: Stability, work: impl FnOnce(&mut Contents) -> R) -> Result<R> {
        let fails = self.schedule.interrupt();
        let result = (!self.schedule.is_fenced()).then(|| {
            let mut contents = self.contents.lock();
            let result = work(&mut contents);
            if stability == Stability::Stable {
                contents.write_back(|| !fails || self.schedule.below(2) == 0);
            }
            result
        });
        let fails = self.schedule.interrupt() || fails;
        result.filter(|_| !fails).ok_or_else(|| BackendError::Io {
            op: "a call",
            path: String::new(),
            source: io::ErrorKind::Other.into(),
        })
    }
}

impl BlockedData for File {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.fill(0);
        self.call(Stability::Cached, |it| _ = get(&it.stable, offset, buffer))
            .map_err(io::Error::other)
    }
}

macro_rules! unused {
    ($($name:ident($($argument:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $(_: $argument),*) -> $result { unreachable!(stringify!($name)) })*
    };
}

impl BackendFile for File {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        self.call(Stability::Cached, |it| get(&it.visible, offset, buffer))
    }

    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()> {
        let offset = offset as usize;
        self.call(stability, |it| {
            it.changes += 1;
            put(&mut it.visible, offset, data);
            it.dirty
                .extend(offset / SECTOR..(offset + data.len()).div_ceil(SECTOR));
        })
    }

    fn zero_range(&self, range: Range) -> Result<()> {
        self.write_at(
            range.offset,
            &vec![0; range.length as usize],
            Stability::Cached,
        )
    }

    fn set_len(&self, size: u64) -> Result<()> {
        self.call(Stability::Cached, |it| {
            it.changes += 1;
            it.visible.resize(size as usize, 0);
        })
    }

    fn flush(&self) -> Result<()> {
        self.call(Stability::Stable, |_| ())
    }

    fn metadata(&self) -> Result<Metadata> {
        let contents = self.contents.lock();
        Ok(Metadata {
            size: contents.visible.len() as u64,
            change: FileTime(contents.changes),
            ..self.metadata
        })
    }

    fn key(&self) -> FileKey {
        self.metadata.key
    }

    unused! {
        kind() -> FileKind;
        append(&[u8], Stability) -> Result<u64>;
        allocate(u64) -> Result<()>;
        overwrite(&Overwrite, Stability) -> Result<()>;
        set_basic(&SetBasic) -> Result<()>;
        names() -> Result<Vec<String>>;
        entry(&str) -> Result<Option<DirEntry>>;
        ea_lengths_of(&str) -> Result<Vec<(usize, usize)>>;
        security() -> Result<Security>;
        hold() -> Result<Box<dyn Debug + '_>>;
        set_permissions(&crate::NewPermissions<'_>) -> Result<()>;
        set_owner(Option<u32>, Option<u32>, Option<u32>) -> Result<()>;
        eas() -> Result<Vec<Ea>>;
        set_eas(&[Ea]) -> Result<()>;
        streams() -> Result<Vec<StreamInfo>>;
        allocated_ranges(Range, usize) -> Result<Vec<Range>>;
        set_sparse(bool) -> Result<()>;
        copy_from(u64, &dyn BackendFile, u64, u64) -> Result<u64>;
        as_any() -> &dyn Any;
    }
}
