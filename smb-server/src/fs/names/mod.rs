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
use super::{Caller, FileOp, change::Change, location, wait};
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
    let _turn = name_change::begin(caller, open).await?;
    let (op, new_name) = request.op(open);
    let mut change = Change::begin(caller, open, op)?;
    if let (Some(audit), Some(name)) = (&mut change.audit, new_name) {
        audit.wants_name(open, name);
    }
    let result = match request {
        request if matches!(op, FileOp::Link | FileOp::RenameStream) => {
            Box::pin(following_renames(caller, &mut change, &request)).await
        }
        request => carry_out(caller, &mut change, request).await,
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

/// The records do not keep other opens from renaming the file during these requests. One that
/// misses the file for that reason is repeated with the new name. It holds no name while it waits.
async fn following_renames(
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    request: &NameChange,
) -> Result<(), Refusal> {
    loop {
        let path = location::current_path(caller.server(), change.open);
        let result = carry_out(caller, change, request.clone()).await;
        if !matches!(&result, Err(it) if it.status == NtStatus::OBJECT_NAME_NOT_FOUND) {
            return result;
        }
        change.leave();
        wait::until_renamed(caller, change.open).await?;
        if location::current_path(caller.server(), change.open) == path {
            return result;
        }
    }
}
