//! End of file, allocation, valid data length (MS-FSA 2.1.5.15.1, 2.1.5.15.4, 2.1.5.15.14).

use std::sync::Arc;

use smb_proto::info::{FileClass, FileEndOfFileInformation};

use super::decoded;
use crate::{
    error::Refusal,
    fs::{self, FileOp},
    receive::RequestContext,
    state::Open,
};

/// Sets one of the three sizes. Their classes have the same format.
pub(super) async fn set(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    class: FileClass,
    buffer: &[u8],
) -> Result<(), Refusal> {
    if open.is_directory {
        return Err(Refusal::invalid("a directory has no size"));
    }
    let size = decoded(open, FileOp::SetEndOfFile, || {
        let size = FileEndOfFileInformation::decode(buffer)?.end_of_file;
        i64::try_from(size).map_err(|_| Refusal::invalid("a negative size"))?;
        Ok(size)
    })?;
    match class {
        FileClass::EndOfFile => fs::data::set_end_of_file(ctx, open, size).await,
        FileClass::Allocation => fs::data::set_allocation(ctx, open, size).await,
        // All bytes before the end of the file read as they were written, or as zeros, already.
        _ => {
            fs::check_rights(open, FileOp::SetEndOfFile)?;
            if size > fs::metadata::of(open)?.size {
                return Err(Refusal::invalid("beyond the end of the file"));
            }
            Ok(())
        }
    }
}
