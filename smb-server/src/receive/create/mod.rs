//! CREATE (MS-SMB2 3.3.5.9): opens, creates, overwrites, reconnects.
//!
//! Reads a request (`params`, `target`), decides what is to be done with the name (`plan`), gets
//! the records' consent (`open`, `reconnect`), changes the file system (`target_file`), and answers
//! (`reply`). Which clients may have a file together is the records' business.

mod backend_handle;
mod obstacles;
mod open;
mod params;
mod pipe;
mod plan;
mod reconnect;
pub(super) mod reparse;
mod reply;
mod survival;
pub(crate) mod target;
mod target_file;
mod version;

pub(crate) use backend_handle::{is_renamed, is_still_there, reopen_as};

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use smb_proto::{HEADER_SIZE, HeaderFlags, message::create::CreateRequest};
use smb_types::CreateOptions;
use smb_types::{ClientGuid, CreateDisposition, CreateGuid, NtStatus};

use super::RequestContext;
use crate::{
    apple,
    error::Refusal,
    posix,
    send::Response,
    state::{Server, TreeConnect},
};
pub(crate) use backend_handle::close;
use params::CreateParams;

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
        posix::mode_of_create(ctx, request)?,
    )?;
    params.apple = apple::negotiate(ctx, request)?;
    params.options.set(CreateOptions::APPLE, apple::is_mac(ctx));
    version::choose(ctx, &mut params)?;
    *ctx.request.create_guid.lock() = params.create_guid;
    let _under_way = match params.create_guid {
        Some(create_guid) => Some(UnderWay::enter(
            &ctx.server,
            ctx.connection.client_guid(),
            create_guid,
        )?),
        None => None,
    };
    for _ in 0..=reparse::JUNCTIONS_MAX {
        let answer = match params.reconnect {
            Some(reconnect) => reconnect::reconnect(ctx, &params, reconnect).await,
            None => open::open(ctx, &params).await,
        };
        let Err(refusal) = answer else { return answer };
        params.target.path = reparse::follow(ctx, &request.name, &params, refusal)?;
    }
    Err(Refusal::new(
        NtStatus::REPARSE_POINT_NOT_RESOLVED,
        "junctions lead in a circle",
    ))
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

/// A CREATE with a CreateGuid, from its arrival to its answer.
struct UnderWay {
    server: Arc<Server>,
    name: (ClientGuid, CreateGuid),
}

impl UnderWay {
    /// Begins; a second one of the same name has to wait for the first.
    // MS-SMB2 3.3.5.9
    // deviation: the specification does not say what meets an elder that still waits for a break.
    // "Try again" loses nothing.
    fn enter(
        server: &Arc<Server>,
        client: ClientGuid,
        create_guid: CreateGuid,
    ) -> Result<Self, Refusal> {
        let name = (client, create_guid);
        if !server.creates_under_way.lock().insert(name) {
            return Err(Refusal::new(
                NtStatus::FILE_NOT_AVAILABLE,
                "the same CREATE is still under way",
            ));
        }
        Ok(Self {
            server: Arc::clone(server),
            name,
        })
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.server.creates_under_way.lock().remove(&self.name);
    }
}
