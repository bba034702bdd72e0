//! FSCTL_SET_SPARSE (MS-FSA 2.1.5.10.36).

use std::sync::Arc;

use smb_proto::{
    fsctl::SetSparse,
    message::{change_notify::CompletionFilter, ioctl::IoctlRequest},
};
use smb_types::AccessMask;

use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{conflicts, data_change},
    notify,
    receive::RequestContext,
    state::Open,
};

/// Marks the file, or takes the mark away.
pub(super) fn set(
    ctx: &RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    if open.is_directory {
        return Err(Refusal::invalid("a directory is not sparse"));
    }
    let file = open.file_with(
        AccessMask::WRITE_DATA | AccessMask::APPEND_DATA | AccessMask::WRITE_ATTRIBUTES,
    )?;
    let input = SetSparse::decode(&request.input);
    blocking(|| -> Result<(), Refusal> {
        file.set_sparse(input.set)?;
        data_change::flush_if_write_through(open, file)
    })?;
    notify::changed(&ctx.server, open, CompletionFilter::ATTRIBUTES);
    conflicts::check_still_owned(ctx, open)
}
