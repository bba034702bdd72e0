//! Who uses the server, for administrators over RPC: sessions and open files of the whole cluster,
//! as the records have them, and the tree connects of this node.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
};

use dcerpc_rs::interface::srvsvc::{
    ConnectionInUse, Ending, FileInUse, InUseFilter, NotChanged, NotEnded, SHARE_TYPE_DISK,
    SHARE_TYPE_IPC, SessionInUse, ShareChange, UseProvider,
};
use futures::future::BoxFuture;
use persistence_model::{
    Command, LogTime, Open as OpenRecord, OpenId, OpenState, Outcome, Rejection,
    Session as SessionRecord, SessionId, State,
};
use smb_types::{AccessMask, upcase::eq_ignore_case};

use super::{opener::Opener, share_changes};
use crate::{
    audit::ChangeResult,
    state::Server,
    store::{Store, StoreExt as _},
};

/// Opens that are looked at while nothing is applied.
const OPENS_AT_ONCE: usize = 1000;

/// Files and sessions.
pub(super) struct InUse {
    store: Arc<dyn Store>,
    /// Not counted: the pipe that asks belongs to it.
    server: Weak<Server>,
    opener: Arc<Opener>,
}

impl InUse {
    pub(super) fn new(server: &Arc<Server>, opener: Arc<Opener>) -> Self {
        Self {
            store: Arc::clone(&server.store),
            server: Arc::downgrade(server),
            opener,
        }
    }
}

impl UseProvider for InUse {
    fn connections(&self, filter: InUseFilter) -> BoxFuture<'static, Vec<ConnectionInUse>> {
        let server = self.server.upgrade();
        Box::pin(async move {
            server
                .map(|server| connections(&server, &filter))
                .unwrap_or_default()
        })
    }

    fn files(&self, filter: InUseFilter) -> BoxFuture<'static, Vec<FileInUse>> {
        let store = Arc::clone(&self.store);
        Box::pin(async move {
            let mut ids = store.with_state(State::open_ids);
            ids.sort_unstable();
            let mut found = Vec::new();
            for some in ids.chunks(OPENS_AT_ONCE) {
                store.with_state(|state| {
                    let files = some
                        .iter()
                        .filter_map(|id| state.open(*id))
                        .filter_map(|open| file_in_use(state, open));
                    found.extend(files.filter(|file| is_wanted(file, &filter)));
                });
                tokio::task::yield_now().await;
            }
            found
        })
    }

    fn file(&self, id: u32) -> Option<FileInUse> {
        self.store
            .with_state(|state| file_in_use(state, open_of_number(state, id)?))
    }

    fn close_file(&self, id: u32) -> BoxFuture<'static, Result<(), NotEnded>> {
        let store = Arc::clone(&self.store);
        let mut target = vec![("id", id.to_string())];
        self.carry_out(CLOSE_FILE, async move {
            let open = store.with_state(|state| {
                let open = open_of_number(state, id)?;
                let file = file_in_use(state, open)?;
                Some((open.id, file))
            });
            let Some((open, file)) = open else {
                return (target, Err(NotEnded::Unknown));
            };
            target.extend([("path", file.path), ("opened_by", file.user)]);
            (target, ended(&store, Command::OpenClose { open }).await)
        })
    }

    fn sessions(&self, filter: InUseFilter) -> BoxFuture<'static, Vec<SessionInUse>> {
        let (now, server) = (self.store.log_time(), self.server.upgrade());
        let mut found: Vec<(SessionId, SessionInUse)> = self.store.with_state(|state| {
            let wanted = state
                .sessions()
                .filter(|session| is_session_wanted(session, &filter));
            wanted
                .map(|session| (session.id, session_in_use(state, session, now)))
                .collect()
        });
        for (session, shown) in &mut found {
            shown.idle_s = idle_s(server.as_deref(), *session);
        }
        Box::pin(async move { found.into_iter().map(|(_, shown)| shown).collect() })
    }

    fn end_sessions(&self, filter: InUseFilter) -> BoxFuture<'static, Result<(), NotEnded>> {
        let store = Arc::clone(&self.store);
        let mut target = named(&filter);
        self.carry_out(END_SESSIONS, async move {
            let wanted = |state: &State| -> Vec<_> {
                state
                    .sessions()
                    .filter(|session| is_session_wanted(session, &filter))
                    .map(|session| session.id)
                    .collect()
            };
            let sessions = store.with_state(wanted);
            target.push(("sessions", sessions.len().to_string()));
            if sessions.is_empty() {
                return (target, Err(NotEnded::Unknown));
            }
            for session in sessions {
                match ended(&store, Command::SessionClose { session }).await {
                    // It went by itself meanwhile.
                    Ok(()) | Err(NotEnded::Unknown) => {}
                    Err(NotEnded::Unavailable) => return (target, Err(NotEnded::Unavailable)),
                }
            }
            (target, Ok(()))
        })
    }

    fn change_share(
        &self,
        name: String,
        change: ShareChange,
    ) -> BoxFuture<'static, Result<(), NotChanged>> {
        let store = Arc::clone(&self.store);
        let server = self.server.upgrade();
        let method = match change {
            ShareChange::Add { .. } => "NetrShareAdd",
            ShareChange::Set { .. } => CHANGE_SHARE,
            ShareChange::Remove => "NetrShareDel",
        };
        self.change(
            method,
            vec![("share", name.clone())],
            share_changes::change(store, server, name, change),
        )
    }

    fn comment_server(&self, comment: String) -> BoxFuture<'static, Result<(), NotChanged>> {
        let store = Arc::clone(&self.store);
        self.change(
            COMMENT_SERVER,
            vec![("comment", comment.clone())],
            async move { share_changes::comment_server(&store, &comment).await },
        )
    }

    fn refused(&self, ending: Ending) -> BoxFuture<'static, ()> {
        let opener = Arc::clone(&self.opener);
        let (method, target) = match ending {
            Ending::File(id) => (CLOSE_FILE, vec![("id", id.to_string())]),
            Ending::Sessions(filter) => (END_SESSIONS, named(&filter)),
            Ending::Share(name) => (CHANGE_SHARE, vec![("share", name)]),
            Ending::ServerComment => (COMMENT_SERVER, Vec::new()),
        };
        Box::pin(async move { opener.note(method, target, ChangeResult::Refused).await })
    }
}

