//! FSCTL_SET_SPARSE (MS-FSA 2.1.5.10.36).

use std::sync::Arc;

use smb_proto::{fsctl::SetSparse, message::ioctl::IoctlRequest};

use crate::{error::Refusal, fs, receive::RequestContext, state::Open};

/// Marks the file, or takes the mark away.
pub(super) async fn set(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    if open.is_directory {
        return Err(Refusal::invalid("a directory is not sparse"));
    }
    fs::metadata::set_sparse(ctx, open, SetSparse::decode(&request.input).set).await
}
