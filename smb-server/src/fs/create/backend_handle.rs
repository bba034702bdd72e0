//! Finds the file of an open that the records have granted, replayed or given back.

use std::{collections::BTreeSet, sync::Arc};

use persistence_model::{Command, FileKey, OpenId, RequestedOplock, ShareId, ShareOption, State};
use smb_backend::{BackendError, BackendFile, ByKernelHandle, RelPath, Stability};
use smb_types::{AccessMask, LeaseState, NtStatus};

use super::{interrupted_rename, params::CreateParams, plan};
use crate::{
    access::{Allowed, Names},
    blocking::{blocking, waiting},
    error::Refusal,
    fs::view::with_lookup_rules,
    fs::{apple_double::InPlace, semantics, target::Target},
    local_programs::{self, Watch},
    state::{Open, Server, Share, TreeConnect, junction},
    store::StoreExt as _,
};

/// The file below an open.
pub(super) struct BackendHandle {
    pub(super) file: Arc<dyn BackendFile>,
    pub(super) path: RelPath,
    pub(super) stream: Option<String>,
    /// The rights of the open.
    pub(super) granted: AccessMask,
    /// The most that the client could have had.
    pub(super) maximal: AccessMask,
    /// The kernel lease behind what its client may cache, on a share with `shared-use`.
    pub(super) watch: Option<Arc<Watch>>,
    /// A local program has taken one of its locks while it was disconnected.
    pub(super) has_lost_lock: bool,
}

impl BackendHandle {
    /// The file that may be opened, or its stream.
    pub(super) fn new(allowed: Allowed, stream: Option<String>) -> Self {
        let Allowed {
            file,
            path,
            granted,
            maximal,
        } = allowed;
        Self {
            file,
            path,
            stream,
            granted,
            maximal,
            watch: None,
            has_lost_lock: false,
        }
    }

    /// A file at the path and with the rights of its record.
    pub(super) fn of_record(
        share: &Share,
        record: &persistence_model::Open,
        file: Arc<dyn BackendFile>,
    ) -> Option<Self> {
        let (granted, maximal) = (record.granted_access, record.granted_access);
        let path = with_lookup_rules(
            &share.features(),
            Target::of_record(&record.path)?.path,
            record.is_posix(),
        );
        Some(Self::new(
            Allowed {
                file,
                path,
                granted,
                maximal,
            },
            None,
        ))
    }

    /// The path for its open, which names the link itself exactly if the open is a junction.
    pub(super) fn take_path(&mut self, record: &persistence_model::Open) -> RelPath {
        let path = std::mem::take(&mut self.path);
        if !record.is_posix() && !path.is_set_aside() {
            return path.no_follow(junction::holds_link(record.is_directory, &*self.file));
        }
        path
    }

    /// On a share with `shared-use`: takes a kernel lease, and gives what may be cached under it.
    pub(super) fn take_kernel_lease(
        &mut self,
        share: &Share,
        params: &CreateParams,
        may_take: bool,
    ) -> Option<LeaseState> {
        if !share.features().shared_use {
            return None;
        }
        let is_wanted = self.stream.is_none() && params.oplock != RequestedOplock::None;
        if may_take && is_wanted && self.watch.is_none() {
            let writes = local_programs::limited(params.oplock, params.durability, LeaseState::RWH);
            self.watch = Watch::take(
                &self.file,
                self.granted,
                local_programs::caches_writes(writes),
            );
        }
        Some(
            self.watch
                .as_deref()
                .map_or(LeaseState::NONE, Watch::caching),
        )
    }
}

/// Gives an open back that its client will never hear of. What it would delete is deleted.
pub(crate) async fn close(server: &Arc<Server>, open: OpenId) {
    let command = Command::CloseOpen {
        open,
        by: server.store.incarnation(),
    };
    if let Ok(persistence_model::Outcome::Closed {
        delete: Some(delete),
    }) = server.propose(command).await
    {
        crate::fs::deletion::perform(server, &delete).await;
    }
}

