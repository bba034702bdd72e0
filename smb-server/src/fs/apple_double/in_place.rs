//! Shows Samba's Apple metadata as streams of its file, without changing the disk. All calls block.

use std::{
    any::Any,
    fmt::Debug,
    sync::{Arc, OnceLock},
};

use persistence_model::{Open as OpenRecord, State};
use smb_backend::{
    AtHand, BackendError, BackendFile, DirEntry, Ea, FileExtras, FileKey, FileKind, Metadata,
    OpenHow, Overwrite, Range, RelPath, Result, Security, SetBasic, Stability, StreamInfo, Want,
    name::eq_ignore_case,
};
use smb_types::{AccessMask, FileAttributes, FileTime, NtStatus, ShareAccess};

use super::{
    is_of_client, record_key,
    source::{Contents, Data, Sources, Stream, if_present},
};
use crate::{
    access::{Asker, Names, Verdict},
    error::refused_by_file,
    state::open_path::split_recorded,
    store::StoreExt as _,
};

/// The streams that a client sees in Samba's formats. A stream that the file itself has hides the
/// one of the same name here, so callers look here first: a conversion between the two looks then
/// hides nothing.
#[derive(Default)]
pub(crate) struct InPlace {
    /// Each stream with the `._` file that holds it.
    streams: Vec<(Stream, Option<Arc<dyn BackendFile>>)>,
    file: Option<Arc<dyn BackendFile>>,
    path: RelPath,
}

impl InPlace {
    /// Empty on a share without Apple's rules.
    pub(crate) fn of(asker: &Asker, path: &RelPath) -> Result<Self> {
        if !asker.features().apple {
            return Ok(Self::default());
        }
        Self::load(asker.names(), path, |file, companion| {
            let verdict = Verdict::for_client(asker, file, companion);
            verdict.is_trusted && verdict.is_readable
        })
    }

    /// For a handle that is reclaimed: its permissions were checked when it was opened.
    pub(crate) fn of_record(names: &Names, path: &RelPath) -> Result<Self> {
        Self::load(names, path, |_, _| true)
    }

    fn load(
        names: &Names,
        path: &RelPath,
        is_visible: impl FnOnce(&Security, &Security) -> bool,
    ) -> Result<Self> {
        let Some(Sources { file, companion }) = names.read(path, Sources::find)? else {
            return Ok(Self::default());
        };
        let attribute = if_present(Contents::of_attribute(&*file.file))?.flatten();
        let of_attribute = attribute.into_iter().flat_map(|contents| contents.streams);
        let mut streams: Vec<_> = of_attribute.map(|stream| (stream, None)).collect();
        if let Some(companion) = companion.map(|opened| opened.file)
            && is_visible(&file.file.security()?, &companion.security()?)
            && let Some(mut contents) = Contents::of_companion(&companion)?
        {
            let is_taken = |name: &str| streams.iter().any(|(stream, _)| stream.name == name);
            contents.streams.retain(|stream| !is_taken(&stream.name));
            let of_companion = contents.streams.into_iter();
            streams.extend(of_companion.map(|stream| (stream, Some(Arc::clone(&companion)))));
        }
        Ok(Self {
            streams,
            file: Some(file.file),
            path: path.snapshot().map_or(file.path.clone(), |(time_s, _)| {
                file.path.in_snapshot(time_s)
            }),
        })
    }

    /// The file's own streams, and behind them those that they do not hide.
    pub(crate) fn beside(&self, mut own: Vec<StreamInfo>) -> Vec<StreamInfo> {
        let count = own.len();
        for (Stream { name, data }, _) in &self.streams {
            if !own[..count].iter().any(|it| eq_ignore_case(&it.name, name)) {
                own.push(StreamInfo {
                    name: name.clone(),
                    size: data.size(),
                    allocation: data.size(),
                });
            }
        }
        own
    }

    /// Empty if the path has led to another file.
    pub(crate) fn only_of(self, key: FileKey) -> Self {
        let is_same = |it: &Self| {
            it.file
                .as_ref()
                .is_some_and(|file| file.key() == key.base())
        };
        Some(self).filter(is_same).unwrap_or_default()
    }

    fn find(&self, name: &str) -> Option<&(Stream, Option<Arc<dyn BackendFile>>)> {
        (self.streams.iter()).find(|(stream, _)| eq_ignore_case(&stream.name, name))
    }

    /// Opens a stream.
    pub(crate) fn open(&self, names: &Arc<Names>, name: &str) -> Option<InPlaceStream> {
        let (stream, companion) = self.find(name)?.clone();
        Some(InPlaceStream {
            names: Arc::clone(names),
            base: self.file.clone()?,
            path: self.path.clone(),
            stream,
            companion,
            converted: OnceLock::new(),
        })
    }
}

