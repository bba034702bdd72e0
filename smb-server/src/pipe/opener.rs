//! Who opened a pipe, as of now: an administrator may be none any more.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
};

use dcerpc_rs::Identity;
use smb_types::Guid;

use crate::{
    audit::{ChangeResult, RemoteChange},
    fs::Caller,
    state::{Server, Session},
};

/// The session behind a pipe. Holds neither it nor the server: the pipe belongs to them.
pub(super) struct Opener {
    server: Weak<Server>,
    session: Weak<Session>,
    pub(super) address: SocketAddr,
    /// Identifies the client on all its network cards: its ClientGuid, or without one its address.
    pub(super) machine: String,
    identity: Option<Arc<Identity>>,
}

impl Opener {
    /// Who uses the pipe with this request.
    pub(super) fn new(caller: &dyn Caller) -> Self {
        let user = caller.session().ok().and_then(|session| session.user());
        let identity = user.map(|user| {
            let (domain, name) = match user.name.split_once('\\') {
                Some(of_domain) if user.domain.is_some() => of_domain,
                _ => (
                    caller.server().config.domain_name.as_str(),
                    user.name.as_str(),
                ),
            };
            Arc::new(Identity {
                user: name.to_owned(),
                domain: domain.to_owned(),
                is_anonymous: user.is_anonymous,
            })
        });
        Self {
            server: Arc::downgrade(caller.server()),
            session: caller.session().ok().map_or_else(Weak::new, Arc::downgrade),
            address: caller.connection().peer,
            machine: match caller.connection().client_guid() {
                Guid::ZERO => caller.connection().peer.ip().to_canonical().to_string(),
                guid => guid.to_string(),
            },
            identity,
        }
    }

    /// What the RPC runtime calls them.
    pub(super) fn identity(&self) -> Option<&Arc<Identity>> {
        self.identity.as_ref()
    }

    /// Tells whether a caller has the name of the session's user.
    pub(super) fn is(&self, caller: Option<&Identity>) -> bool {
        caller
            .zip(self.identity.as_deref())
            .is_some_and(|(caller, own)| {
                !caller.is_anonymous && smb_types::upcase::eq_ignore_case(&caller.user, &own.user)
            })
    }

    /// Tells whether a caller is who opened the pipe, and may administer the server now. One who
    /// has authenticated in the bind under another name is not; the rights are the session's.
    pub(super) fn is_administrator(&self, caller: Option<&Identity>) -> bool {
        let (Some(server), Some(session)) = (self.server.upgrade(), self.session.upgrade()) else {
            return false;
        };
        self.is(caller)
            && !session.is_ended()
            && server
                .token(&session)
                .is_ok_and(|token| token.is_administrator())
    }

    /// Tells whether the session may make backups now. Windows authenticates its binds once more;
    /// their calls come through this session all the same.
    pub(super) fn may_back_up(&self, server: &Server) -> bool {
        let session = self.session.upgrade().filter(|session| !session.is_ended());
        session
            .and_then(|session| server.token(&session).ok())
            .is_some_and(|token| token.holds(crate::access::Privileges::BACKUP))
    }

    /// Notes what they have changed, or wanted to.
    pub(super) async fn note(
        &self,
        method: &'static str,
        target: Vec<(&'static str, String)>,
        result: ChangeResult,
    ) {
        let Some(server) = self.server.upgrade() else {
            return;
        };
        let user = self
            .session
            .upgrade()
            .and_then(|session| session.user())
            .map(|user| user.name.clone())
            .unwrap_or_default();
        let change = RemoteChange {
            user,
            address: self.address,
            method,
            target,
            result,
        };
        match server.changes.get() {
            Some(log) => log.note(change).await,
            None => tracing::info!(?change, "changed over RPC"),
        }
    }
}
