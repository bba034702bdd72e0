//! The recycle bin of a share. A file that loses its name moves to the private bin of the user who
//! deleted it, on its own file system, and expires by the day of its deletion.
//!
//! A client asks for a deletion long before the file goes: the last handle may be another user's,
//! on another node. So [`prepare`] refuses a deletion that could not be kept, [`announce`] labels
//! the file with its deleter, and [`keep`] moves it when it is due.

mod bins;
mod deletion_label;
mod expiry;
mod label_text;

use std::sync::Arc;

use persistence_model::PendingDelete;
use smb_backend::{
    Backend, BackendError, BackendFile, Metadata, OpenHow, Opened, RelPath, Stability, Want,
};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::{AccessMask, NtStatus};

use self::{
    bins::{Bins, Place, Transfer},
    deletion_label::{Deleter, DeletionLabel},
};
use super::{Caller, location, parent_lease, target::Target};
use crate::{
    access::{Asker, Intent},
    blocking::blocking,
    error::Refusal,
    notify,
    state::{Open, Server, Share},
};
pub(super) use bins::real_path;
pub use expiry::{expire, run};

/// The answer to a deletion whose file the bin does not take.
pub(crate) const NOT_KEPT: Refusal = Refusal::new(
    NtStatus::CANNOT_DELETE,
    "the file cannot be moved to the recycle bin",
);
const DAY_S: i64 = 86_400;

/// The name of the directory of a day (UTC), so many days ago. Names sort as their days do.
fn day(server: &Server, days_ago: u32) -> String {
    let unix_s = server.clock.now().to_unix().0 - i64::from(days_ago) * DAY_S;
    let time = time::OffsetDateTime::from_unix_timestamp(unix_s.max(0));
    time.map_or_else(|_| String::new(), |time| time.date().to_string())
}

fn report(server: &Arc<Server>, share: &Share, path: &RelPath, action: NotifyAction) {
    let names = CompletionFilter::FILE_NAME | CompletionFilter::DIR_NAME;
    notify::report(server, share.share_id, path, action, names);
    parent_lease::entry_changed(server, share, path, None);
}

/// Opens the file that has a name. None: there is none, or only a symbolic link, whose removal
/// loses no data.
fn file_at(backend: &dyn Backend, path: &RelPath) -> Result<Option<Opened>, BackendError> {
    let opened = match backend.open(path, &OpenHow::existing(Want::PATH_ONLY)) {
        Err(
            BackendError::NotFound { .. }
            | BackendError::ParentNotFound { .. }
            | BackendError::Escapes { .. },
        ) => return Ok(None),
        opened => opened?,
    };
    let is_link = backend.has_symlink(&bins::real_path(backend, &opened.path)?);
    Ok((!is_link && !opened.metadata.is_directory()).then_some(opened))
}

fn has_data(file: &dyn BackendFile, metadata: &Metadata) -> Result<bool, BackendError> {
    Ok(metadata.size > 0 || file.streams()?.iter().any(|stream| stream.size > 0))
}

/// Logs why the bin does not take a file, which therefore stays.
fn not_taken(share: &Share, error: BackendError) -> BackendError {
    if is_full(&error) {
        tracing::warn!(share = share.name, %error, "a file is not deleted because the recycle bin has no disk space for its name: delete files in .recycle, or set recycle=off");
    } else {
        tracing::warn!(share = share.name, %error, "a file is not deleted because it cannot be moved to the recycle bin: check the .recycle directory");
    }
    error
}

const fn is_full(error: &BackendError) -> bool {
    matches!(
        error,
        BackendError::NoSpace { .. } | BackendError::OverQuota { .. }
    )
}

/// Tells whether an error of the bin ends a deletion. After any other, the deletion is repeated.
pub(crate) fn is_refusal(error: &BackendError) -> bool {
    is_full(error) || !error.is_failure_of_storage()
}

fn refusal(error: BackendError) -> Refusal {
    if is_full(&error) || error.is_failure_of_storage() {
        error.into()
    } else {
        NOT_KEPT
    }
}

/// Creates the directory in the client's private bin for a file that it is about to delete. Blocks.
///
/// # Errors
/// DISK_FULL; CANNOT_DELETE if that fails for another reason.
pub(crate) fn prepare(
    server: &Arc<Server>,
    share: &Share,
    asker: &Asker,
    path: &RelPath,
) -> Result<(), Refusal> {
    let Some(mut bins) = Bins::of(server, share, Stability::Cached) else {
        return Ok(());
    };
    let prepared = file_at(bins.backend, path).and_then(|file| {
        let Some(file) = file else { return Ok(()) };
        match bins.place_of(&file.path)? {
            Some(place) if has_data(&*file.file, &file.metadata)? => {
                bins.prepare(&place, &file.path, &Deleter::of(asker))
            }
            _ => Ok(()),
        }
    });
    prepared.map_err(|error| refusal(not_taken(share, error)))
}

/// [`prepare`] before a CREATE that deletes on close. The CREATE itself refuses a client that may
/// not delete the file.
///
/// # Errors
/// As [`prepare`].
pub(crate) fn prepare_if_allowed(caller: &dyn Caller, target: &Target) -> Result<(), Refusal> {
    let share = &caller.tree()?.share;
    if !share.features().recycle.is_on || target.stream.is_some() {
        return Ok(());
    }
    let asker = caller.asker()?;
    let deletable = || {
        let at = asker.reach(&target.path).ok()?;
        let metadata = asker.names().lookup(&at).ok()?.metadata;
        let file = asker.names().open(&at, None, Want::PATH_ONLY).ok()?;
        let intent = Intent {
            asked: AccessMask::DELETE,
            needed: AccessMask::NONE,
            for_backup: false,
        };
        asker.prove(&at, file, &metadata, intent).ok()
    };
    match blocking(deletable) {
        Some(file) => blocking(|| prepare(caller.server(), share, &asker, &file.path)),
        None => Ok(()),
    }
}