/// An open stream that is read from a `._` file or from Netatalk's attribute. It continues on the
/// file's own stream as soon as that exists, and refuses changes before.
#[derive(Debug)]
pub(crate) struct InPlaceStream {
    names: Arc<Names>,
    base: Arc<dyn BackendFile>,
    path: RelPath,
    stream: Stream,
    companion: Option<Arc<dyn BackendFile>>,
    converted: OnceLock<Arc<dyn BackendFile>>,
}

impl InPlaceStream {
    /// The stream's name as it is stored.
    pub(crate) fn name(&self) -> &str {
        &self.stream.name
    }

    /// The path of its file as it is spelled on disk.
    pub(crate) fn path(&self) -> &RelPath {
        &self.path
    }

    pub(super) fn is_in_place(&self) -> bool {
        self.converted.get().is_none()
    }

    fn error_path(&self) -> String {
        format!("{}:{}", self.path, self.name())
    }

    /// The file's own stream, if it exists by now.
    fn converted(&self) -> Result<Option<&Arc<dyn BackendFile>>> {
        let is_this = |stream: &StreamInfo| eq_ignore_case(&stream.name, self.name());
        if self.converted.get().is_some() || !self.base.streams()?.iter().any(is_this) {
            return Ok(self.converted.get());
        }
        let want = if self.path.snapshot().is_some() || !self.names.capabilities().writable {
            Want::READ
        } else {
            Want::READ_WRITE
        };
        for path in [self.path.clone()].into_iter().chain(self.recorded_paths()) {
            let open = |fs: &dyn smb_backend::Backend, path: &RelPath| {
                fs.open_stream(path, self.name(), &OpenHow::existing(want))
            };
            let opened = if_present(self.names.read(&path, open))?;
            if let Some(opened) = opened.filter(|opened| opened.metadata.key == self.key()) {
                return Ok(Some(self.converted.get_or_init(|| opened.file)));
            }
        }
        let path = self.error_path();
        Err(BackendError::KeyMismatch { path })
    }

    /// The file may have been renamed since the stream was opened.
    fn recorded_paths(&self) -> Vec<RelPath> {
        self.names.store().with_state(|state| {
            let paths = opens_of(state, self.key()).map(|open| split_recorded(&open.path));
            paths.flatten().map(|(path, _)| path).collect()
        })
    }

    fn writable(&self) -> Result<&Arc<dyn BackendFile>> {
        self.converted()?.ok_or_else(|| BackendError::AccessDenied {
            path: self.error_path(),
        })
    }

    /// The data as the `._` file has them now: a client may have saved it again.
    fn data(&self) -> Result<Data> {
        let Some(companion) = &self.companion else {
            return Ok(self.stream.data.clone());
        };
        let contents = Contents::of_companion(companion)?;
        let stream = contents.as_ref().and_then(|all| all.stream(self.name()));
        Ok(stream.map_or(Data::Bytes(Vec::new()), |stream| stream.data.clone()))
    }

    /// SHARING_VIOLATION while a client writes or locks the `._` file, or does not share reading.
    fn check_sharing(&self) -> Result<()> {
        let writes = AccessMask::WRITE_DATA | AccessMask::APPEND_DATA;
        let is_refused = |state: &State, companion: &Arc<dyn BackendFile>| {
            opens_of(state, companion.key()).any(|open| {
                let is_unshared = open.granted_access.contains(AccessMask::READ_DATA)
                    && !open.share_access.contains(ShareAccess::READ);
                is_of_client(open)
                    && (is_unshared
                        || open.granted_access.intersects(writes)
                        || state.locks(open.id).any(|lock| lock.exclusive))
            })
        };
        let companion = self.companion.as_ref();
        if !(self.names.store()).with_state(|state| companion.is_some_and(|c| is_refused(state, c)))
        {
            return Ok(());
        }
        Err(refused_by_file(NtStatus::SHARING_VIOLATION))
    }
}

pub(super) fn opens_of(state: &State, key: FileKey) -> impl Iterator<Item = &OpenRecord> {
    let file = state.file(&record_key(key));
    (file.into_iter().flat_map(|file| &file.opens)).filter_map(|id| state.open(*id))
}

/// Methods that pass their arguments on to the file that `$target` returns.
macro_rules! forward {
    ($target:ident: $(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $kind),*) -> Result<$result> {
            self.$target()?.$name($($argument),*)
        }
    )*};
}

impl InPlaceStream {
    #[expect(clippy::unnecessary_wraps, reason = "a target of `forward!`")]
    const fn base(&self) -> Result<&Arc<dyn BackendFile>> {
        Ok(&self.base)
    }

    fn no_directory<T>(&self) -> Result<T> {
        let path = self.error_path();
        Err(BackendError::NotADirectory { path })
    }
}

