//! FSCTL_SRV_REQUEST_RESUME_KEY (MS-SMB2 3.3.5.15.5): names an open as the source of a copy. The
//! key holds the persistent id, so it is good in the session that has the open, after a reclaim too.

use persistence_model::OpenId;
use smb_proto::{fsctl::ResumeKeyResponse, message::ioctl::IoctlRequest};
use smb_types::NtStatus;

use super::output::{Output, whole};
use crate::{
    error::Refusal,
    fs::{self, FileOp},
    receive::RequestContext,
    state::Open,
    store::StoreExt as _,
};

use std::sync::Arc;

/// Fills the rest of a key.
const MARK: [u8; 8] = *b"holdfast";

/// Gives the open's key. With it the client can copy the data, also to a share without an audit.
pub(super) async fn answer(
    ctx: &RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<Output, Refusal> {
    let mut resume_key = [0; 24];
    resume_key[..8].copy_from_slice(&open.file_id.persistent.to_le_bytes());
    resume_key[16..].copy_from_slice(&MARK);
    let output = ResumeKeyResponse { resume_key }.to_bytes();
    fs::inspect(ctx, open, FileOp::ResumeKey, |_| whole(output, request)).await
}

/// The open that a key names.
///
/// # Errors
/// OBJECT_NAME_NOT_FOUND; as [`source`].
pub(super) async fn find(ctx: &mut RequestContext, key: &[u8; 24]) -> Result<Arc<Open>, Refusal> {
    let found = match key.first_chunk().filter(|_| key.ends_with(&MARK)) {
        Some(id) => source(ctx, u64::from_le_bytes(*id)).await?,
        None => None,
    };
    found.ok_or(Refusal::new(
        NtStatus::OBJECT_NAME_NOT_FOUND,
        "no open has this resume key",
    ))
}

/// The session's open with a persistent id. A persistent handle is reclaimed for it.
///
/// # Errors
/// FILE_NOT_AVAILABLE while the client has yet to reclaim another kind of handle; as a reclaim.
pub(super) async fn source(
    ctx: &mut RequestContext,
    persistent: u64,
) -> Result<Option<Arc<Open>>, Refusal> {
    let (id, client) = (OpenId(persistent), ctx.connection.client_guid());
    if let Some(open) = ctx.server.open_of_session(ctx.session()?, id) {
        return Ok(Some(open).filter(|open| !open.is_revoked()));
    }
    // Related requests still mean the target.
    let target = ctx.chain.file_id;
    let reclaimed = Box::pin(fs::create::old_file_id::find(ctx, id)).await;
    ctx.chain.file_id = target;
    if let Some(open) = reclaimed? {
        return Ok(Some(open));
    }
    let is_coming = ctx.server.store.with_state(|state| {
        let record = state.open(id).filter(|it| it.client_guid == client);
        record.is_some_and(|it| it.owner.is_none_or(|owner| state.is_over(&owner)))
    });
    if is_coming {
        let because = "the source of the copy is not reclaimed yet";
        return Err(Refusal::new(NtStatus::FILE_NOT_AVAILABLE, because));
    }
    Ok(None)
}
