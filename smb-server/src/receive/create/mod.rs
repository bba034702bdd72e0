//! CREATE (MS-SMB2 3.3.5.9): decodes the request, opens a file or a pipe, and encodes the response.

mod apple;
mod pipe;
mod reply;

use std::sync::{Arc, atomic::Ordering};

use bytes::{Bytes, BytesMut};
use smb_proto::{HEADER_SIZE, HeaderFlags, message::create::CreateRequest, posix::requested_mode};
use smb_types::{CreateDisposition, CreateOptions, NtStatus};

use super::RequestContext;
use crate::{
    error::Refusal,
    fs::{self, create::CreateParams},
    posix,
    send::Response,
    state::TreeConnect,
};

/// Place of CreateDisposition in the body.
const DISPOSITION_OFFSET: usize = 36;

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = super::quota::open_index(request_of(ctx)?);
    let tree = Arc::clone(ctx.tree()?);
    let session = Arc::clone(ctx.session()?);
    let place = ctx.server.open_place(&session, ctx.connection.peer.ip())?;
    let response = if tree.share.is_ipc() {
        pipe::open(ctx, &request)?
    } else {
        file(ctx, &request, &tree).await?
    };
    if let Some(open) = ctx.chain.file_id.and_then(|file_id| session.open(file_id)) {
        open.keep_place(place);
    }
    Ok(response)
}

/// Answers the request for a file or directory.
async fn file(
    ctx: &mut RequestContext,
    request: &CreateRequest,
    tree: &TreeConnect,
) -> Result<Response, Refusal> {
    let mut params = CreateParams::read(
        request,
        ctx.negotiated(),
        tree,
        mode_of_create(ctx, request)?,
    )?;
    params.apple = apple::negotiate(ctx, request)?;
    params
        .options
        .set(CreateOptions::APPLE, fs::semantics::is_mac(ctx));
    *ctx.request.create_guid.lock() = params.create_guid;
    let opened = fs::create::create(ctx, &request.name, &mut params).await?;
    reply::created(&params, &opened)
}

/// The permission bits of a CREATE with the POSIX context; None for other opens.
///
/// # Errors
/// NOT_SUPPORTED on a share without the extensions; INVALID_PARAMETER.
fn mode_of_create(ctx: &RequestContext, request: &CreateRequest) -> Result<Option<u32>, Refusal> {
    if !ctx.connection.has_posix.load(Ordering::Acquire) {
        return Ok(None);
    }
    let Some(mode) = requested_mode(&request.contexts)? else {
        return Ok(None);
    };
    if !ctx.tree()?.share.features().posix {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "the share has posix=off",
        ));
    }
    let is_directory = request
        .create_options
        .contains(CreateOptions::DIRECTORY_FILE);
    // Linux sends all ones where it has no mode to give.
    let usual = if is_directory { 0o755 } else { 0o644 };
    Ok(Some(if mode == u32::MAX {
        usual
    } else {
        posix::settable(mode, is_directory)
    }))
}

/// The request, with a name that begins at the root of the tree.
// MS-SMB2 3.3.5.9
// In a DFS root the name begins with the server and the share.
pub(crate) fn request_of(ctx: &RequestContext) -> Result<CreateRequest, Refusal> {
    let mut request = decode(&ctx.message)?;
    if ctx.header.flags.contains(HeaderFlags::DFS_OPERATIONS) && ctx.tree()?.is_dfs {
        let mut parts = request.name.trim_start_matches('\\').splitn(3, '\\');
        request.name = parts.nth(2).unwrap_or_default().to_owned();
    }
    Ok(request)
}

/// Reads the request. A reconnect may carry anything in the fields that it leaves behind, an
/// impossible disposition too.
fn decode(message: &Bytes) -> Result<CreateRequest, Refusal> {
    let error = match CreateRequest::decode(message) {
        Ok(request) => return Ok(request),
        Err(error) => error,
    };
    let mut patched = BytesMut::from(&message[..]);
    let at = HEADER_SIZE + DISPOSITION_OFFSET;
    if let Some(field) = patched.get_mut(at..at + 4) {
        field.copy_from_slice(&CreateDisposition::Open.to_wire().to_le_bytes());
    }
    match CreateRequest::decode(&patched) {
        Ok(request) if is_reconnect(&request) => Ok(request),
        Ok(_) | Err(_) => Err(error.into()),
    }
}

pub(crate) fn is_reconnect(request: &CreateRequest) -> bool {
    let contexts = request.sorted_contexts();
    contexts.durable_reconnect.is_some() || contexts.durable_reconnect_v2.is_some()
}
