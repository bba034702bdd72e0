//! SessionOpen.

use crate::arbiter::close::Loss;
use crate::command::disconnect::end_session;
use crate::effects::{CommandResult, Effects, live, reject};
use crate::event::Event;
use crate::id::{FileKey, SessionId};
use crate::outcome::{Outcome, Rejection};
use crate::record::Session;
use crate::state::State;
use crate::upgrade::level;

/// No cluster has more sessions.
const SESSIONS_MAX: usize = 1 << 20;

// MS-SMB2 3.3.5.5.3
// The client names the session it had before, usually on a node that it lost. If the user is the
// same it ends as by LOGOFF, so that its durable handles can be reclaimed at once; any other id is
// ignored without a word.
// If another node is renaming a file for the previous session, only that node can report the new
// name to the file's other opens. The outcome is then `MustWait`: the session is recorded, and the
// same command again ends the previous one, whatever it does by then.
pub(crate) fn open(
    state: &mut State,
    fx: &mut Effects,
    session: Session,
    previous: Option<SessionId>,
) -> CommandResult {
    live(state, fx, session.node, session.incarnation)?;
    let may_wait = state.level() >= level::LAST_RENAME;
    let is_repeated = match state.session(session.id) {
        Some(known) if may_wait && previous.is_some() && known.user == session.user => true,
        Some(_) => return reject(Rejection::Exists),
        None => false,
    };
    if crate::record::block::client_ip(&session.client_address)
        .is_some_and(|ip| state.client_block(ip).is_some())
    {
        return reject(Rejection::ClientBlocked);
    }
    if state.sessions.len() >= SESSIONS_MAX {
        return reject(Rejection::LimitReached);
    }
    let old = previous.and_then(|id| state.session(id));
    let old = old.filter(|old| old.user == session.user && old.id != session.id);
    let renamed = old
        .filter(|old| may_wait && !is_repeated && old.node != session.node)
        .and_then(|old| state.file_being_renamed(old.id));
    let ended = old.map(|old| old.id).filter(|_| renamed.is_none());
    if let Some(old) = ended {
        let result = end_session(state, fx, old, Loss::Logoff);
        for delete in result.deletes {
            fx.event(Event::DeleteDue { delete });
        }
    }
    if !is_repeated {
        state.insert_session(session);
    }
    Ok(
        renamed.map_or(Outcome::SessionOpened { ended }, |file| Outcome::MustWait {
            file,
        }),
    )
}

impl State {
    /// A file whose rename a session has announced, and not yet concluded.
    #[must_use]
    pub fn file_being_renamed(&self, session: SessionId) -> Option<FileKey> {
        let mut opens = self.opens_of_session(session);
        opens.find(|open| open.pending_path.is_some())?.file
    }
}