#[deny(clippy::missing_trait_methods)]
impl BackendFile for InPlaceStream {
    forward! { writable:
        fn write_at(offset: u64, data: &[u8], stability: Stability) -> ();
        fn append(data: &[u8], stability: Stability) -> u64;
        fn set_len(size: u64) -> ();
        fn allocate(bytes: u64) -> ();
        fn overwrite(with: &Overwrite, stability: Stability) -> ();
        fn zero_range(range: Range) -> ();
        fn clear_range(range: Range) -> ();
        fn set_sparse(sparse: bool) -> ();
        fn copy_from(offset: u64, source: &dyn BackendFile, from: u64, length: u64) -> u64;
    }

    forward! { base:
        fn set_basic(set: &SetBasic) -> ();
        fn set_change_time(time: FileTime) -> ();
        fn last_change() -> FileTime;
        fn mark_for_backup() -> ();
        fn security() -> Security;
        fn hold() -> Box<dyn Debug + '_>;
        fn set_security_descriptor(descriptor: &[u8]) -> ();
        fn set_permissions(new: &smb_backend::NewPermissions<'_>) -> ();
        fn set_owner(uid: Option<u32>, gid: Option<u32>, mode: Option<u32>) -> ();
        fn eas() -> Vec<Ea>;
        fn set_eas(eas: &[Ea]) -> ();
        fn streams() -> Vec<StreamInfo>;
    }

    fn key(&self) -> FileKey {
        self.base.key().with_stream(self.name())
    }

    fn kind(&self) -> FileKind {
        FileKind::File
    }

    /// No walk ends at a stream.
    fn reopen(&self, _want: smb_backend::Want) -> Option<Arc<dyn BackendFile>> {
        None
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        if let Some(stream) = self.converted()? {
            return stream.read_at(offset, buffer);
        }
        self.check_sharing()?;
        self.data()?.read_at(offset, buffer)
    }

    fn read_onto(&self, offset: u64, length: usize, out: &mut Vec<u8>) -> Result<usize> {
        let start = out.len();
        out.resize(start + length, 0);
        let count = self.read_at(offset, &mut out[start..]);
        out.truncate(start + count.as_ref().copied().unwrap_or_default());
        count
    }

    fn read_at_hand(&self, _: u64, _: usize, _: &mut Vec<u8>) -> AtHand {
        AtHand::Unknown
    }

    fn inner_mount(&self) -> Option<&smb_backend::ShareMount> {
        self.base.inner_mount()
    }

    fn sync_failures(&self) -> smb_backend::SyncFailures {
        self.converted.get().unwrap_or(&self.base).sync_failures()
    }

    fn finish(&self) -> Result<()> {
        self.converted
            .get()
            .map_or(Ok(()), |stream| stream.finish())
    }

    fn free_spare_room(&self) -> Result<()> {
        (self.converted.get()).map_or(Ok(()), |stream| stream.free_spare_room())
    }

    fn flush(&self) -> Result<()> {
        self.converted()?.unwrap_or(&self.base).flush()
    }

    fn metadata(&self) -> Result<Metadata> {
        if let Some(stream) = self.converted()? {
            return stream.metadata();
        }
        let (base, size) = (self.base.metadata()?, self.data()?.size());
        let attributes = Some(base.attributes.without(FileAttributes::DIRECTORY));
        Ok(Metadata {
            key: self.key(),
            kind: FileKind::File,
            size,
            allocation: size,
            attributes: (attributes.filter(|all| !all.is_empty()))
                .unwrap_or(FileAttributes::NORMAL),
            ..base
        })
    }

    fn allocated_ranges(&self, range: Range, limit: usize) -> Result<Vec<Range>> {
        let left = self.metadata()?.size.saturating_sub(range.offset);
        let length = range.length.min(left);
        Ok(Vec::from_iter(
            (length > 0 && limit > 0).then_some(Range { length, ..range }),
        ))
    }

    fn count_entries(&self) -> Result<usize> {
        self.no_directory()
    }

    fn sorted_names(&self, _: smb_backend::ListStage) -> Result<smb_backend::SortedNames> {
        self.no_directory()
    }

    fn names(&self) -> Result<Vec<String>> {
        self.no_directory()
    }

    fn entry(&self, _name: &str) -> Result<Option<DirEntry>> {
        self.no_directory()
    }

    fn entry_by_name(&self, _name: &str) -> Result<Option<DirEntry>> {
        self.no_directory()
    }

    fn entry_no_follow(&self, _name: &str, _with_attributes: bool) -> Result<Option<DirEntry>> {
        self.no_directory()
    }

    fn ea_lengths_of(&self, _name: &str) -> Result<Vec<(usize, usize)>> {
        self.no_directory()
    }

    fn extras(&self) -> Option<&dyn FileExtras> {
        self.base.extras()
    }

    fn async_io(&self) -> Option<&dyn smb_backend::AsyncIo> {
        None
    }

    fn reserve_range(&self, _: Range) -> Result<()> {
        Ok(())
    }

    fn file_system_id(&self) -> Result<u64> {
        self.base.file_system_id()
    }

    fn is_journaled(&self) -> bool {
        false
    }

    fn kernel_handle(&self) -> Option<Vec<u8>> {
        self.base.kernel_handle()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