/// The methods that change something, as the audit log calls them.
const CLOSE_FILE: &str = "NetrFileClose";
const END_SESSIONS: &str = "NetrSessionDel";
const CHANGE_SHARE: &str = "NetrShareSetInfo";
const COMMENT_SERVER: &str = "NetrServerSetInfo";

/// What a change is about, for the audit log.
type Target = Vec<(&'static str, String)>;

fn named(filter: &InUseFilter) -> Target {
    let given = [("client", &filter.client), ("user", &filter.user)];
    given
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.clone()?)))
        .collect()
}

impl InUse {
    /// The same as [`InUse::carry_out`] for other settings.
    fn change(
        &self,
        method: &'static str,
        target: Target,
        work: impl Future<Output = Result<(), NotChanged>> + Send + 'static,
    ) -> BoxFuture<'static, Result<(), NotChanged>> {
        let opener = Arc::clone(&self.opener);
        let carried_out = tokio::spawn(async move {
            let result = work.await;
            let told = match result {
                Ok(()) => ChangeResult::Done,
                Err(NotChanged::Unavailable) => ChangeResult::Unavailable,
                Err(NotChanged::Unknown) => ChangeResult::NotFound,
                Err(
                    NotChanged::Exists
                    | NotChanged::Invalid
                    | NotChanged::InvalidName
                    | NotChanged::NoDirectory,
                ) => ChangeResult::Invalid,
            };
            opener.note(method, target, told).await;
            result
        });
        Box::pin(async move { carried_out.await.unwrap_or(Err(NotChanged::Unavailable)) })
    }

    /// Carries a change out and notes it. A task of its own: a client that hangs up neither cancels
    /// the change nor what is noted of it.
    fn carry_out(
        &self,
        method: &'static str,
        work: impl Future<Output = (Target, Result<(), NotEnded>)> + Send + 'static,
    ) -> BoxFuture<'static, Result<(), NotEnded>> {
        let opener = Arc::clone(&self.opener);
        let carried_out = tokio::spawn(async move {
            let (target, result) = work.await;
            let told = match result {
                Ok(()) => ChangeResult::Done,
                Err(NotEnded::Unknown) => ChangeResult::NotFound,
                Err(NotEnded::Unavailable) => ChangeResult::Unavailable,
            };
            opener.note(method, target, told).await;
            result
        });
        Box::pin(async move { carried_out.await.unwrap_or(Err(NotEnded::Unavailable)) })
    }
}

