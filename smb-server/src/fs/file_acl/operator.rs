//! An operator as the caller of file operations. It has a session and handles like a client, so
//! leases, watchers and the file audit treat its changes like a client's, but it has no socket.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};
use persistence_model::{Command, DisconnectReason, Outcome};
use smb_auth::SigningAlgorithm;
use smb_proto::message::negotiate::{Capabilities, SecurityMode};
use smb_types::{AccessMask, Dialect, FileId, Guid, Sid};
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{AclError, path::Named};
use crate::{
    access::{Asker, Token},
    error::Refusal,
    fs::{Caller, disconnect::propose_until_taken, parent_lease::Changes},
    state::{
        Connection, Negotiated, Outgoing, Server, Session, Transport, TreeConnect, User,
        connection::Ways,
    },
};

/// Who changes an ACL, for the file audit log and the list of sessions.
#[derive(Debug, Clone)]
pub struct Operator {
    /// The name of the caller of the admin API.
    pub name: String,
    /// Its address. None: it is on this node.
    pub address: Option<SocketAddr>,
}

fn user(name: &str) -> User {
    User {
        sid: Sid::system(),
        name: format!("{name} (holdfast acl)"),
        is_anonymous: false,
        generation: 0,
        domain: None,
    }
}

/// The permissions of an operator who only reads.
pub(super) fn asker(server: &Server, named: &Named) -> Asker {
    let who = (Arc::new(user("")), Arc::new(Token::operator()));
    let share = (Arc::clone(&named.names), named.share.features());
    server.asker_of(share, who, AccessMask::FILE_ALL)
}

/// The session of an operator in one share. It must be ended with [`Self::end`].
pub(super) struct OperatorSession {
    server: Arc<Server>,
    connection: Arc<Connection>,
    session: Arc<Session>,
    pub(super) tree: Arc<TreeConnect>,
}

impl OperatorSession {
    pub(super) async fn begin(
        server: &Arc<Server>,
        named: &Named,
        operator: &Operator,
    ) -> Result<Self, AclError> {
        let (store, user) = (&server.store, user(&operator.name));
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let ways = Ways {
            transport: Transport::Tcp,
            writer: mpsc::channel(1).0,
            outgoing: Arc::new(Outgoing::new(Box::new(|| None))),
            ended: CancellationToken::new(),
        };
        let (id, peer) = (
            server.next_connection_id(),
            operator.address.unwrap_or(local),
        );
        let connection = Arc::new(Connection::new(id, peer, local, 1, ways));
        let mut session = Session::new(server.next_session_id(), Guid::ZERO, Arc::new(NEGOTIATED));
        session.is_of_operator = true;
        session.set_user(user.clone());
        session.set_valid_for(None);
        let (share, now) = (Arc::clone(&named.share), server.clock.instant());
        let tree = TreeConnect::new(session.next_tree_id(), share, AccessMask::FILE_ALL, now);
        let own = Self {
            server: Arc::clone(server),
            connection,
            session: Arc::new(session),
            tree: Arc::new(tree),
        };
        own.session.add_tree(Arc::clone(&own.tree));
        server.add_session(Arc::clone(&own.session));
        let record = Command::SessionOpen {
            session: own.session.session_id,
            node: store.node(),
            incarnation: store.incarnation(),
            client_guid: Guid::ZERO,
            user: user.sid,
            user_name: user.name,
            client_address: "local".to_owned(),
            previous_session: None,
        };
        if let Ok(Outcome::SessionOpened { .. }) = server.propose(record).await {
            return Ok(own);
        }
        own.end().await;
        Err(AclError::NotServed)
    }

    /// Tells whether the session was closed, or the node no longer serves the share.
    pub(super) fn is_over(&self) -> bool {
        self.session.is_ended() || self.tree.is_disconnected() || !self.server.store.lease_valid()
    }

    pub(super) async fn end(self) {
        let (session, why) = (self.session.session_id, DisconnectReason::Logoff);
        self.server.remove_session(session);
        self.session.end();
        propose_until_taken(&self.server, Command::DisconnectOpens { session, why }).await;
    }
}

/// No capability, so its handles get no lease and are not durable.
const NEGOTIATED: Negotiated = Negotiated {
    dialect: Dialect::Smb311,
    client_guid: Guid::ZERO,
    client_capabilities: Capabilities::NONE,
    server_capabilities: Capabilities::NONE,
    client_security_mode: SecurityMode::NONE,
    server_security_mode: SecurityMode::NONE,
    client_dialects: Vec::new(),
    server_guid: Guid::ZERO,
    cipher: None,
    signing: SigningAlgorithm::AesCmac,
    transact_bytes_max: 0,
    read_bytes_max: 0,
    write_bytes_max: 0,
    supports_multi_credit: false,
};

impl Caller for OperatorSession {
    fn server(&self) -> &Arc<Server> {
        &self.server
    }

    fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    fn session(&self) -> Result<&Arc<Session>, Refusal> {
        Ok(&self.session)
    }

    fn tree(&self) -> Result<&Arc<TreeConnect>, Refusal> {
        Ok(&self.tree)
    }

    fn dialect(&self) -> Dialect {
        self.session.dialect
    }

    fn command_name(&self) -> &'static str {
        "SET_INFO"
    }

    fn is_replay(&self) -> bool {
        false
    }

    fn channel_sequence(&self) -> u16 {
        0
    }

    fn is_signed(&self) -> bool {
        true
    }

    fn is_encrypted(&self) -> bool {
        true
    }

    fn cancelled(&self) -> CancellationToken {
        self.connection.ended.clone()
    }

    fn begin_wait(&mut self) -> BoxFuture<'_, Result<(), Refusal>> {
        std::future::ready(Ok(())).boxed()
    }

    fn silent_until(&self) -> Option<Instant> {
        None
    }

    fn end_silence(&mut self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    fn tell_pending(&mut self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    fn slow_down(&mut self) {}

    fn opened(&mut self, _: FileId) {}

    fn leave_open(&mut self) {}

    fn directories_changed(&mut self, changes: Changes) {
        drop(changes);
    }
}
