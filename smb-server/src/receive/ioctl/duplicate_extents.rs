//! FSCTL_DUPLICATE_EXTENTS_TO_FILE and _EX (MS-FSA 2.1.5.10.4): a copy that shares blocks where the
//! file system can.

use std::sync::Arc;

use smb_proto::{
    fsctl::{DuplicateExtents, DuplicateExtentsEx, code},
    message::ioctl::IoctlRequest,
};
use smb_types::NtStatus;

use crate::{
    error::Refusal,
    fs::{self, copy::Extent},
    receive::RequestContext,
    state::Open,
};

/// Copies the range.
// MS-FSA 2.1.5.10.4
// Refused where blocks cannot be shared, which is also said of the volume: a client that asks for
// this counts on a moment's work and no new room.
pub(super) async fn duplicate(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let input = match request.ctl_code {
        code::DUPLICATE_EXTENTS_TO_FILE_EX => DuplicateExtentsEx::decode(&request.input)?.extents,
        _ => DuplicateExtents::decode(&request.input)
            .map_err(|_| Refusal::invalid("a short request"))?,
    };
    if !open
        .tree
        .share
        .capabilities()
        .is_some_and(|can| can.shared_blocks)
    {
        return Err(Refusal::new(
            NtStatus::INVALID_DEVICE_REQUEST,
            "files of this share cannot share blocks",
        ));
    }
    // The buffer may have the volatile id of a former session.
    let is_replay = fs::Caller::is_replay(ctx);
    let source = super::resume_key::source(ctx, input.source_file_id.persistent)
        .await?
        .filter(|source| {
            is_replay || source.reclaimed().is_some() || source.file_id == input.source_file_id
        })
        .filter(|source| source.tree.share.share_id == open.tree.share.share_id)
        .ok_or(Refusal::new(
            NtStatus::INVALID_HANDLE,
            "no such source in this share",
        ))?;
    if open.is_directory || source.is_directory {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "only files have extents",
        ));
    }
    let extent = Extent {
        from: input.source_file_offset,
        to: input.target_file_offset,
        length: input.byte_count,
    };
    fs::copy::clone_blocks(ctx, open, &source, extent).await
}
