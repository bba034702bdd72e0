//! Removes a deleted stream whose file is no longer at the recorded path: a client's rename has
//! crossed the stream's CLOSE, or a program outside SMB has moved the file. All calls block.

use persistence_model::{PendingDelete, ShareId, State};
use smb_backend::{BackendError, RelPath, Stability};

use super::deletion::backend_key;
use crate::{
    access::Names,
    state::{Server, open_path::split_recorded},
    store::StoreExt as _,
};

/// False: the file is not found in its share, or in a share around that.
pub(super) fn remove(
    server: &Server,
    delete: &PendingDelete,
    stream: &str,
    stability: Stability,
) -> Result<bool, BackendError> {
    let key = backend_key(delete.file);
    for (share, paths) in server.store.with_state(|state| places(state, delete)) {
        let share = server.share_by_id(share);
        let Some(names) = share.as_ref().and_then(|share| share.names()) else {
            continue;
        };
        if let Some(path) = find(names, &paths, key.base())? {
            names.remove(delete, &path, Some(stream), key, stability)?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// The shares that contain the recorded path, each with that path and those of the file's opens.
fn places(state: &State, delete: &PendingDelete) -> Vec<(ShareId, Vec<RelPath>)> {
    let opens = state.file(&delete.file.unnamed()).into_iter();
    let opens = opens.flat_map(|file| &file.opens);
    let of_opens = opens.filter_map(|id| state.open(*id)).flat_map(|open| {
        let paths = open.pending_path.iter().chain([&open.path]);
        paths.map(|path| (open.share, &**path))
    });
    let known: Vec<_> = std::iter::once((delete.share, &*delete.path))
        .chain(of_opens)
        .collect();
    let in_share = |share: ShareId| {
        let paths = (known.iter()).filter_map(|(of, path)| state.path_in(*of, path, share));
        let paths = paths.filter_map(|path| Some(split_recorded(&path)?.0));
        (share, paths.collect())
    };
    let is_around = |other: &ShareId| state.path_in(delete.share, "", *other).is_some();
    let around = state.nested_with(delete.share).filter(is_around);
    std::iter::once(delete.share)
        .chain(around)
        .map(in_share)
        .collect()
}

fn find(
    names: &Names,
    paths: &[RelPath],
    file: smb_backend::FileKey,
) -> Result<Option<RelPath>, BackendError> {
    let has_file = |path: &&RelPath| names.key_at(path).is_ok_and(|key| key == file);
    match (paths.iter().find(has_file), paths.first()) {
        (Some(path), _) => Ok(Some(path.clone())),
        (None, Some(was_at)) => names.search(&RelPath::root(), was_at, |key| key == file),
        (None, None) => Ok(None),
    }
}
