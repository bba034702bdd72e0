//! Operations on the names of an open file: rename, hard link and delete.

pub(super) mod disposition;
mod link;
mod name_change;
mod new_name;
mod rename;
mod set_aside;
mod stream_rename;

use std::sync::Arc;

use smb_proto::info::{DispositionFlags, FileLinkInformation, FileRenameInformation};
use smb_types::NtStatus;

pub(crate) use self::name_change::report_interrupted;
use super::{Caller, FileOp, change::Change, location};
use crate::{error::Refusal, state::Open};

/// What a client wants done with a name of its open file.
#[derive(Debug, Clone)]
pub(crate) enum NameChange {
    Rename(FileRenameInformation),
    Link(FileLinkInformation),
    Disposition(DispositionFlags),
}

impl NameChange {
    /// The operation, and its new name as the client has sent it.
    fn op(&self, open: &Open) -> (FileOp, Option<&str>) {
        match self {
            Self::Rename(info) if rename::is_of_stream(open, info) => {
                (FileOp::RenameStream, Some(&info.file_name))
            }
            Self::Rename(info) => (FileOp::Rename, Some(&info.file_name)),
            Self::Link(info) => (FileOp::Link, Some(&info.file_name)),
            Self::Disposition(flags) if flags.contains(DispositionFlags::DELETE) => {
                (FileOp::Delete, None)
            }
            Self::Disposition(_) => (FileOp::CancelDelete, None),
        }
    }
}

/// Renames, links or deletes. Such changes through one open take turns.
pub(crate) async fn change(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    request: NameChange,
) -> Result<(), Refusal> {
    super::journal::wait::for_operation(caller, open, FileOp::Rename).await?;
    let share = open.tree.share.share_id;
    caller.server().snapshots.holds.pass(share).await;
    let _turn = name_change::begin(caller, open).await?;
    let (op, new_name) = request.op(open);
    let mut change = Change::begin(caller, open, op)?;
    if let (Some(audit), Some(name)) = (&mut change.audit, new_name) {
        audit.wants_name(open, name);
    }
    // A directory is listed by name before it is deleted.
    let goes_by_name = matches!(op, FileOp::Link | FileOp::RenameStream)
        || (op == FileOp::Delete && open.is_directory);
    let result = if goes_by_name {
        Box::pin(following_renames(caller, &mut change, &request)).await
    } else {
        carry_out(caller, &mut change, request).await
    };
    if let Err(refusal) = &result {
        name_change::failed(caller.server(), open, refusal).await;
    }
    change.finish(caller, result).await
}

async fn carry_out(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    request: NameChange,
) -> Result<(), Refusal> {
    match request {
        NameChange::Rename(info) => rename::set(caller, change, info).await,
        NameChange::Link(info) => link::set(caller, change, &info).await,
        NameChange::Disposition(flags) => disposition::set(caller, change, flags).await,
    }
}

/// Repeats a request that has missed its file during a rename. It holds no name while it waits.
async fn following_renames(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    request: &NameChange,
) -> Result<(), Refusal> {
    let mut retries = location::Retries::default();
    loop {
        match carry_out(caller, change, request.clone()).await {
            Err(refusal) if refusal.status == NtStatus::OBJECT_NAME_NOT_FOUND => {
                change.leave();
                retries.after(caller, change.open, refusal).await?;
            }
            result => return result,
        }
    }
}
