//! How sessions are connected, which only their own nodes know.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use admin_api::in_use::{SessionProtocol, SessionView};
use futures::future::join_all;
use holdfast_base::{
    peers::{self, PeerCall},
    policy::{cipher_word, dialect_word},
};
use persistence_model::{NodeId, SessionId};
use serde::{Deserialize, Serialize};
use smb_auth::SigningAlgorithm;
use smb_server::{Server, state::Session};

use crate::Admin;

/// As many as fit into one answer.
const SESSIONS_MAX: usize = 200;
const ASK_MAX: Duration = Duration::from_secs(2);

/// Of sessions of this node, in the same order; None for one that has ended.
pub fn of_sessions(server: Option<&Server>, ids: &[u64]) -> Vec<Option<SessionProtocol>> {
    ids.iter()
        .map(|id| of_session(server?, &*server?.session(SessionId(*id))?))
        .collect()
}

fn of_session(server: &Server, session: &Session) -> Option<SessionProtocol> {
    let (security, user, negotiated) = (session.security()?, session.user()?, &session.negotiated);
    let logon = match () {
        () if user.is_guest() => "guest",
        () if user.is_anonymous => "anonymous",
        () if session.is_by_ticket() => "kerberos",
        () => "ntlm",
    };
    let signing = match negotiated.signing {
        SigningAlgorithm::HmacSha256 => "hmac-sha256",
        SigningAlgorithm::AesCmac => "aes-cmac",
        SigningAlgorithm::AesGmac => "aes-gmac",
    };
    let channels = session.channel_connections().into_iter();
    let transports = channels.filter_map(|id| Some(server.connection(id)?.transport.word()));
    let transports: BTreeSet<&str> = transports.collect();
    Some(SessionProtocol {
        transports: transports.into_iter().map(str::to_owned).collect(),
        dialect: dialect_word(session.dialect).to_owned(),
        logon: logon.to_owned(),
        signing: security.signing_required.then(|| signing.to_owned()),
        cipher: negotiated
            .cipher
            .map(|cipher| cipher_word(cipher.to_wire()).to_owned()),
        encrypted: security.encrypt_data
            || session.trees().iter().any(|tree| tree.share.encrypts()),
        channels: session.channel_count(),
    })
}

/// Adds what the nodes of these sessions know of them.
pub(super) async fn add(admin: &Admin, sessions: &mut [(SessionId, SessionView)]) {
    let mut by_node: BTreeMap<NodeId, Vec<&mut (SessionId, SessionView)>> = BTreeMap::new();
    for session in sessions {
        by_node
            .entry(NodeId(session.1.node))
            .or_default()
            .push(session);
    }
    let at_nodes = by_node.into_iter().map(|(node, mut sessions)| async move {
        for part in sessions.chunks_mut(SESSIONS_MAX) {
            let ids: Vec<u64> = part.iter().map(|(id, _)| id.0).collect();
            let answer = if node == admin.store.node() {
                Ok(of_sessions(admin.observer.server().as_deref(), &ids))
            } else {
                peers::ask(&admin.store, node, &SessionProtocols(ids), ASK_MAX).await
            };
            let protocols = match answer {
                Ok(protocols) => protocols,
                Err(error) => {
                    sessions
                        .iter_mut()
                        .for_each(|(_, view)| view.error = Some(error.to_string()));
                    return;
                }
            };
            for ((_, view), protocol) in part.iter_mut().zip(protocols) {
                view.protocol = protocol;
            }
        }
    });
    join_all(at_nodes).await;
}

/// Asks a node how these sessions are connected.
#[derive(Debug, Serialize, Deserialize)]
pub struct SessionProtocols(pub Vec<u64>);

impl PeerCall for SessionProtocols {
    const NAME: &str = "session_protocols";
    type Reply = Vec<Option<SessionProtocol>>;
}