/// The path of an open's file and the client, if the file's deletion concerns a bin.
fn concerned(caller: &dyn Caller, open: &Open) -> Option<(RelPath, Asker)> {
    if open.is_directory || open.stream.is_some() || !open.tree.share.features().recycle.is_on {
        return None;
    }
    let path = location::current_path(caller.server(), open);
    Some((path, caller.asker().ok()?)).filter(|(path, _)| !path.is_set_aside())
}

/// [`prepare`] and [`announce`] for an open file.
///
/// # Errors
/// As [`prepare`].
pub(crate) fn prepare_and_announce(caller: &dyn Caller, open: &Open) -> Result<(), Refusal> {
    if let Some((path, asker)) = concerned(caller, open) {
        blocking(|| prepare(caller.server(), &open.tree.share, &asker, &path))?;
        announce(caller, open);
    }
    Ok(())
}

/// Labels a file with the client that deletes it. A file without a label goes to the bin of SYSTEM.
pub(crate) fn announce(caller: &dyn Caller, open: &Open) {
    let bins = || Bins::of(caller.server(), &open.tree.share, Stability::Cached);
    let Some(((path, asker), bins)) = concerned(caller, open).and_then(|it| Some((it, bins()?)))
    else {
        return;
    };
    blocking(|| {
        let Ok(Some(found)) = file_at(bins.backend, &path) else {
            return;
        };
        if open.tree.share.file_key(found.metadata.key) != open.file {
            return;
        }
        let deleter = Deleter::of(&asker);
        match bins.place_of(&found.path) {
            Ok(place) => DeletionLabel { deleter, place }.write(&*found.file),
            Err(_) => DeletionLabel::remove(&*found.file),
        }
    });
}

/// Moves a file that is due for deletion into the bin. False: it is to be deleted. Blocks.
///
/// # Errors
/// The file must stay where it is.
pub(crate) fn keep(
    server: &Arc<Server>,
    share: &Share,
    delete: &PendingDelete,
    path: &RelPath,
    stability: Stability,
) -> Result<bool, BackendError> {
    let Some(mut bins) = Bins::of(server, share, stability).filter(|_| !delete.is_directory) else {
        return Ok(false);
    };
    let Some(Opened {
        file,
        metadata,
        path,
        ..
    }) = file_at(bins.backend, path)?
    else {
        return Ok(false);
    };
    if share.file_key(metadata.key) != delete.file || !has_data(&*file, &metadata)? {
        return Ok(false);
    }
    let label = DeletionLabel::read(&*file)?;
    let place = match &label {
        _ if !path.is_set_aside() => bins.place_of(&path)?,
        Some(label) => (label.place.clone()).map(|place| bins.checked(place, &path)),
        // It is being replaced, and goes to the bin under its other name.
        None if metadata.links > 1 => None,
        None => Some(Place::unknown(&path)),
    };
    let Some(place) = place else { return Ok(false) };
    let deleter = label.map_or_else(Deleter::system, |label| label.deleter);
    let moved = bins.take(&path, &place, &deleter, Transfer::Move);
    moved.map_err(|error| not_taken(share, error))?;
    // Another name of the file may be marked, too.
    if metadata.links <= 1 {
        DeletionLabel::remove(&*file);
    }
    Ok(true)
}

/// Runs `replace`, which gives an open's file a new name. `taken` is that name if another file has
/// it, which goes to the client's bin. Blocks.
///
/// # Errors
/// DISK_FULL or CANNOT_DELETE if it cannot; the error of `replace`.
pub(crate) fn replacing(
    caller: &dyn Caller,
    open: &Open,
    taken: Option<&RelPath>,
    replace: impl FnOnce() -> Result<(), BackendError>,
) -> Result<(), Refusal> {
    let (share, stability) = (&open.tree.share, open.stability());
    let (Some(path), Some(mut bins)) = (taken, Bins::of(caller.server(), share, stability)) else {
        return Ok(replace()?);
    };
    let backend = bins.backend;
    let Some(old) = file_at(backend, path)? else {
        return Ok(replace()?);
    };
    let deleter = Deleter::of(&caller.asker()?);
    let kept = match bins.place_of(&old.path)? {
        Some(place) if has_data(&*old.file, &old.metadata)? => {
            match bins.take(&old.path, &place, &deleter, Transfer::LinkIfPossible) {
                // A deletion has taken it meanwhile.
                Err(_) if file_at(backend, path)?.is_none() => return Ok(replace()?),
                linked => Some(linked.map_err(|error| refusal(not_taken(share, error)))?),
            }
        }
        _ => None,
    };
    // If it is open, it also has a name among the files that were set aside.
    let place = None;
    DeletionLabel { deleter, place }.write(&*old.file);
    let replaced = replace();
    if let (Err(_), Some(kept)) = (&replaced, kept) {
        let key = old.metadata.key;
        let undone = match backend.key_at(&old.path) {
            Ok(found) if found == key => backend.unlink(&kept, Some(key), stability),
            _ => backend.rename(&kept, &old.path, false, stability),
        };
        if undone.is_ok() {
            bins.forget(&kept);
            DeletionLabel::remove(&*old.file);
        }
    }
    Ok(replaced?)
}
