//! NEGOTIATE and SESSION_SETUP: from a TCP connection to an authenticated session.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use smb_auth::spnego::{Initiator, InitiatorConfig, InitiatorStep};
use smb_auth::{
    CipherId, Credentials, NonceSequence, PreauthHash, Role, SessionKeys, SigningAlgorithm,
};
use smb_proto::Command;
use smb_proto::message::negotiate::{
    CIPHER_AES_128_GCM, CIPHER_AES_256_GCM, Capabilities, HASH_SHA512, NegotiateContext,
    NegotiateRequest, NegotiateResponse, SIGNING_AES_CMAC, SIGNING_AES_GMAC, SecurityMode,
};
use smb_proto::message::oplock_break::OplockBreakResponse;
use smb_proto::message::session_setup::{
    SessionFlags, SessionSetupFlags, SessionSetupRequest, SessionSetupResponse,
};
use smb_types::{Dialect, FileTime, Guid, NtStatus};
use tokio::sync::mpsc;

use super::connection::{Call, Connection, Dialer, Reply, Sealing, Security, SeverOnDrop};
use super::error::ClientError;
use super::random;

/// How long a silent server is believed in, unless an option says otherwise.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(20);

/// Who we are, to every server.
#[derive(Clone, Debug)]
pub struct ClientIdentity {
    /// ClientGuid: the same on all connections of one client.
    pub client_guid: Guid,
    /// User name; empty for an anonymous logon.
    pub user: String,
    /// The user's domain; empty for a local user.
    pub domain: String,
    /// The client's computer name.
    pub machine: String,
    /// Password.
    pub password: String,
    /// Offer encryption, and use it for everything.
    pub encrypt: bool,
    /// Sign everything, as if the server demanded it; else only what it always demands.
    pub sign: bool,
    /// Offer these compression algorithms, and ask for compressed reads.
    pub compression: Vec<u16>,
    /// How long a silent server is believed in.
    pub request_limit: Duration,
    /// Makes its connections.
    pub dialer: Dialer,
}

impl ClientIdentity {
    /// A client machine with a fresh ClientGuid.
    #[must_use]
    pub fn new(user: &str, password: &str) -> Self {
        Self {
            client_guid: Guid(random()),
            user: user.to_owned(),
            domain: String::new(),
            machine: "CHAOS".to_owned(),
            password: password.to_owned(),
            encrypt: false,
            sign: true,
            compression: Vec::new(),
            request_limit: REQUEST_LIMIT,
            dialer: Dialer::default(),
        }
    }

    /// The credentials that go with it.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        if self.user.is_empty() {
            return Credentials::Anonymous;
        }
        Credentials::password(&self.user, &self.domain, &self.password)
    }
}

/// An authenticated session on its connection.
#[derive(Clone, Debug)]
pub struct Session {
    /// Its connection.
    pub connection: Connection,
    /// SessionId.
    pub session_id: u64,
    /// What NEGOTIATE agreed on.
    pub negotiated: Arc<NegotiateResponse>,
}

impl Session {
    /// Connects, negotiates 3.1.1 and logs on.
    pub async fn connect(
        address: std::net::SocketAddr,
        identity: &ClientIdentity,
        previous_session_id: u64,
    ) -> Result<(Self, mpsc::UnboundedReceiver<OplockBreakResponse>), ClientError> {
        let (connection, breaks) =
            Connection::connect(&identity.dialer, address, identity.request_limit).await?;
        let guard = SeverOnDrop::new(&connection);
        let session = Self::log_on(&connection, identity, previous_session_id).await?;
        guard.disarm();
        Ok((session, breaks))
    }

    /// Negotiates 3.1.1 and logs on, on a connection that is there already. It stays open when that
    /// fails.
    pub async fn log_on(
        connection: &Connection,
        identity: &ClientIdentity,
        previous_session_id: u64,
    ) -> Result<Self, ClientError> {
        Self::set_up(connection, identity, previous_session_id, None).await
    }

    /// Connects a further channel of the session.
    pub async fn bind(
        &self,
        address: std::net::SocketAddr,
        identity: &ClientIdentity,
    ) -> Result<(Self, mpsc::UnboundedReceiver<OplockBreakResponse>), ClientError> {
        let (connection, breaks) =
            Connection::connect(&identity.dialer, address, identity.request_limit).await?;
        let guard = SeverOnDrop::new(&connection);
        let channel = Self::set_up(&connection, identity, 0, Some(self)).await?;
        guard.disarm();
        Ok((channel, breaks))
    }

