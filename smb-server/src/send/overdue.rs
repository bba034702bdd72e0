//! Sends an interim response for a request that has been silent for too long, whatever it waits for.
//! Windows ends a connection on which a request has no response for a minute.
//!
//! A handler that is blocked in a call cannot send one itself. This response grants no credits, so
//! it needs no limit: the final response grants them.

use std::sync::Arc;

use tokio::time::sleep;

use super::{interim::interim, seal};
use crate::state::{Connection, Server, Unanswered};

/// How often the requests are looked at until one is overdue.
const SWEEPS_MAX: u8 = 6;

/// Runs until it is dropped.
pub(crate) async fn run(server: Arc<Server>) {
    loop {
        sleep(server.config.overdue_after / u32::from(SWEEPS_MAX)).await;
        for connection in server.connections() {
            for request in connection.requests() {
                request.while_silent(|unanswered, async_id| {
                    unanswered.sweeps = unanswered.sweeps.saturating_add(1);
                    unanswered.sweeps >= SWEEPS_MAX
                        && server.store.lease_valid()
                        && tell(&connection, unanswered, async_id).is_some()
                });
            }
        }
    }
}

/// None: the session has ended, or the client does not read its responses.
fn tell(connection: &Connection, request: &Unanswered, async_id: u64) -> Option<()> {
    let sealed_by = match request.sealed_by {
        Some(id) => Some(connection.session(id)?),
        None => None,
    };
    let outgoing = interim(&request.header, request.header.session_id, async_id, 0);
    let frame = seal::frame(connection, vec![outgoing], sealed_by.as_deref()).ok()?;
    connection.try_send(frame).then_some(())
}