/// Opens the file of a record again, wherever it is in the tree. Tells whether a rename that was
/// announced and never reported has happened.
///
/// # Errors
/// FILE_NOT_AVAILABLE, as [`MISSING`] if the file is not found.
pub(super) fn open_recorded(
    server: &Server,
    tree: &TreeConnect,
    record: &persistence_model::Open,
) -> Result<(BackendHandle, bool), Refusal> {
    match find_recorded(&tree.share, record)? {
        Some(found) => Ok(found),
        None => Ok((find_moved(server, tree, record)?.ok_or(MISSING)?, false)),
    }
}

/// Opens a file that was moved outside SMB: by its kernel file handle, by the path that the storage
/// reports, or by a search of its share and the shares around that. The handle keeps its recorded
/// name, as it did before.
pub(super) fn find_moved(
    server: &Server,
    tree: &TreeConnect,
    record: &persistence_model::Open,
) -> Result<Option<BackendHandle>, Refusal> {
    let was = Target::of_record(&record.path).filter(|was| was.path.snapshot().is_none());
    let Some(mut was) = was else { return Ok(None) };
    was.path = with_lookup_rules(&tree.share.features(), was.path, record.is_posix());
    if let Some(found) = open_by_kernel_handle(server, &tree.share, record, &was)? {
        return Ok(Some(found));
    }
    let mut found = match open_at_reported_path(server, tree, record, &was)? {
        Some(found) => Some(found),
        None => search(&tree.share, &tree.root, record, &was)?,
    };
    // Home folders are private: nothing is found in another user's.
    let around = server.store.with_state(|state| {
        let around = state.nested_with(record.share).filter_map(|other| {
            let path = state.path_in(record.share, &record.path, other)?;
            let is_around = state.path_in(record.share, "", other).is_some();
            (is_around && !state.share_has(other, &ShareOption::HomeFolders))
                .then_some((other, Target::of_record(&path)?))
        });
        Vec::from_iter(around.filter(|_| tree.root.is_root()))
    });
    for (other, was) in around {
        if found.is_none() {
            let other = server.share_by_id(other).ok_or(NOT_VISIBLE)?;
            found = search(&other, &RelPath::root(), record, &was)?;
        }
    }
    // A share through which the file was deleted since has set it aside. No directory is above the
    // root, so the search looks nowhere else.
    let root = Target {
        path: RelPath::root(),
        ..was.clone()
    };
    for other in server
        .store
        .with_state(|state| related(state, record.share))
    {
        if let Some(other) = found.is_none().then(|| server.share_by_id(other)).flatten() {
            found = search(&other, &root.path, record, &root)?;
        }
    }
    Ok(found.map(|handle| BackendHandle {
        path: was.path,
        ..handle
    }))
}

fn open_by_kernel_handle(
    server: &Server,
    share: &Share,
    record: &persistence_model::Open,
    was: &Target,
) -> Result<Option<BackendHandle>, Refusal> {
    let handle = (server.store).with_state(|state| state.kernel_handle(record.id).map(Vec::from));
    let (Some(handle), Some(names), Some(file)) = (handle, share.names(), record.file) else {
        return Ok(None);
    };
    let by = ByKernelHandle {
        handle: &handle,
        was_at: &was.path,
        stream: was.stream.as_deref(),
        want: want_of(share, record),
    };
    let opened = waiting(|| names.reopen_by_kernel_handle(record, &by)).map_err(|error| {
        tracing::warn!(%error, "moved file of a disconnected handle not opened, its client tries again: check the share's file system");
        NOT_VISIBLE
    })?;
    let same = opened.filter(|it| share.file_key(it.file.key()).unnamed() == file.unnamed());
    Ok(same.map(|allowed| {
        tracing::info!(share = share.name, from = %was.path, "the file of a disconnected handle was moved outside SMB");
        BackendHandle::new(allowed, was.stream.clone())
    }))
}

