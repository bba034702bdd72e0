//! Changes the records of snapshots.

use persistence_model::{Command, Outcome, ShareId, SnapshotCommand};

use super::SnapshotError;
use crate::Server;

/// Changes the records of a share's snapshots.
///
/// # Errors
/// They reject it, or do not answer.
pub async fn change(
    server: &Server,
    share: ShareId,
    command: SnapshotCommand,
) -> Result<(), SnapshotError> {
    propose(server, Command::Snapshot(share, command)).await
}

pub(crate) async fn propose(server: &Server, command: Command) -> Result<(), SnapshotError> {
    match server.propose(command).await {
        Ok(Outcome::Rejected(rejection)) => Err(rejection.into()),
        Ok(_) => {
            server.snapshots.changed.notify_one();
            Ok(())
        }
        Err(refusal) => Err(SnapshotError::Unavailable(refusal.because.to_owned())),
    }
}

pub(super) fn now_s(server: &Server) -> u64 {
    server
        .clock
        .now()
        .to_unix()
        .0
        .try_into()
        .unwrap_or_default()
}
