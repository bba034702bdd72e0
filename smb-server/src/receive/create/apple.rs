//! The AAPL context, with which a Mac negotiates Apple's extensions.

use persistence_model::{ClusterOption, ShareOption};
use smb_proto::{
    apple::{AppleCapabilities, ServerQuery},
    context::CreateContextResponse,
    message::create::CreateRequest,
};

use crate::{error::Refusal, receive::RequestContext};

/// Finder chooses the server's icon by it.
const MODEL: &str = "Holdfast";

/// Answers the AAPL context. A Mac asks once for all shares, so any share with the option counts.
///
/// # Errors
/// INVALID_PARAMETER.
pub(super) fn negotiate(
    ctx: &RequestContext,
    request: &CreateRequest,
) -> Result<Option<CreateContextResponse>, Refusal> {
    let (server, query) = (
        &ctx.server,
        ServerQuery::find(&request.contexts).transpose(),
    );
    let is_offered = || {
        [ShareOption::Apple, ShareOption::TimeMachine]
            .iter()
            .any(|option| server.has_share_with(option))
    };
    let Some(query) = query.filter(|_| is_offered()).transpose()? else {
        return Ok(None);
    };
    let mut offered = AppleCapabilities::UNIX
        | AppleCapabilities::COPYFILE
        | (query.client & AppleCapabilities::READDIR_ATTR);
    offered.set(
        AppleCapabilities::NFS_ACES,
        server.has_option(&ClusterOption::AppleNfsAces),
    );
    *ctx.session()?.apple.lock() = offered;
    let full_sync = server.has_share_with(&ShareOption::TimeMachine);
    Ok(Some(query.answer(offered, full_sync, MODEL)))
}
