//! Tells the records that opens have lost their session, and deletes what was to go with them.

use std::{sync::Arc, time::Duration};

use persistence_model::{Command, Outcome};

use super::deletion;
use crate::state::Server;

/// Pause between two tries.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Proposes the command; while the store cannot take it, goes on trying behind the caller's back,
/// as the opens are lost either way.
pub(crate) async fn propose_until_taken(server: &Arc<Server>, command: Command) {
    match server.propose(command.clone()).await {
        Ok(outcome) => perform_deletes(server, outcome).await,
        Err(_) => {
            let server = Arc::clone(server);
            tokio::spawn(async move {
                // A node that is declared down has its opens taken by that; then there is nothing
                // left to tell.
                loop {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    match server.store.propose(command.clone()).await {
                        Ok(outcome) => {
                            perform_deletes(&server, outcome).await;
                            // An earlier try may have been applied, and its answer lost.
                            return deletion::start_due(&server, |_| true);
                        }
                        Err(crate::StoreError::Stopping) => return,
                        Err(_) => {}
                    }
                }
            });
        }
    }
}

async fn perform_deletes(server: &Arc<Server>, outcome: Outcome) {
    let Outcome::Disconnected { mut deletes, .. } = outcome else {
        return;
    };
    // Streams come first: the removal of a file waits for the removal of its streams.
    deletes.sort_by_key(|delete| delete.file == delete.file.unnamed());
    for delete in deletes {
        deletion::perform(server, &delete).await;
    }
}
