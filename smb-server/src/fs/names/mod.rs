//! Operations on the names of an open file: rename, hard link and delete.

pub(super) mod disposition;
mod link;
mod name_change;
mod new_name;
mod rename;
mod set_aside;
mod stream_rename;

use std::sync::Arc;

use smb_proto::info::FileClass;

use super::{Caller, change_time};
use crate::{error::Refusal, state::Open};

pub(crate) async fn change_name(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    class: FileClass,
    buffer: &[u8],
) -> Result<(), Refusal> {
    let _turn = name_change::begin(caller, open).await?;
    let time = change_time::to_keep(open)?;
    let changed = match class {
        FileClass::Rename | FileClass::RenameEx => rename::set(caller, open, class, buffer).await,
        FileClass::Link => link::set(caller, open, buffer).await,
        _ => disposition::set(caller, open, class, buffer).await,
    };
    match &changed {
        Ok(()) => change_time::keep(open, time),
        Err(refusal) => name_change::failed(caller.server(), open, refusal).await,
    }
    changed
}
