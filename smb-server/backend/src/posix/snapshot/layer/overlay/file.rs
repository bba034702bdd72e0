//! An open file, directory or stream of the merged tree. It reads the snapshot until any node has
//! made a copy, and the copy from then on.

use std::any::Any;
use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use rustix::fs::OFlags;
use smb_types::{CreateAction, FileTime};

use super::Overlay;
use super::lookup::{Item, Step};
use crate::posix::{file::PosixFile, node::Node, shared::Shared, stream::StreamFile};
use crate::{
    AtHand, BackendError, BackendFile, DirEntry, Ea, FileExtras, FileKey, FileKind, Metadata,
    OpenHow, Opened, Overwrite, Range, RelPath, Result, Security, SetBasic, Stability, StreamInfo,
    Want,
};

#[derive(Debug)]
pub(super) struct OverlayFile {
    overlay: Overlay,
    /// As it was when it was opened.
    item: Arc<Item>,
    path: RelPath,
    stream: Option<String>,
    want: Want,
    /// `item` itself, open.
    first: Arc<dyn BackendFile>,
    /// The copy, if it was made after the open.
    copy: OnceLock<Arc<dyn BackendFile>>,
    /// The copy is known to be on disk.
    is_copy_synced: AtomicBool,
}

impl Overlay {
    fn shared_of(&self, item: &Item) -> Arc<Shared> {
        let backend = if item.at.is_some() {
            &self.upper
        } else {
            &self.lower
        };
        Arc::clone(&backend.shared)
    }

    /// Opens an item through its file descriptor, because its name may have changed.
    fn open_item(&self, item: &Item, want: Want) -> Result<Arc<dyn BackendFile>> {
        let (read, write) = match item.kind() {
            FileKind::Directory => (want.read || want.write, false),
            FileKind::File if item.is_link() => (false, false),
            FileKind::File => (want.read, want.write && item.at.is_some()),
        };
        let shared = self.shared_of(item);
        let reopen = |flags| -> Result<Node> {
            let fd = item.node.reopen(flags)?;
            Ok(shared.existing_node(fd, &item.node.path, read, write)?.0)
        };
        let node = match (read, write) {
            (false, false) => item.node.clone(),
            (true, false) => reopen(OFlags::RDONLY)?,
            (false, true) => reopen(OFlags::WRONLY)?,
            (true, true) => reopen(OFlags::RDWR)?,
        };
        Ok(Arc::new(PosixFile::new(shared, node, &item.stat)?))
    }

    fn open_stream_of(
        &self,
        item: &Item,
        stream: &str,
        how: &OpenHow,
    ) -> Result<(Arc<dyn BackendFile>, CreateAction)> {
        let (shared, node) = (self.shared_of(item), item.node.clone());
        let (file, action) = StreamFile::open(shared, node, &item.stat, stream, how)?;
        Ok((Arc::new(file), action))
    }
}

impl OverlayFile {
    /// Wraps an item that is already open.
    pub(super) fn created(
        overlay: &Overlay,
        item: Arc<Item>,
        path: &RelPath,
        first: Arc<dyn BackendFile>,
    ) -> Self {
        Self {
            overlay: overlay.clone(),
            item,
            path: path.clone(),
            stream: None,
            want: Want::READ_WRITE,
            first,
            copy: OnceLock::new(),
            is_copy_synced: AtomicBool::new(false),
        }
    }

    pub(super) fn open(
        overlay: &Overlay,
        item: Arc<Item>,
        path: &RelPath,
        want: Want,
    ) -> Result<Self> {
        let first = overlay.open_item(&item, want)?;
        Ok(Self {
            want,
            ..Self::created(overlay, item, path, first)
        })
    }

    /// Opens a stream. If `how` would change it, `item` must be in the layer.
    pub(super) fn open_stream(
        overlay: &Overlay,
        item: Arc<Item>,
        path: &RelPath,
        stream: &str,
        how: &OpenHow,
    ) -> Result<Opened> {
        let (first, action) = overlay.open_stream_of(&item, stream, how)?;
        let file = Arc::new(Self {
            stream: Some(stream.to_owned()),
            want: how.want,
            ..Self::created(overlay, item, path, first)
        });
        if file.item.at.is_none() {
            let mut open = overlay.streams.lock();
            open.retain(|other| other.strong_count() > 0);
            open.push(Arc::downgrade(&file));
        }
        Ok(Opened {
            metadata: file.metadata()?,
            path: path.clone(),
            file,
            action,
        })
    }

    pub(super) fn opened(self, action: CreateAction) -> Result<Opened> {
        Ok(Opened {
            metadata: self.metadata()?,
            path: self.path.clone(),
            file: Arc::new(self),
            action,
        })
    }

