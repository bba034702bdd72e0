//! FLUSH (MS-SMB2 3.3.5.11).

use smb_proto::message::flush::{FlushRequest, FlushResponse};

use super::RequestContext;
use crate::{error::Refusal, fs, send::Response};

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = FlushRequest::decode(&ctx.message)?;
    let open = ctx.open(request.file_id).await?;
    if open.pipe().is_none() {
        fs::data::flush(ctx, &open).await?;
    }
    Ok(Response::success(|out| FlushResponse.encode(out)))
}