async fn ended(store: &Arc<dyn Store>, command: Command) -> Result<(), NotEnded> {
    match store.propose(command).await {
        Ok(Outcome::Rejected(Rejection::NoSuchRecord | Rejection::NoSuchSession)) => {
            Err(NotEnded::Unknown)
        }
        Ok(Outcome::Rejected(_)) | Err(_) => Err(NotEnded::Unavailable),
        Ok(_) => Ok(()),
    }
}

/// Samba's `net` shows larger numbers as negative ones, and then takes them for options.
const NUMBER_MAX: u32 = i32::MAX.unsigned_abs();

/// The number of an open for clients that have 31 bits for it.
fn number_of(open: OpenId) -> u32 {
    // The incarnation of the node that made it is in the upper half, a count in the lower one.
    (low(open.0) ^ spread(open.0 >> 32)) & NUMBER_MAX
}

/// The opens of one incarnation that would have this number.
fn of_number(incarnation: u64, number: u32) -> [OpenId; 2] {
    [number, number | !NUMBER_MAX]
        .map(|number| OpenId(incarnation << 32 | u64::from(number ^ spread(incarnation))))
}

/// What spreads the incarnations, so that the small counts of two of them do not meet.
fn spread(incarnation: u64) -> u32 {
    low(incarnation.wrapping_mul(0x9E37_79B1))
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the lower half is what is wanted"
)]
fn low(number: u64) -> u32 {
    number as u32
}

/// The open of a number; none also when two have it: the wrong one is not closed.
fn open_of_number(state: &State, number: u32) -> Option<&OpenRecord> {
    let newest = state
        .cluster()
        .map_or(0, |cluster| cluster.next_incarnation);
    let ids = (0..newest).flat_map(|incarnation| of_number(incarnation, number));
    let mut found = ids
        .filter_map(|id| state.open(id))
        .filter(|open| open.state == OpenState::Open);
    found.next().filter(|_| found.next().is_none())
}

fn file_in_use(state: &State, open: &OpenRecord) -> Option<FileInUse> {
    if open.state == OpenState::Reserved {
        return None;
    }
    let share = state.share(open.share)?;
    Some(FileInUse {
        id: number_of(open.id),
        reads: open
            .granted_access
            .intersects(AccessMask(AccessMask::READ_DATA.0 | AccessMask::EXECUTE.0)),
        writes: open.granted_access.intersects(AccessMask(
            AccessMask::WRITE_DATA.0 | AccessMask::APPEND_DATA.0,
        )),
        locks: u32::try_from(state.lock_count(open.id)).unwrap_or(u32::MAX),
        path: format!(
            "C:\\{}\\{}",
            share.name,
            open.path.trim_start_matches('\\').replace('/', "\\")
        ),
        user: user_name(state, open),
    })
}

/// The name of who has an open: of the session, of the one that it had, or of the account.
fn user_name(state: &State, open: &OpenRecord) -> String {
    let session = open
        .owner
        .and_then(|owner| state.session(owner.session))
        .map(|session| &session.user_name);
    match session.or(open.away.as_ref().map(|away| &away.user_name)) {
        Some(name) => name.to_string(),
        None => open.user.to_string(),
    }
}

fn is_wanted(file: &FileInUse, filter: &InUseFilter) -> bool {
    let begins = |base: &str| {
        file.path
            .get(..base.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(base))
    };
    filter
        .user
        .as_deref()
        .is_none_or(|user| eq_ignore_case(user, &file.user))
        && filter.base_path.as_deref().is_none_or(begins)
}

