//! What stands in the way of a CREATE for a moment: a file that is being made or removed, or that a
//! local program keeps for itself; opens of its streams.

use std::time::Duration;

use persistence_model::{FileKey, Link, PendingDelete, ShareId, State};
use smb_backend::BackendError;
use smb_types::NtStatus;

use super::target_file::TargetFile;
use crate::{
    access::Unproven,
    error::Refusal,
    fs::{
        Caller,
        kernel_lease::when_free,
        target::{Found, record_path},
    },
    store::StoreExt as _,
};

/// How long a CREATE waits for the removal of a file that has no open any more.
const REMOVAL_WAIT: Duration = Duration::from_secs(1);

/// How long a CREATE waits for a file that another CREATE, here or on another node, is making; and
/// how often it looks.
const MAKING_WAIT: Duration = Duration::from_secs(1);
const MAKING_LOOK: Duration = Duration::from_millis(5);

/// A file that is being made lets no one in before it has its descriptor: waits for that. False
/// when its maker seems to have died.
pub(super) async fn is_finished_soon(
    caller: &dyn Caller,
    target: &TargetFile<'_>,
) -> Result<bool, Refusal> {
    let cancelled = caller.cancelled();
    let until = tokio::time::Instant::now() + MAKING_WAIT;
    loop {
        match target.is_unfinished() {
            Ok(true) if tokio::time::Instant::now() >= until => return Ok(false),
            Ok(true) => {}
            Ok(false)
            | Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => {
                return Ok(true);
            }
            Err(error) => return Err(error.into()),
        }
        tokio::select! {
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = tokio::time::sleep(MAKING_LOOK) => {}
        }
    }
}

/// Opens what was found, as soon as every program of this machine has let go of it.
///
/// # Errors
/// What the file system says; CANCELLED; SHARING_VIOLATION when the program does not let go.
pub(super) async fn open_when_free(
    caller: &mut dyn Caller,
    target: &TargetFile<'_>,
    found: &Found,
    overwrites: bool,
) -> Result<Option<Unproven>, Refusal> {
    when_free(caller, || target.open(found, overwrites)).await
}

/// A file and the name by which it was to be opened.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    pub(super) file: FileKey,
    pub(super) share: ShareId,
    pub(super) path: &'a str,
}

impl Named<'_> {
    /// Tells whether a removal takes it away.
    fn goes_with(self, state: &State, delete: &PendingDelete) -> bool {
        let link = Link::new(delete.file, self.share, self.path);
        delete.file.unnamed() == self.file.unnamed()
            && state.is_same_link(delete.file, &delete.link(), &link)
    }
}

/// [`removal_under_way`] for a name that a CREATE wants to be free. The CLOSE that deletes its file
/// may have been answered to a replay.
pub(super) async fn is_removed_soon(
    caller: &dyn Caller,
    found: Option<&Found>,
) -> Result<bool, Refusal> {
    let (Some(found), share) = (found, &caller.tree()?.share) else {
        return Ok(false);
    };
    let file = share.file_key(found.metadata.key);
    // A stream goes with its file, too.
    let keys = [file, file.unnamed()];
    let is_due = |state: &State| {
        let mut deletes = keys.iter().flat_map(|key| state.deletes_of(*key));
        deletes.any(|delete| state.is_due(delete))
    };
    if !caller.server().store.with_state(is_due) {
        return Ok(false);
    }
    let path = record_path(&found.path, found.stream.as_deref());
    let named = Named {
        file,
        share: share.share_id,
        path: &path,
    };
    let is_this_name = |state: &State| {
        let mut deletes = keys.iter().flat_map(|key| state.deletes_of(*key));
        deletes.any(|it| named.goes_with(state, it))
    };
    Ok(caller.server().store.with_state(is_this_name)
        && removal_under_way(caller, Some(named)).await?)
}

/// A file whose last open has gone is there only until its node has removed it: waits for that.
/// False when it is still open somewhere, or its removal takes too long.
pub(super) async fn removal_under_way(
    caller: &dyn Caller,
    named: Option<Named<'_>>,
) -> Result<bool, Refusal> {
    let Some(named) = named else { return Ok(false) };
    let of_file = |state: &State| {
        state
            .due_deletes()
            .find(|delete| named.goes_with(state, delete))
            .map(PendingDelete::id)
    };
    let due = || caller.server().store.with_state(of_file);
    let cancelled = caller.cancelled();
    let until = tokio::time::Instant::now() + REMOVAL_WAIT;
    loop {
        let (deleted, in_use) = caller.server().store.with_state(|state| {
            (
                of_file(state),
                state.is_delete_pending(&named.file, named.share, named.path),
            )
        });
        let Some(deleted) = deleted else {
            return Ok(!in_use);
        };
        let mut watch = caller.server().file_watches.watch(deleted.file);
        // It may have gone before the watch was there.
        if due() != Some(deleted) {
            continue;
        }
        tokio::select! {
            () = cancelled.cancelled() => return Err(Refusal::new(NtStatus::CANCELLED, "cancelled while it waited")),
            () = tokio::time::sleep_until(until) => return Ok(false),
            () = watch.changed() => {}
        }
    }
}