    /// `bound`: the session that the connection joins.
    async fn set_up(
        connection: &Connection,
        identity: &ClientIdentity,
        previous_session_id: u64,
        bound: Option<&Self>,
    ) -> Result<Self, ClientError> {
        let mut preauth = PreauthHash::START;
        let negotiated = negotiate(connection, identity, &mut preauth).await?;
        let config = InitiatorConfig::new(identity.credentials(), &identity.machine, "");
        let mut initiator = Initiator::new(config);
        let mut token = initiator.start()?;
        let mut session_id = bound.map_or(0, |session| session.session_id);
        let mut flags = SessionSetupFlags::default();
        flags.set(SessionSetupFlags::BINDING, bound.is_some());
        // NTLM takes two requests; a server that wants more is not believed.
        for _ in 0..4 {
            let request = SessionSetupRequest {
                flags,
                security_mode: SecurityMode::SIGNING_ENABLED,
                capabilities: Capabilities::DFS,
                previous_session_id,
                security_buffer: token,
            };
            let call = Call {
                session_id: Some(session_id),
                ..Call::default()
            };
            let reply = connection
                .call(Command::SessionSetup, call, |out| {
                    request.encode(out);
                    if let Some(session) = bound {
                        session.connection.sign_binding(out);
                    }
                })
                .await?;
            // MS-SMB2 3.2.5.3.1: every request counts, of the responses only those that ask for
            // more.
            preauth.update(&reply.sent);
            session_id = reply.header.session_id;
            match reply.status() {
                NtStatus::MORE_PROCESSING_REQUIRED => {
                    preauth.update(&reply.message);
                    let response = SessionSetupResponse::decode(&reply.message)?;
                    match initiator.step(&response.security_buffer, random(), random(), now())? {
                        InitiatorStep::Continue(next) => token = next,
                        InitiatorStep::Done(_) => {
                            return Err(ClientError::Protocol("logon ended on one side only"));
                        }
                    }
                }
                NtStatus::SUCCESS => {
                    let mut security =
                        secured(&mut initiator, &negotiated, &preauth, identity, &reply)?;
                    if let Some(session) = bound {
                        security.sealing = session.connection.sealing();
                    }
                    connection.secure(security)?;
                    return Ok(Self {
                        connection: connection.clone(),
                        session_id,
                        negotiated: Arc::new(negotiated),
                    });
                }
                status => return Err(refused(status)),
            }
        }
        Err(ClientError::Protocol("logon has no end"))
    }

    /// ECHO: tells whether the server answers.
    pub async fn echo(&self) -> Result<(), ClientError> {
        let body = smb_proto::message::echo::EchoRequest;
        self.connection
            .call(Command::Echo, Call::default(), |out| body.encode(out))
            .await?
            .succeeded("ECHO")
            .map(drop)
    }

    /// LOGOFF, then the connection is closed.
    pub async fn log_off(&self) -> Result<(), ClientError> {
        let body = smb_proto::message::logoff::LogoffRequest;
        let done = self
            .connection
            .call(Command::Logoff, Call::default(), |out| body.encode(out))
            .await;
        self.connection.sever();
        done?.succeeded("LOGOFF").map(drop)
    }
}

