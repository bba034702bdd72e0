//! Joining: a new node shows a one-time token to a member and gets its certificate and the list of
//! members.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use uuid::Uuid;

use super::framing::{self, OPENING_BYTES_MAX};
use super::{both_ways, tls};
use crate::environment::net::{Network, Stream};
use crate::pki::{JoinToken, NodeIdentity, NodeKey, PkiError};
use crate::wire::{AskToJoin, Opening, OpeningReply, TryOut};

/// Longest wait for the member's answer, which may have to ask another one.
const JOIN_MAX: Duration = Duration::from_secs(25);

/// What a member gives to a node that joins.
#[derive(Debug, Clone)]
pub struct JoinGrant {
    /// The node's identity from now on. Keep it: the token cannot be used again.
    pub identity: NodeIdentity,
    /// The members and their addresses.
    pub members: BTreeMap<u64, String>,
}

/// Why a node could not join.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The member cannot be reached or is not what the token says.
    #[error("cannot contact the member {address}: {because}")]
    Unreachable {
        /// Its address.
        address: String,
        /// Why.
        because: String,
    },
    /// Members that answer each other do not answer this machine. The token is still good.
    #[error(
        "this machine cannot reach every member: {0}; allow connections to these ports (routes, \
         firewalls), then join with the same token"
    )]
    NoWay(String),
    /// The member refused.
    #[error("the cluster refused: {0}")]
    Refused(String),
    /// The token or a certificate is not usable.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// Redeems a token at the member that it names, over `network`. `address` is where other nodes will
/// reach this one; `about` is for their application.
pub async fn join(
    network: &dyn Network,
    token: &JoinToken,
    node_id: Option<u64>,
    address: &str,
    about: Vec<u8>,
) -> Result<JoinGrant, JoinError> {
    let unreachable = |because: String| JoinError::Unreachable {
        address: token.address.clone(),
        because,
    };
    if !network.is_trusted() {
        try_out(network, token, address).await?;
    }
    let key = NodeKey::generate()?;
    let ask = AskToJoin {
        secret: token.secret,
        node_id,
        address: address.to_owned(),
        public_key: key.public(),
        about,
    };
    let reply = async {
        let mut stream = connect(network, token).await?;
        ask_member(&mut stream, &Opening::AskToJoin(ask)).await
    };
    let reply = tokio::time::timeout(JOIN_MAX, reply)
        .await
        .map_err(|_| unreachable("no answer".to_owned()))?;
    match reply.map_err(|err: std::io::Error| unreachable(err.to_string()))? {
        OpeningReply::Admitted {
            node_id,
            cluster,
            certificate_pem,
            authorities_pem,
            members,
        } => {
            let identity = key.into_identity(
                Uuid::from_u128(cluster),
                node_id,
                certificate_pem,
                authorities_pem,
            )?;
            Ok(JoinGrant { identity, members })
        }
        OpeningReply::Refused(because) => Err(JoinError::Refused(because)),
        OpeningReply::Welcome { .. } | OpeningReply::Removed | OpeningReply::TriedOut { .. } => {
            Err(unreachable("unexpected response".to_owned()))
        }
    }
}

/// Connects to the member that the token names, and believes it by the token's fingerprint.
async fn connect(network: &dyn Network, token: &JoinToken) -> io::Result<Stream> {
    let stream = network.connect(token.address.clone()).await?;
    if network.is_trusted() {
        return Ok(stream);
    }
    let connector = tls::joining_connector(token.fingerprint).map_err(io::Error::other)?;
    // The name is not checked: the token's fingerprint says which cluster it must be.
    let name = ServerName::try_from("member.cluster.internal").map_err(io::Error::other)?;
    Ok(Box::new(connector.connect(name, stream).await?))
}

async fn ask_member(stream: &mut Stream, opening: &Opening) -> io::Result<OpeningReply> {
    let frame = framing::frame(0, opening, OPENING_BYTES_MAX)
        .map_err(|_| io::Error::other("this node's address is too long"))?;
    stream.write_all(&frame).await?;
    stream.flush().await?;
    let (_, envelope) = framing::read(stream, OPENING_BYTES_MAX).await?;
    framing::decode::<OpeningReply>(&envelope)
}

/// Has the members look whether they reach this machine at its address, and looks whether it
/// reaches them. The token stays good.
async fn try_out(network: &dyn Network, token: &JoinToken, address: &str) -> Result<(), JoinError> {
    let unreachable = |because: String| JoinError::Unreachable {
        address: token.address.clone(),
        because,
    };
    let Some(listener) = both_ways::listen(network, address).await else {
        return Ok(());
    };
    let mark = *Uuid::new_v4().as_bytes();
    let question = Opening::TryOut(TryOut {
        secret: token.secret,
        address: address.to_owned(),
        mark,
    });
    let asked = async {
        let mut stream = connect(network, token).await?;
        ask_member(&mut stream, &question).await
    };
    let reply = tokio::select! {
        reply = tokio::time::timeout(JOIN_MAX, asked) => reply.map_err(|_| unreachable("no answer".to_owned()))?,
        never = both_ways::show(listener, mark) => match never {},
    };
    match reply.map_err(|err| unreachable(err.to_string()))? {
        OpeningReply::TriedOut { members } => {
            let missing = both_ways::unreached(network, members).await;
            if missing.is_empty() {
                return Ok(());
            }
            Err(JoinError::NoWay(missing.join("; ")))
        }
        OpeningReply::Refused(because) => Err(JoinError::Refused(because)),
        OpeningReply::Welcome { .. } | OpeningReply::Removed | OpeningReply::Admitted { .. } => {
            Err(unreachable("unexpected response".to_owned()))
        }
    }
}