    /// The file in the layer; None while it is unchanged.
    fn in_layer(&self) -> Result<Option<&dyn BackendFile>> {
        let (None, Some(origin)) = (&self.item.at, &self.item.origin) else {
            return Ok(Some(&*self.first));
        };
        if self.copy.get().is_none()
            && let Some(copy) = self.overlay.copy_of(origin)?
        {
            let file = match &self.stream {
                Some(name) => {
                    (self.overlay)
                        .open_stream_of(&copy, name, &OpenHow::existing(self.want))?
                        .0
                }
                None => self.overlay.open_item(&copy, self.want)?,
            };
            self.copy.get_or_init(|| file);
        }
        Ok(self.copy.get().map(|file| &**file))
    }

    /// The file to read.
    pub(super) fn current(&self) -> Result<&dyn BackendFile> {
        Ok(self.in_layer()?.unwrap_or(&*self.first))
    }

    /// The file to change, which is never the snapshot's.
    fn writable(&self) -> Result<&dyn BackendFile> {
        if !self.is_copy_synced.load(Ordering::Acquire) {
            self.overlay.copy_up(&self.item)?;
            self.is_copy_synced.store(true, Ordering::Release);
        }
        let lost = || (self.item.node).error("opening a copy in a layer", rustix::io::Errno::IO);
        self.in_layer()?.ok_or_else(lost)
    }

    fn check_directory(&self) -> Result<()> {
        if self.kind() == FileKind::File {
            let path = self.path.as_str().to_owned();
            return Err(BackendError::NotADirectory { path });
        }
        Ok(())
    }

    /// The file or directory that a listing shows under a name.
    fn listed(&self, name: &str) -> Result<Option<Arc<Item>>> {
        self.check_directory()?;
        if !crate::name::is_speakable(name) {
            return Ok(None);
        }
        let Some(step) = self.overlay.look(&self.item, name)? else {
            return Ok(None);
        };
        if !step.item.is_link() {
            return Ok(Some(step.item));
        }
        // If the directory was renamed since its open, only links within it can be followed.
        let is_here = |chain: &Vec<Step>| {
            chain
                .last()
                .is_some_and(|last| last.item.key == self.item.key)
        };
        let alone = || Step {
            name: String::new(),
            item: Arc::clone(&self.item),
            is_inherited: false,
        };
        let chain = self.overlay.chain_to(&self.path).ok().filter(is_here);
        self.overlay
            .listed(chain.unwrap_or_else(|| vec![alone()]), step)
    }
}

fn extras_of(file: &dyn BackendFile) -> &dyn FileExtras {
    file.extras().expect("files of the posix backend have them")
}