/// Checks the last response of a logon, and makes the keys of its session.
fn secured(
    initiator: &mut Initiator,
    negotiated: &NegotiateResponse,
    preauth: &PreauthHash,
    identity: &ClientIdentity,
    reply: &Reply,
) -> Result<Security, ClientError> {
    let response = SessionSetupResponse::decode(&reply.message)?;
    let key = initiator
        .session_key()
        .cloned()
        .ok_or(ClientError::Protocol("logon succeeded without proof"))?;
    let cipher = chosen_cipher(negotiated);
    let keys = SessionKeys::derive(Dialect::Smb311, &key, preauth, cipher);
    let signing = keys.signing_key(chosen_signing(negotiated));
    if identity.user.is_empty() {
        return Ok(Security {
            session_id: reply.header.session_id,
            signing,
            sealing: None,
            encrypt_all: false,
            sign_all: false,
        });
    }
    if response
        .session_flags
        .intersects(SessionFlags::IS_GUEST | SessionFlags::IS_NULL)
    {
        return Err(ClientError::Protocol("logged on as a guest"));
    }
    // MS-SMB2 3.2.5.3.1: the final response of 3.1.1 is signed, always.
    if !reply.header.is_signed() || !signing.verify_shared(&reply.message, Role::Server) {
        return Err(ClientError::Protocol(
            "final SESSION_SETUP response does not verify",
        ));
    }
    initiator.step(&response.security_buffer, random(), random(), now())?;
    let sealing = keys.cipher.as_ref().map(|c| {
        Arc::new(Sealing {
            outgoing: c.encryption(Role::Client),
            incoming: c.decryption(Role::Client),
            nonces: NonceSequence::new(random()),
        })
    });
    let encrypt_all =
        identity.encrypt || response.session_flags.contains(SessionFlags::ENCRYPT_DATA);
    if encrypt_all && sealing.is_none() {
        return Err(ClientError::Protocol(
            "encryption is wanted, but no cipher was agreed on",
        ));
    }
    Ok(Security {
        session_id: reply.header.session_id,
        signing,
        sealing,
        encrypt_all,
        sign_all: identity.sign,
    })
}

const fn refused(status: NtStatus) -> ClientError {
    let what = "SESSION_SETUP";
    ClientError::Status { what, status }
}

async fn negotiate(
    connection: &Connection,
    identity: &ClientIdentity,
    preauth: &mut PreauthHash,
) -> Result<NegotiateResponse, ClientError> {
    let mut request = NegotiateRequest {
        security_mode: SecurityMode::SIGNING_ENABLED,
        // DFS is a thing that this client never asks about.
        capabilities: Capabilities::LEASING
            | Capabilities::DIRECTORY_LEASING
            | Capabilities::LARGE_MTU
            | Capabilities::MULTI_CHANNEL
            | Capabilities::PERSISTENT_HANDLES
            | Capabilities::ENCRYPTION,
        client_guid: identity.client_guid,
        dialects: vec![Dialect::Smb311.to_wire()],
        contexts: vec![
            NegotiateContext::PreauthIntegrity {
                hash_algorithms: vec![HASH_SHA512],
                salt: random::<32>().to_vec(),
            },
            NegotiateContext::Encryption {
                ciphers: vec![CIPHER_AES_128_GCM, CIPHER_AES_256_GCM],
            },
            NegotiateContext::Signing {
                algorithms: vec![SIGNING_AES_GMAC, SIGNING_AES_CMAC],
            },
            NegotiateContext::Posix(smb_proto::posix::TAG.to_vec()),
        ],
    };
    request
        .contexts
        .extend(super::connection::compression::offer(&identity.compression));
    let reply = connection
        .call(Command::Negotiate, Call::default(), |out| {
            request.encode(out)
        })
        .await?
        .succeeded("NEGOTIATE")?;
    let response = NegotiateResponse::decode(&reply.message)?;
    if response.dialect_revision != Dialect::Smb311.to_wire() {
        return Err(ClientError::Protocol("server does not speak 3.1.1"));
    }
    connection.agree_on_compression(&response);
    preauth.update(&reply.sent);
    preauth.update(&reply.message);
    Ok(response)
}

fn chosen_cipher(response: &NegotiateResponse) -> Option<CipherId> {
    response.contexts.iter().find_map(|c| match c {
        NegotiateContext::Encryption { ciphers } => {
            ciphers.first().copied().and_then(CipherId::from_wire)
        }
        _ => None,
    })
}

fn chosen_signing(response: &NegotiateResponse) -> SigningAlgorithm {
    let named = response.contexts.iter().find_map(|c| match c {
        NegotiateContext::Signing { algorithms } => algorithms
            .first()
            .copied()
            .and_then(SigningAlgorithm::from_wire),
        _ => None,
    });
    SigningAlgorithm::of(Dialect::Smb311, named)
}

fn now() -> FileTime {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    FileTime::from_unix(
        i64::try_from(since.as_secs()).unwrap_or(0),
        since.subsec_nanos(),
    )
}