/// The client's address without its port, as clients know it.
fn client_of(client_address: &str) -> String {
    client_address.parse::<SocketAddr>().map_or_else(
        |_| client_address.to_owned(),
        |address| address.ip().to_canonical().to_string(),
    )
}

fn is_session_wanted(session: &SessionRecord, filter: &InUseFilter) -> bool {
    let is_client = filter
        .client
        .as_deref()
        .is_none_or(|client| client.eq_ignore_ascii_case(&client_of(&session.client_address)));
    is_client
        && filter
            .user
            .as_deref()
            .is_none_or(|user| eq_ignore_case(user, &session.user_name))
}

/// How long a session of this node has been idle; of other nodes' sessions that is not known.
fn idle_s(server: Option<&Server>, session: SessionId) -> u32 {
    let idle = server.and_then(|server| {
        let session = server.session(session)?;
        Some(
            server
                .age_s(server.clock.instant())
                .saturating_sub(session.used_s()),
        )
    });
    idle.map_or(0, |idle| u32::try_from(idle).unwrap_or(u32::MAX))
}

/// A session by its record; how long it is idle is known to its node.
fn session_in_use(state: &State, session: &SessionRecord, now: LogTime) -> SessionInUse {
    SessionInUse {
        client: client_of(&session.client_address),
        user: session.user_name.to_string(),
        opens: u32::try_from(state.opens_of_session(session.id).count()).unwrap_or(u32::MAX),
        age_s: u32::try_from(state.dates().passed_ms(session.opened_at, now) / 1000)
            .unwrap_or(u32::MAX),
        idle_s: 0,
    }
}

fn connections(server: &Server, filter: &InUseFilter) -> Vec<ConnectionInUse> {
    let mut found = Vec::new();
    let now = server.clock.instant();
    for session in server.sessions() {
        let Some(record) = server
            .store
            .with_state(|state| state.session(session.session_id).cloned())
        else {
            continue;
        };
        let client = client_of(&record.client_address);
        if filter
            .client
            .as_deref()
            .is_some_and(|wanted| !wanted.eq_ignore_ascii_case(&client))
        {
            continue;
        }
        let opens = session.opens();
        for tree in session.trees() {
            if filter
                .share
                .as_deref()
                .is_some_and(|wanted| !eq_ignore_case(wanted, &tree.share.name))
            {
                continue;
            }
            let opens = opens
                .iter()
                .filter(|open| open.tree.tree_id == tree.tree_id)
                .count();
            found.push(ConnectionInUse {
                id: tree.tree_id,
                share: tree.share.name.clone(),
                share_type: if tree.share.is_ipc() {
                    SHARE_TYPE_IPC
                } else {
                    SHARE_TYPE_DISK
                },
                client: client.clone(),
                user: record.user_name.to_string(),
                opens: u32::try_from(opens).unwrap_or(u32::MAX),
                age_s: u32::try_from(now.saturating_duration_since(tree.connected_at).as_secs())
                    .unwrap_or(u32::MAX),
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_tell_incarnations_and_counts_apart() {
        let ids = (1..100_u64).flat_map(|incarnation| {
            (1..100_u64).map(move |count| OpenId(incarnation << 32 | count))
        });
        let numbers: std::collections::BTreeSet<u32> = ids.map(number_of).collect();
        assert_eq!(numbers.len(), 99 * 99);
    }

    #[test]
    fn an_open_is_found_by_its_number() {
        for id in [
            OpenId(1 << 32 | 1),
            OpenId(77 << 32 | 0xFFFF_FFFF),
            OpenId(3),
        ] {
            assert!(
                number_of(id) <= NUMBER_MAX && of_number(id.0 >> 32, number_of(id)).contains(&id)
            );
        }
    }

    #[test]
    fn a_client_is_known_by_its_address() {
        assert_eq!(client_of("192.0.2.1:50000"), "192.0.2.1");
        assert_eq!(client_of("[::ffff:192.0.2.1]:50000"), "192.0.2.1");
        assert_eq!(client_of("[2001:db8::1]:50000"), "2001:db8::1");
        assert_eq!(client_of("c"), "c");
    }
}
