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

pub(crate) use self::name_change::report_interrupted;
use super::{Caller, FileOp, change::Change};
use crate::{error::Refusal, state::Open};

/// What a client wants done with a name of its open file.
#[derive(Debug)]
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
        NameChange::Rename(info) => rename::set(caller, &mut change, info).await,
        NameChange::Link(info) => link::set(caller, &mut change, &info).await,
        NameChange::Disposition(flags) => disposition::set(caller, &mut change, flags).await,
    };
    if let Err(refusal) = &result {
        name_change::failed(caller.server(), open, refusal).await;
    }
    change.finish(caller, result).await
}
