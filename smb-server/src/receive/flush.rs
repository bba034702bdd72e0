//! FLUSH (MS-SMB2 3.3.5.11).

use std::sync::Arc;

use persistence_model::IoKind;
use smb_backend::BackendFile;
use smb_proto::message::flush::{FlushRequest, FlushResponse};
use smb_types::AccessMask;

use super::RequestContext;
use crate::{
    cached_writes,
    error::Refusal,
    fs::{conflicts, long_work::long_call},
    send::Response,
    state::Open,
};

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = FlushRequest::decode(&ctx.message)?;
    let open = ctx.open(request.file_id)?;
    let done = || Ok(Response::success(|out| FlushResponse.encode(out)));
    if open.pipe().is_some() {
        return done();
    }
    let file = open.file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)?;
    // It changes nothing that a client could see: no request has to wait until it is done.
    drop(conflicts::check_conflicts(ctx, &open, IoKind::Read, None).await?);
    // Whatever went through a write-through open is on disk already.
    if !open.write_through {
        sync(ctx, &open, file).await?;
        cached_writes::report_when_quiet(&ctx.server, &open);
    }
    conflicts::check_still_owned(ctx, &open)?;
    done()
}

/// Puts the file on disk. What a sync has lost stays lost, though the next one has nothing to
/// complain about: the client hears of it until it has written those bytes anew.
async fn sync(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    file: &Arc<dyn BackendFile>,
) -> Result<(), Refusal> {
    let (file, open_to_sync) = (Arc::clone(file), Arc::clone(open));
    let synced = move || cached_writes::sync_now(&open_to_sync, &file);
    long_call(ctx, open, synced)
        .await?
        .map_err(|status| Refusal::new(status, "written data did not reach the disk"))
}
