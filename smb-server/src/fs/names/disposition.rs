//! FileDispositionInformation(Ex): marks a file to be deleted when its last open goes (MS-FSA
//! 2.1.5.15.3).

use std::sync::Arc;

use persistence_model::{Command, OpenId};
use smb_proto::info::DispositionFlags;
use smb_types::{AccessMask, FileAttributes, LeaseKey, NtStatus};
use tokio_util::sync::CancellationToken;

use super::{name_change, set_aside};
use crate::{
    blocking::blocking,
    error::{Refusal, check_outcome},
    fs::{
        Caller, FileOp, apple_double, change::Change, conflicts, location, recycle, semantics,
        vetoed_leftovers, view, wait::propose_and_wait,
    },
    state::{Open, Server},
    store::StoreExt as _,
};

/// Sets or clears the mark.
pub(super) async fn set(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    mut flags: DispositionFlags,
) -> Result<(), Refusal> {
    let open = change.open;
    change.file()?;
    flags |= semantics::disposition_flags(open);
    if flags.contains(DispositionFlags::ON_CLOSE) {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "delete-on-close is given at CREATE only",
        ));
    }
    let on = flags.contains(DispositionFlags::DELETE);
    // A stream is still deleted: its file may have other names.
    if open.stream.is_none() && location::current_path(caller.server(), open).is_set_aside() {
        // Its name may be another file's by now.
        return if on {
            Ok(())
        } else {
            Err(Refusal::new(
                NtStatus::FILE_DELETED,
                "the file has lost its name already",
            ))
        };
    }
    if on {
        check_deletable(
            caller,
            open,
            flags.contains(DispositionFlags::IGNORE_READONLY_ATTRIBUTE),
        )?;
    }
    if on && open.stream.is_some() {
        Box::pin(apple_double::before_change_through(caller, open, None)).await?;
    }
    conflicts::check_still_owned(caller, open)?;
    if on {
        recycle::prepare_and_announce(caller, open)?;
    }
    // MS-FSCC 2.4.12
    // A stream has no name that others could want.
    if on && flags.contains(DispositionFlags::POSIX_SEMANTICS) && open.stream.is_none() {
        set_aside::delete(caller, change).await?;
    } else {
        mark(caller, open.open_id, &open.ended, on).await?;
    }
    change.recorded();
    mark_deleted(caller.server(), open, on.then_some(open.parent_lease_key));
    Ok(())
}

/// Before the CLOSE of a POSIX open that deletes on close: frees the name although others have the
/// file open. Where that fails, the name goes with the last open.
pub(crate) async fn unlink_before_close(caller: &mut dyn Caller, open: &Arc<Open>) {
    if !set_aside::is_shared(caller, open)
        || location::current_path(caller.server(), open).is_set_aside()
    {
        return;
    }
    let Some(io) = open.tree.share.io.clone() else {
        return;
    };
    let Ok(slot) = tokio::time::timeout(caller.server().config.share_wait, io.slot()).await else {
        return;
    };
    let unlink = std::pin::pin!(async {
        let _turn = name_change::begin(caller, open).await?;
        check_deletable(caller, open, true)?;
        recycle::announce(caller, open);
        let mut change = Change::audited_before(open, FileOp::Delete)?;
        let deleted = set_aside::delete(caller, &mut change).await;
        if let Err(refusal) = &deleted {
            name_change::failed(caller.server(), open, refusal).await;
        }
        change.finish(caller, deleted).await
    });
    _ = io.run(slot, unlink).await;
}

/// Marks the name by which an open has its file for deletion, or takes the mark back. `ended` fires
/// when the request has lost its open.
pub(super) async fn mark(
    caller: &mut dyn Caller,
    open: OpenId,
    ended: &CancellationToken,
    on: bool,
) -> Result<(), Refusal> {
    let by = caller.server().store.incarnation();
    let ended = Some((ended.clone(), NtStatus::FILE_CLOSED));
    let command = || Command::SetDeletePending { open, on, by };
    check_outcome(&propose_and_wait(caller, command, ended).await?)
}

/// Lets the opens of a file on this node know under which directory lease it was marked for
/// deletion (None: it is not any more).
pub(crate) fn mark_deleted(server: &Server, open: &Open, under: Option<Option<LeaseKey>>) {
    let opens = server.store.with_state(|state| {
        state
            .file(&open.file)
            .map(|file| file.opens.clone())
            .unwrap_or_default()
    });
    for other in opens.into_iter().filter_map(|id| server.open(id)) {
        *other.deleted_under.lock() = under;
    }
}

// MS-FSA 2.1.5.15.3
// The root stays, read-only files stay, directories that hold something stay.
fn check_deletable(caller: &dyn Caller, open: &Open, ignore_readonly: bool) -> Result<(), Refusal> {
    location::check_own_path(caller.server(), open)?;
    let path = location::current_path(caller.server(), open);
    let file = open.file_with(AccessMask::DELETE)?;
    let metadata = blocking(|| file.metadata())?;
    if path == open.tree.root && open.stream.is_none() {
        return Err(Refusal::new(NtStatus::CANNOT_DELETE, "the root of a share"));
    }
    if metadata.attributes.contains(FileAttributes::READONLY) && !ignore_readonly {
        return Err(Refusal::new(NtStatus::CANNOT_DELETE, "a read-only file"));
    }
    // A junction goes alone, whatever its target holds.
    if open.is_directory && !crate::state::junction::is_junction(open) {
        view::check_not_configured(caller.server(), open.tree.share.share_id, &path)?;
        let asker = caller.asker()?;
        let at = asker.reach(&path)?;
        let (server, share, names) = (caller.server(), &open.tree.share, asker.names());
        let leftovers = || vetoed_leftovers::find(server, share, &*names.backend, &path);
        if !blocking(|| names.is_dir_empty(&at))? && blocking(leftovers)?.is_empty() {
            return Err(Refusal::new(
                NtStatus::DIRECTORY_NOT_EMPTY,
                "the directory is not empty",
            ));
        }
    }
    Ok(())
}
