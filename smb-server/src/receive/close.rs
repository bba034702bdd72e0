//! CLOSE (MS-SMB2 3.3.5.10).

use persistence_model::OpenId;
use smb_proto::message::close::{CLOSE_FLAG_POSTQUERY_ATTRIB, CloseRequest, CloseResponse};
use smb_types::{AccessMask, NtStatus};

use super::RequestContext;
use crate::{blocking::blocking, error::Refusal, fs, send::Response, state::Open};

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = CloseRequest::decode(&ctx.message)?;
    let under_way = Refusal::new(NtStatus::FILE_CLOSED, "a CLOSE of this open is under way");
    let begun = (ctx.open(request.file_id).await)
        .and_then(|open| open.begin_close().then_some(open).ok_or(under_way));
    let open = match begun {
        Err(refusal) if refusal.status == NtStatus::FILE_CLOSED => {
            let id = OpenId(request.file_id.persistent);
            fs::close::wait_for_earlier(ctx, id).await?;
            fs::close::close_disconnected(ctx, id).await?;
            return Err(refusal);
        }
        begun => begun?,
    };
    // Before the file may be deleted; the answer tells of it as it was.
    let response = if request.wants_attributes() {
        attributes(ctx, &open).await
    } else {
        CloseResponse::default()
    };
    fs::close::close(ctx, &open).await?;
    Ok(Response::success(|out| response.encode(out)))
}

/// What POSTQUERY_ATTRIB asks for; zeros when the open may not see it, or the file cannot tell (any
/// more, or in time).
async fn attributes(ctx: &RequestContext, open: &Open) -> CloseResponse {
    let (Ok(()), Ok(file)) = (open.require_any(AccessMask::READ_ATTRIBUTES), open.view()) else {
        return CloseResponse::default();
    };
    let Some(io) = &open.tree.share.io else {
        return CloseResponse::default();
    };
    let Ok(_slot) = tokio::time::timeout(ctx.server.config.share_wait, io.slot()).await else {
        return CloseResponse::default();
    };
    let Ok(mut metadata) = blocking(|| file.metadata()) else {
        return CloseResponse::default();
    };
    open.add_attributes_of_name(&mut metadata);
    CloseResponse {
        flags: CLOSE_FLAG_POSTQUERY_ATTRIB,
        creation_time: metadata.creation,
        last_access_time: metadata.last_access,
        last_write_time: metadata.last_write,
        change_time: open.deferred_change_time.lock().unwrap_or(metadata.change),
        allocation_size: metadata.allocation,
        end_of_file: metadata.size,
        file_attributes: metadata.attributes,
    }
}