/// Implements methods by those of the file that `$file` returns.
macro_rules! forward {
    ($file:ident: $(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => { $(
        fn $name(&self, $($argument: $kind),*) -> Result<$result> {
            self.$file()?.$name($($argument),*)
        }
    )* };
}

#[deny(clippy::missing_trait_methods)]
impl BackendFile for OverlayFile {
    /// The overlay opens its files by name.
    fn reopen(&self, _want: crate::Want) -> Option<Arc<dyn BackendFile>> {
        None
    }

    forward! { current:
        fn read_at(offset: u64, buffer: &mut [u8]) -> usize;
        fn read_onto(offset: u64, length: usize, out: &mut Vec<u8>) -> usize;
        fn last_change() -> FileTime;
        fn file_system_id() -> u64;
        fn eas() -> Vec<Ea>;
        fn streams() -> Vec<StreamInfo>;
        fn allocated_ranges(range: Range, limit: usize) -> Vec<Range>;
    }

    forward! { writable:
        fn write_at(offset: u64, data: &[u8], stability: Stability) -> ();
        fn append(data: &[u8], stability: Stability) -> u64;
        fn set_len(size: u64) -> ();
        fn allocate(bytes: u64) -> ();
        fn overwrite(with: &Overwrite, stability: Stability) -> ();
        fn set_basic(set: &SetBasic) -> ();
        fn set_change_time(time: FileTime) -> ();
        fn mark_for_backup() -> ();
        fn hold() -> Box<dyn Debug + '_>;
        fn set_security_descriptor(descriptor: &[u8]) -> ();
        fn set_permissions(new: &crate::NewPermissions<'_>) -> ();
        fn set_owner(uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> ();
        fn set_eas(eas: &[Ea]) -> ();
        fn zero_range(range: Range) -> ();
        fn clear_range(range: Range) -> ();
        fn set_sparse(sparse: bool) -> ();
    }

    fn key(&self) -> FileKey {
        FileKey {
            stream: self.first.key().stream,
            ..self.item.key
        }
    }

    fn kind(&self) -> FileKind {
        self.first.kind()
    }

    fn read_at_hand(&self, _offset: u64, _length: usize, _out: &mut Vec<u8>) -> AtHand {
        AtHand::Unknown
    }

    fn flush(&self) -> Result<()> {
        self.in_layer()?
            .map_or(Ok(()), |_| self.writable()?.flush())
    }

    fn inner_mount(&self) -> Option<&crate::ShareMount> {
        self.first.inner_mount()
    }

    fn sync_failures(&self) -> crate::SyncFailures {
        self.copy.get().unwrap_or(&self.first).sync_failures()
    }

    fn finish(&self) -> Result<()> {
        self.in_layer()?.map_or(Ok(()), BackendFile::finish)
    }

    fn free_spare_room(&self) -> Result<()> {
        self.in_layer()?
            .map_or(Ok(()), BackendFile::free_spare_room)
    }

    fn metadata(&self) -> Result<Metadata> {
        let copy = self.in_layer()?;
        let mut metadata = copy.unwrap_or(&*self.first).metadata()?;
        metadata.key = self.key();
        metadata.links = self.item.links(metadata.links, copy.is_some());
        Ok(metadata)
    }

    fn security(&self) -> Result<Security> {
        Ok(Security {
            key: self.item.key,
            ..self.current()?.security()?
        })
    }

    fn count_entries(&self) -> Result<usize> {
        Ok(self.names()?.len())
    }

    fn names(&self) -> Result<Vec<String>> {
        self.check_directory()?;
        if self.want == Want::PATH_ONLY {
            let path = self.path.as_str().to_owned();
            return Err(BackendError::AccessDenied { path });
        }
        self.overlay.names_of(&self.item)
    }

    fn sorted_names(&self, _: crate::ListStage) -> Result<crate::SortedNames> {
        Ok(crate::SortedNames {
            list: Arc::new(self.names()?.iter().collect()),
            cached_at: None,
        })
    }

    fn entry(&self, name: &str) -> Result<Option<DirEntry>> {
        let Some(item) = self.listed(name)? else {
            return Ok(None);
        };
        Ok(Some(DirEntry {
            name: name.to_owned(),
            metadata: item.metadata()?,
            ea_lengths: None,
        }))
    }

    fn entry_by_name(&self, name: &str) -> Result<Option<DirEntry>> {
        self.entry(name)
    }

    fn entry_no_follow(&self, name: &str, _with_attributes: bool) -> Result<Option<DirEntry>> {
        self.check_directory()?;
        let is_speakable = crate::name::is_speakable(name);
        let Some(step) = self
            .overlay
            .look(&self.item, name)?
            .filter(|_| is_speakable)
        else {
            return Ok(None);
        };
        Ok(Some(DirEntry {
            name: step.name,
            metadata: step.item.metadata()?,
            ea_lengths: None,
        }))
    }

    fn ea_lengths_of(&self, name: &str) -> Result<Vec<(usize, usize)>> {
        let eas = self.listed(name)?.map(|item| item.node.eas()).transpose()?;
        let eas = eas.into_iter().flatten();
        Ok(eas.map(|ea| (ea.name.len(), ea.value.len())).collect())
    }

    fn copy_from(
        &self,
        offset: u64,
        source: &dyn BackendFile,
        source_offset: u64,
        length: u64,
    ) -> Result<u64> {
        let (target, own) = (self.writable()?, source.as_any().downcast_ref::<Self>());
        let source = own.map_or(Ok(source), Self::current)?;
        target.copy_from(offset, source, source_offset, length)
    }

    fn extras(&self) -> Option<&dyn FileExtras> {
        Some(self)
    }

    fn async_io(&self) -> Option<&dyn crate::AsyncIo> {
        None
    }

    fn reserve_range(&self, _: Range) -> Result<()> {
        Ok(())
    }

    fn is_journaled(&self) -> bool {
        false
    }

    fn kernel_handle(&self) -> Option<Vec<u8>> {
        None
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Local programs cannot open the merged tree, so it needs no kernel locks or leases.
impl FileExtras for OverlayFile {
    fn reparse_point(&self) -> Result<Option<Vec<u8>>> {
        extras_of(self.current()?).reparse_point()
    }

    fn reparse_point_of(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let Some(item) = self.listed(name)? else {
            return Ok(None);
        };
        extras_of(&*self.overlay.open_item(&item, Want::PATH_ONLY)?).reparse_point()
    }

    fn swap_reparse_point(&self, new: Option<&[u8]>, instead_of: Option<&[u8]>) -> Result<bool> {
        extras_of(self.writable()?).swap_reparse_point(new, instead_of)
    }

    fn label(&self, label: crate::Label) -> Result<Option<Vec<u8>>> {
        extras_of(self.current()?).label(label)
    }

    fn may_fold_names(&self) -> bool {
        (self.current().ok()).is_none_or(|it| extras_of(it).may_fold_names())
    }

    fn has_checksums(&self) -> Result<bool> {
        extras_of(self.current()?).has_checksums()
    }

    fn set_checksums(&self, on: bool) -> Result<()> {
        if self.has_checksums()? == on {
            return Ok(());
        }
        extras_of(self.writable()?).set_checksums(on)
    }

    fn room(&self) -> Result<(u64, u64)> {
        extras_of(self.current()?).room()
    }
}
