//! Waiting for other clients, at the path that released versions have.

use persistence_model::{Command, Outcome};
use smb_types::NtStatus;
use tokio_util::sync::CancellationToken;

use super::RequestContext;
use crate::{error::Refusal, fs};

/// Proposes a command until its outcome is no longer to wait. STATUS_PENDING is sent before the
/// first wait. When the token in `ended` fires, the request fails with the status beside it.
///
/// # Errors
/// CANCELLED on CANCEL and when the connection ends; errors of the store.
pub async fn propose_and_wait(
    ctx: &mut RequestContext,
    command: impl Fn() -> Command,
    ended: Option<(CancellationToken, NtStatus)>,
) -> Result<Outcome, Refusal> {
    fs::wait::propose_and_wait(ctx, command, ended).await
}
