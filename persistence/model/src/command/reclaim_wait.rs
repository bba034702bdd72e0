//! ReclaimWaits: a client is back, and the storage keeps it waiting. Its handles do not time out
//! meanwhile.

use crate::effects::{CommandResult, Effects, reject};
use crate::id::{LogTime, OpenId, SessionId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::state::State;

/// The timeout of a handle begins again when less than this is left of it.
const LEFT_MS_MIN: u64 = 10_000;
/// Handles that one command changes.
const AT_ONCE: usize = 2_000;

// MS-SMB2 3.3.6.2
// deviation: the timeout is the time that a client has to come back. One that is back and waits
// for the server has kept its side.
pub(crate) fn wait(
    state: &mut State,
    fx: &Effects,
    session: SessionId,
    share: ShareId,
    open: Option<OpenId>,
) -> CommandResult {
    if state.session(session).is_none() {
        return reject(Rejection::NoSuchSession);
    }
    for id in state.handles_running_out(fx.now, session, share, open) {
        state.restart_timeout(id, fx.now);
    }
    Ok(Outcome::Done)
}

impl State {
    /// Lets the timeout of a disconnected handle begin at a later time.
    pub(crate) fn restart_timeout(&mut self, id: OpenId, at: LogTime) {
        self.remember_disconnect(id, at);
        self.edit_open(id, |open| {
            if let Some(away) = &mut open.away {
                away.since = away.since.max(at);
            }
        });
    }

    /// The disconnected handles in a share that belong to a session's user and client machine and
    /// time out soon, the most urgent first. `named` counts whichever machine has opened it.
    #[must_use]
    pub fn handles_running_out(
        &self,
        now: LogTime,
        session: SessionId,
        share: ShareId,
        named: Option<OpenId>,
    ) -> Vec<OpenId> {
        let Some(session) = self.session(session) else {
            return Vec::new();
        };
        let soon = (now.plus(LEFT_MS_MIN), OpenId(u64::MAX));
        let due = self.index.detached.range(..=soon);
        due.filter_map(|(_, id)| self.open(*id))
            .filter(|open| open.share == share && open.user == session.user)
            .filter(|open| open.client_guid == session.client_guid || Some(open.id) == named)
            .map(|open| open.id)
            .take(AT_ONCE)
            .collect()
    }
}
