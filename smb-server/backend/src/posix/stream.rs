//! An open named stream: one extended attribute of its file, as Samba's `streams_xattr` keeps it
//! (data and a closing zero byte).
//!
//! Each change rewrites the attribute while the file is held (`hold`). A stream that outgrows it
//! becomes a file in the store of large values (`large`).

use std::{
    any::Any,
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use rustix::fs::Statx;
use smb_types::CreateAction;

use super::{
    file::PosixFile,
    large::{InPlace, is_out_of_room},
    node::{Node, stream_allocation},
    shared::Shared,
};
use crate::{
    BackendError, BackendFile, DirEntry, Ea, FileKey, FileKind, Metadata, OpenHow, Overwrite,
    Range, Result, Security, SetBasic, Stability, StreamInfo, Want, WritePath,
    disposition::{Decision, when_found, when_missing},
    meta::visible_attributes,
    piecewise::copy_through,
    xname::STREAM_BYTES_MAX,
};

impl Drop for StreamFile {
    fn drop(&mut self) {
        self.shared.streams.closed(self.key.base(), &self.xattr);
    }
}

/// An open named stream.
#[derive(Debug)]
pub(super) struct StreamFile {
    shared: Arc<Shared>,
    /// The file it belongs to; security, times and EAs are that file's.
    base: PosixFile,
    key: FileKey,
    xattr: Arc<Mutex<String>>,
    path: String,
    want: Want,
    /// The file of a large stream stays open from its first change: a descriptor that is opened
    /// later may not learn of a failed write-back.
    changed: Mutex<Option<Arc<PosixFile>>>,
    /// The file of a large stream was made after this open, so no earlier copy shares it.
    is_separated: AtomicBool,
}

impl StreamFile {
    pub(super) fn open(
        shared: Arc<Shared>,
        node: Node,
        stat: &Statx,
        stream: &str,
        how: &OpenHow,
    ) -> Result<(Self, CreateAction)> {
        let path = format!("{}:{stream}", node.path);
        node.mount_at(stat)?;
        let key = node.key_of(stat).with_stream(stream);
        let (xattr, action) = {
            // The lock file is not made in a snapshot that is only read.
            let only_reads =
                shared.origin.is_some() && how.disposition == smb_types::CreateDisposition::Open;
            let _held = (!only_reads).then(|| shared.hold(&node)).transpose()?;
            match node.find_stream(stream)? {
                Some((xattr, _)) => match when_found(FileKind::File, false, how, &path)? {
                    Decision::Open => (xattr, CreateAction::Opened),
                    Decision::Overwrite(action) => {
                        node.set_value(&xattr, &[0])?;
                        (xattr, action)
                    }
                },
                None => {
                    when_missing(how, &path)?;
                    let xattr = node.name_stream(stream)?;
                    node.set_value(&xattr, &[0])?;
                    (xattr, CreateAction::Created)
                }
            }
        };
        if action != CreateAction::Opened {
            shared.sync_node(&node, how.stability)?;
        }
        let want = if action == CreateAction::Created {
            Want::READ_WRITE
        } else {
            how.want
        };
        let xattr = shared.streams.opened(node.key_of(stat), xattr);
        let base = PosixFile::new(shared.clone(), node, stat)?;
        Ok((
            Self {
                shared,
                base,
                key,
                xattr,
                path,
                want,
                changed: Mutex::default(),
                is_separated: AtomicBool::new(false),
            },
            action,
        ))
    }

    fn xattr(&self) -> String {
        self.xattr.lock().clone()
    }

    fn missing(&self) -> BackendError {
        BackendError::NotFound {
            path: self.path.clone(),
        }
    }

    /// The data, if they are in the attribute.
    fn small(&self) -> Result<Option<Vec<u8>>> {
        let mut value = self.base.node.xattr(&self.xattr())?;
        value.as_mut().map(Vec::pop);
        Ok(value)
    }

    /// The file with the data, if they are not.
    fn large(&self, to_change: bool) -> Result<Arc<PosixFile>> {
        let fd = self
            .base
            .node
            .large_value(&self.xattr(), to_change)?
            .ok_or_else(|| self.missing())?;
        let (node, stat) = self.shared.existing_node(fd, &self.path, true, to_change)?;
        let mut file = PosixFile::new(self.shared.clone(), node, &stat)?;
        let kept = self.changed.lock().clone();
        if let Some(kept) = kept.filter(|kept| kept.key() == file.key()) {
            return Ok(kept);
        }
        file.sync_errors = Arc::clone(self.base.syncs()).into();
        let file = Arc::new(file);
        if to_change {
            let _replaced = self.changed.lock().replace(Arc::clone(&file));
        }
        Ok(file)
    }

    fn size(&self) -> Result<u64> {
        self.base
            .node
            .stream_size(&self.xattr())?
            .ok_or_else(|| self.missing())
    }

    /// Changes the data, wherever they are, while no other thread or node does.
    fn change<T>(
        &self,
        stability: Stability,
        small: impl FnOnce(&mut Vec<u8>) -> Result<T>,
        large: impl FnOnce(&PosixFile) -> Result<T>,
    ) -> Result<T> {
        self.change_or_discard(true, stability, small, large)
    }

    /// Discards the data.
    fn empty(&self, stability: Stability) -> Result<()> {
        let clear = |stream: &mut Vec<u8>| {
            stream.clear();
            Ok(())
        };
        self.change_or_discard(false, stability, clear, |file| file.set_len(0))
    }

    fn change_or_discard<T>(
        &self,
        keeps_data: bool,
        stability: Stability,
        small: impl FnOnce(&mut Vec<u8>) -> Result<T>,
        large: impl FnOnce(&PosixFile) -> Result<T>,
    ) -> Result<T> {
        WritePath::Stream.trace();
        let _marked = self.base.mount.mark_change()?;
        let before = self.sync_failures();
        let held = self.shared.hold(&self.base.node)?;
        let done = match self.change_small(small)? {
            Some(done) => done,
            None => {
                self.separate(keeps_data)?;
                let file = self.large(true)?;
                let done = large(&file)?;
                // Some file systems show a change to other nodes only after a close.
                file.finish()?;
                done
            }
        };
        drop(held);
        if stability == Stability::Stable {
            self.flush()?;
            self.sync_failures().check_since(before, &self.path)?;
        }
        Ok(done)
    }

    /// Before this open first changes a large stream, gives the stream a new file.
    fn separate(&self, keeps_data: bool) -> Result<()> {
        if !self.is_separated.load(Relaxed) {
            // A stream that is gone gets no annex.
            self.size()?;
            let xattr = &self.xattr();
            (self.base.node).renew_annex(Some(InPlace { xattr, keeps_data }))?;
            self.is_separated.store(true, Relaxed);
        }
        Ok(())
    }

    /// None: the data are a large value, now at the latest, and were not changed.
    fn change_small<T>(&self, change: impl FnOnce(&mut Vec<u8>) -> Result<T>) -> Result<Option<T>> {
        let Some(before) = self.small()? else {
            return Ok(None);
        };
        let (node, mut data) = (&self.base.node, before.clone());
        let closed = |data: &[u8]| [data, &[0]].concat();
        match change(&mut data)
            .and_then(|done| node.set_xattr(&self.xattr(), &closed(&data)).map(|()| done))
        {
            Err(error) if is_out_of_room(&error) => {
                node.set_large(&self.xattr(), &closed(&before))?;
                self.is_separated.store(true, Relaxed);
                Ok(None)
            }
            done => done.map(Some),
        }
    }

    fn bounded(&self, end: Option<u64>) -> Result<usize> {
        match end {
            Some(end) if end <= STREAM_BYTES_MAX => {
                Ok(usize::try_from(end).expect("at most 64 KiB"))
            }
            _ => Err(BackendError::TooLarge {
                path: self.path.clone(),
                what: "stream",
            }),
        }
    }

    fn check_writable(&self) -> Result<()> {
        if self.want.write {
            Ok(())
        } else {
            Err(BackendError::AccessDenied {
                path: self.path.clone(),
            })
        }
    }

    fn put(&self, stream: &mut Vec<u8>, offset: u64, data: &[u8]) -> Result<()> {
        let end = self.bounded(offset.checked_add(data.len() as u64))?;
        if data.is_empty() {
            return Ok(());
        }
        if stream.len() < end {
            stream.resize(end, 0);
        }
        stream[end - data.len()..end].copy_from_slice(data);
        Ok(())
    }
}

impl BackendFile for StreamFile {
    fn key(&self) -> FileKey {
        self.key
    }

    fn kind(&self) -> FileKind {
        FileKind::File
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        if !self.want.read {
            return Err(BackendError::AccessDenied {
                path: self.path.clone(),
            });
        }
        let Some(data) = self.small()? else {
            return self.large(false)?.read_at(offset, buffer);
        };
        let rest = usize::try_from(offset)
            .ok()
            .and_then(|o| data.get(o..))
            .unwrap_or_default();
        let n = rest.len().min(buffer.len());
        buffer[..n].copy_from_slice(&rest[..n]);
        Ok(n)
    }

    fn write_at(&self, offset: u64, data: &[u8], stability: Stability) -> Result<()> {
        self.check_writable()?;
        self.change(
            stability,
            |stream| self.put(stream, offset, data),
            |file| file.write_at(offset, data, Stability::Cached),
        )
    }

    fn append(&self, data: &[u8], stability: Stability) -> Result<u64> {
        self.check_writable()?;
        self.change(
            stability,
            |stream| {
                let end = stream.len() as u64;
                self.put(stream, end, data)?;
                Ok(end)
            },
            |file| {
                let end = file.metadata()?.size;
                file.write_at(end, data, Stability::Cached).map(|()| end)
            },
        )
    }

    fn flush(&self) -> Result<()> {
        match self.large(false) {
            Err(BackendError::NotFound { .. }) => {}
            large => large?.flush()?,
        }
        self.base.flush()
    }

    fn inner_mount(&self) -> Option<&crate::ShareMount> {
        self.base.inner_mount()
    }

    fn sync_failures(&self) -> crate::SyncFailures {
        self.base.sync_failures()
    }

    fn set_len(&self, size: u64) -> Result<()> {
        if size == 0 {
            return self.empty(Stability::Cached);
        }
        self.change(
            Stability::Cached,
            |stream| {
                stream.resize(self.bounded(Some(size))?, 0);
                Ok(())
            },
            |file| file.set_len(size),
        )
    }

    fn allocate(&self, bytes: u64) -> Result<()> {
        // Nothing can be reserved; only a cut has an effect.
        if bytes < self.size()? {
            self.set_len(bytes)
        } else {
            Ok(())
        }
    }

    fn overwrite(&self, _with: &Overwrite, stability: Stability) -> Result<()> {
        self.empty(stability)
    }

    fn metadata(&self) -> Result<Metadata> {
        let size = self.size()?;
        let base = self.base.metadata()?;
        let attributes = visible_attributes(base.attributes, FileKind::File);
        Ok(Metadata {
            key: self.key,
            kind: FileKind::File,
            size,
            allocation: stream_allocation(size),
            attributes,
            ..base
        })
    }

    fn set_basic(&self, set: &SetBasic) -> Result<()> {
        self.base.set_basic(set)
    }

    fn set_change_time(&self, time: smb_types::FileTime) -> Result<()> {
        self.base.set_change_time(time)
    }

    fn last_change(&self) -> Result<smb_types::FileTime> {
        self.base.last_change()
    }

    fn mark_for_backup(&self) -> Result<()> {
        self.base.mark_for_backup()
    }

    fn names(&self) -> Result<Vec<String>> {
        Err(BackendError::NotADirectory {
            path: self.path.clone(),
        })
    }

    fn ea_lengths_of(&self, _name: &str) -> Result<Vec<(usize, usize)>> {
        Err(BackendError::NotADirectory {
            path: self.path.clone(),
        })
    }

    fn entry(&self, _name: &str) -> Result<Option<DirEntry>> {
        Err(BackendError::NotADirectory {
            path: self.path.clone(),
        })
    }

    fn security(&self) -> Result<Security> {
        self.base.security()
    }

    fn set_permissions(&self, new: &crate::NewPermissions<'_>) -> Result<()> {
        self.base.set_permissions(new)
    }

    fn hold(&self) -> Result<Box<dyn Debug + '_>> {
        self.base.hold()
    }

    fn set_owner(&self, uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> Result<()> {
        self.base.set_owner(uid, gid, mode)
    }

    fn eas(&self) -> Result<Vec<Ea>> {
        self.base.eas()
    }

    fn set_eas(&self, eas: &[Ea]) -> Result<()> {
        self.base.set_eas(eas)
    }

    fn streams(&self) -> Result<Vec<StreamInfo>> {
        self.base.streams()
    }

    fn zero_range(&self, range: Range) -> Result<()> {
        self.check_writable()?;
        self.change(
            Stability::Cached,
            |stream| {
                let end = range
                    .offset
                    .saturating_add(range.length)
                    .min(stream.len() as u64);
                if range.offset < end {
                    let (from, to) = (self.bounded(Some(range.offset))?, self.bounded(Some(end))?);
                    stream[from..to].fill(0);
                }
                Ok(())
            },
            |file| file.zero_range(range),
        )
    }

    fn clear_range(&self, range: Range) -> Result<()> {
        self.zero_range(range)
    }

    fn allocated_ranges(&self, range: Range, limit: usize) -> Result<Vec<Range>> {
        let end = range.offset.saturating_add(range.length).min(self.size()?);
        if range.offset >= end || limit == 0 {
            return Ok(Vec::new());
        }
        Ok(vec![Range {
            offset: range.offset,
            length: end - range.offset,
        }])
    }

    fn set_sparse(&self, _sparse: bool) -> Result<()> {
        Err(BackendError::NotSupported {
            op: "a sparse stream",
            path: self.path.clone(),
        })
    }

    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64> {
        copy_through(self, offset, source, source_offset, length)
    }

    fn extras(&self) -> Option<&dyn crate::FileExtras> {
        self.base.extras()
    }

    fn file_system_id(&self) -> Result<u64> {
        self.base.file_system_id()
    }

    fn kernel_handle(&self) -> Option<Vec<u8>> {
        self.base.kernel_handle()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