/// The storage does not know where the share begins, so each end of its path is tried.
fn open_at_reported_path(
    server: &Server,
    tree: &TreeConnect,
    record: &persistence_model::Open,
    was: &Target,
) -> Result<Option<BackendHandle>, Refusal> {
    let (share, storage) = (&tree.share, server.backends().recovery(record.share));
    let (Some(names), Some(file), Some(storage)) = (share.names(), record.file, storage) else {
        return Ok(None);
    };
    let whole = storage.path_of(file.inode).unwrap_or_default();
    let ends = whole.match_indices('/').map(|(at, _)| &whole[at + 1..]);
    let paths = ends.filter_map(|end| RelPath::parse_smb(&end.replace('/', "\\")).ok());
    for path in paths.filter(|path| path.starts_with(&tree.root)) {
        let at = Target {
            path,
            ..was.clone()
        };
        let found =
            waiting(|| open_if_same(names, share, record, &at, file, want_of(share, record)));
        if let Some(found) = found.map_err(|_| NOT_VISIBLE)? {
            tracing::info!(share = share.name, from = %was.path, to = %at.path, "the file of a disconnected handle was moved outside SMB");
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The shares that are nested with a share, or with one of those.
fn related(state: &State, share: ShareId) -> BTreeSet<ShareId> {
    let nested = state.nested_with(share);
    let all = nested.flat_map(|other| state.nested_with(other).chain([other]));
    all.filter(|other| *other != share).collect()
}

/// Searches one share below `root` for the file of a record, and opens it.
fn search(
    share: &Share,
    root: &RelPath,
    record: &persistence_model::Open,
    was: &Target,
) -> Result<Option<BackendHandle>, Refusal> {
    let (Some(names), Some(file)) = (share.names(), record.file) else {
        return Ok(None);
    };
    let is_wanted = |key| share.file_key(key) == file.unnamed();
    let found = waiting(|| {
        let Some(path) = names.search(root, &was.path, is_wanted)? else {
            return Ok(None);
        };
        tracing::info!(share = share.name, from = %was.path, to = %path, "the file of a disconnected handle was moved outside SMB");
        let at = Target {
            path,
            ..was.clone()
        };
        open_if_same(names, share, record, &at, file, want_of(share, record))
    });
    found.map_err(|_| NOT_VISIBLE)
}

fn want_of(share: &Share, record: &persistence_model::Open) -> smb_backend::Want {
    let want = plan::want(record.granted_access, record.is_directory, false);
    plan::readable_if(want, record.is_posix() || share.features().shared_use)
}

/// Tells whether the file of an open can be opened again.
pub(crate) fn is_still_there(server: &Server, open: &Open) -> bool {
    let record = server
        .store
        .with_state(|state| state.open(open.open_id).cloned());
    record.is_some_and(|record| matches!(find_recorded(&open.tree.share, &record), Ok(Some(_))))
}

/// Opens the stream that the record of an open names now.
///
/// # Errors
/// As [`open_recorded`].
pub(crate) fn reopen_as(server: &Server, open: &Open) -> Result<Arc<dyn BackendFile>, Refusal> {
    let record = server
        .store
        .with_state(|state| state.open(open.open_id).cloned());
    let (below, _) = open_recorded(server, &open.tree, &record.ok_or(NOT_VISIBLE)?)?;
    Ok(semantics::wrap(
        &open.tree.share,
        below.stream.as_deref(),
        below.file,
    ))
}

/// The key under the new name, if the rename that a record announces has happened.
///
/// # Errors
/// FILE_NOT_AVAILABLE when the file system does not say.
pub(crate) fn renamed_key(
    share: &Share,
    record: &persistence_model::Open,
) -> Result<Option<FileKey>, Refusal> {
    let found = find_recorded(share, record)?.filter(|(_, renamed)| *renamed);
    Ok(found.map(|(below, _)| share.file_key(below.file.key())))
}

pub(super) const MISSING: Refusal = Refusal::new(
    NtStatus::FILE_NOT_AVAILABLE,
    "the file of the open is not found in its share",
);

pub(super) const NOT_VISIBLE: Refusal = Refusal::new(
    NtStatus::FILE_NOT_AVAILABLE,
    "the file of the open is not visible at this node now",
);

/// Opens the file of a record again; None when it is neither at the record's path nor at the other end of a rename.
///
/// # Errors
/// FILE_NOT_AVAILABLE when the file system does not say.
pub(super) fn find_recorded(
    share: &Share,
    record: &persistence_model::Open,
) -> Result<Option<(BackendHandle, bool)>, Refusal> {
    let names = share.names().ok_or(Refusal::invalid("no disk share"))?;
    let file = record.file.ok_or(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "the open is not confirmed yet",
    ))?;
    let want = want_of(share, record);
    let mut failed = false;
    let mut places = [
        (record.pending_path.as_ref(), true),
        (Some(&record.path), false),
    ];
    let stream_rename = interrupted_rename::of_stream(record);
    let is_old_name_first = match &stream_rename {
        Some(rename) => !blocking(|| rename.has_left_unnamed(share, names, record))?,
        None => was_to_be_replaced(record),
    };
    if is_old_name_first {
        places.reverse();
    }
    for (path, renamed) in places {
        let Some(mut target) = path.and_then(|path| Target::of_record(path)) else {
            continue;
        };
        target.path = with_lookup_rules(&share.features(), target.path, record.is_posix());
        let reopen = |at: &Target| blocking(|| open_if_same(names, share, record, at, file, want));
        let mut reopened = reopen(&target);
        // A junction is the link itself. Version 0.3.0 followed symbolic links for POSIX opens too.
        let may_be_junction = record.is_directory && !record.is_posix();
        if (may_be_junction || record.is_posix()) && matches!(reopened, Ok(None)) {
            target.path = target.path.no_follow(may_be_junction);
            reopened = reopen(&target);
        }
        match reopened {
            Ok(Some(below)) => {
                if renamed && below.stream.is_none() && stream_rename.is_none() {
                    end_rename(share, names, record, &target);
                }
                return Ok(Some((below, renamed)));
            }
            Ok(None) => {}
            Err(error) => {
                failed = true;
                tracing::warn!(%error, "file of a disconnected handle not opened, its client tries again: check the share's file system")
            }
        }
    }
    if failed { Err(NOT_VISIBLE) } else { Ok(None) }
}

/// Tells whether another open has announced to set the file aside. If that was for a replacement,
/// the file has both names, and must keep the old one.
fn was_to_be_replaced(record: &persistence_model::Open) -> bool {
    let new = record.pending_path.as_deref().and_then(Target::of_record);
    let own = RelPath::set_aside(record.id.0);
    new.is_some_and(|new| new.path.is_set_aside() && !new.path.eq_ignore_case(&own))
}

/// Removes the old name that a rename has left beside the new one when its node died.
fn end_rename(share: &Share, names: &Names, record: &persistence_model::Open, new: &Target) {
    let stability = if share.is_ca {
        Stability::Stable
    } else {
        Stability::Cached
    };
    let Some(old) = Target::of_record(&record.path) else {
        return;
    };
    if let Err(error) = blocking(|| names.end_rename(&old.path, &new.path, stability)) {
        tracing::warn!(%error, "a file that was being renamed when its node died keeps its old \
            name in addition to the new one");
    }
}

fn open_if_same(
    names: &Arc<Names>,
    share: &Share,
    record: &persistence_model::Open,
    target: &Target,
    file: FileKey,
    want: smb_backend::Want,
) -> Result<Option<BackendHandle>, BackendError> {
    let stream = target.stream.as_deref();
    let in_place = match stream.filter(|_| share.features().apple) {
        Some(stream) => InPlace::of_record(names, &target.path)?.open(names, stream),
        None => None,
    };
    let reopened = match (names.reopen(record, &target.path, stream, want), in_place) {
        (Err(BackendError::NotFound { .. }), Some(stream)) => Ok(Allowed {
            path: stream.path().clone(),
            file: Arc::new(stream),
            granted: record.granted_access,
            maximal: record.granted_access,
        }),
        (reopened, _) => reopened,
    };
    match reopened {
        // A renamed stream may still be recorded under the key of its old name.
        Ok(allowed) if share.file_key(allowed.file.key()).unnamed() == file.unnamed() => {
            Ok(Some(BackendHandle::new(allowed, target.stream.clone())))
        }
        Ok(_)
        | Err(
            BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::NotADirectory { .. }
            | BackendError::Escapes { .. },
        ) => Ok(None),
        Err(error) => Err(error),
    }
}
