//! Keeps a client's disconnected handles from timing out while the storage makes it wait.
//!
//! Shared storage holds a dead machine's rights for up to a minute or more, which is longer than
//! the usual timeout of a handle. Knows nothing of what the client waits for.

use std::{sync::Arc, time::Duration};

use persistence_model::{Command, OpenId, Outcome, SessionId, ShareId};
use tokio::task::JoinHandle;

use super::Caller;
use crate::{state::Server, store::StoreExt as _};

/// A request that is answered sooner costs nothing.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// Pause between two checks of what times out soon.
const PAUSE: Duration = Duration::from_secs(1);
/// Commands in one round; each changes some thousand handles.
const COMMANDS_MAX: usize = 500;

/// The timeouts are held until this is dropped.
#[must_use = "the timeouts run again when this is dropped"]
pub(crate) struct HeldTimeouts(Option<JoinHandle<()>>);

impl Drop for HeldTimeouts {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

/// Holds the timeouts of the client's handles in a share, and of the one that it asks for. Another
/// task does so: the request's own thread may be asleep in the file system.
pub(crate) fn hold(caller: &dyn Caller, share: ShareId, open: Option<OpenId>) -> HeldTimeouts {
    HeldTimeouts(caller.session().ok().map(|session| {
        let (server, session) = (Arc::clone(caller.server()), session.session_id);
        tokio::spawn(async move {
            tokio::time::sleep(FIRST_PAUSE).await;
            while server.session(session).is_some() {
                extend(&server, session, share, open).await;
                tokio::time::sleep(PAUSE).await;
            }
        })
    }))
}

/// Restarts the timeouts that are about to end.
pub(crate) async fn extend(
    server: &Server,
    session: SessionId,
    share: ShareId,
    open: Option<OpenId>,
) {
    let command = Command::ReclaimWaits(session, share, open);
    let began = server.store.log_time();
    for _ in 0..COMMANDS_MAX {
        let is_needed = server.store.with_state(|state| {
            let running_out = state.handles_running_out(began, session, share, open);
            let mut away = running_out
                .iter()
                .filter_map(|id| state.open(*id)?.away.as_ref());
            // A short timeout is about to end right after it was restarted.
            away.any(|away| away.since.plus(FIRST_PAUSE.as_millis() as u64) < began)
        });
        // The next round tries again.
        if !is_needed || server.store.propose(command.clone()).await != Ok(Outcome::Done) {
            return;
        }
    }
}
