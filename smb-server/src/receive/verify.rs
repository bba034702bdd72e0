//! Finds the session of each request, and verifies the request with that session's keys.
//!
//! This is the only place where a SessionId in a header becomes a session. Knows nothing of what
//! the session may do.

use std::sync::Arc;

use persistence_model::SessionId;
use smb_auth::{Role, SigningKey};
use smb_proto::{Command, Header, message::session_setup::SessionSetupRequest};

use crate::{
    error::Disconnect,
    state::{Connection, Server, Session},
};

/// The session of a request, and what the request has proved with the keys of that session. Only
/// [`Verified::of`] pairs the two, so no proof can count for another session.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    session: Option<Arc<Session>>,
    proof: Proof,
}

#[derive(Debug, Default)]
enum Proof {
    #[default]
    Absent,
    Signed(Arc<SigningKey>),
    Encrypted,
    /// The signature is wrong, or the session has no key on this connection.
    BadSignature,
}

/// Gives each related request the SessionId of the request before it. Nothing afterwards sees the
/// id that the client has written there.
// MS-SMB2 3.3.5.2.7.2
pub(super) fn inherit_session_ids<'a>(headers: impl Iterator<Item = &'a mut Header>) {
    let mut before = None;
    for header in headers {
        if let Some(id) = before.filter(|_| header.is_related()) {
            header.session_id = id;
        }
        before = Some(header.session_id);
    }
}

impl Verified {
    /// Verifies one request in place. `decrypted_by` is the session whose keys opened its message.
    ///
    /// # Errors
    /// The request was encrypted with the keys of another session.
    // MS-SMB2 3.3.5.2.4
    // An encrypted message is authentic by its tag. A signature is checked even where none is needed.
    pub(super) fn of(
        (server, connection): (&Server, &Connection),
        header: &Header,
        message: &mut [u8],
        decrypted_by: Option<&Arc<Session>>,
    ) -> Result<Self, Disconnect> {
        let id = SessionId(header.session_id);
        if let Some(session) = decrypted_by {
            return Self::of_encrypted(id, session);
        }
        // MS-SMB2 3.3.5.5
        // A binding is signed with the key of a session that has no channel here yet.
        let is_binding = header.command == Command::SessionSetup
            && SessionSetupRequest::decode(message).is_ok_and(|request| request.is_binding());
        let to_bind = || is_binding.then(|| server.session(id)).flatten();
        let Some(session) = connection.session(id).or_else(to_bind) else {
            return Ok(Self::default());
        };
        let proof = if header.is_signed() {
            let key = session.signing_key(connection.connection_id).or_else(|| {
                let security = session.security().filter(|_| is_binding)?;
                Some(Arc::clone(&security.signing_key))
            });
            match key {
                Some(key) if key.verify(message, Role::Client) => Proof::Signed(key),
                _ if server.ignores_signatures(&session) => Proof::Absent,
                _ => Proof::BadSignature,
            }
        } else {
            Proof::Absent
        };
        let session = Some(session);
        Ok(Self { session, proof })
    }

    // MS-SMB2 3.3.5.2.1.1
    // Windows closes the connection too. Samba refuses the request alone, but no client relies on that.
    fn of_encrypted(id: SessionId, session: &Arc<Session>) -> Result<Self, Disconnect> {
        match id {
            SessionId(0) => Ok(Self::default()),
            _ if id == session.session_id => Ok(Self {
                session: Some(Arc::clone(session)),
                proof: Proof::Encrypted,
            }),
            _ => Err(Disconnect::because(
                "an encrypted request names another session than its envelope",
            )),
        }
    }

    /// The only existing session in which the request can run.
    pub(super) const fn session(&self) -> Option<&Arc<Session>> {
        self.session.as_ref()
    }

    /// The key of the request's signature, if the signature is valid.
    pub(super) const fn signed_with(&self) -> Option<&Arc<SigningKey>> {
        match &self.proof {
            Proof::Signed(key) => Some(key),
            Proof::Absent | Proof::Encrypted | Proof::BadSignature => None,
        }
    }

    /// Tells whether the sender has a key of the session.
    pub(super) const fn has_key(&self) -> bool {
        matches!(self.proof, Proof::Signed(_) | Proof::Encrypted)
    }

    pub(super) const fn has_bad_signature(&self) -> bool {
        matches!(self.proof, Proof::BadSignature)
    }

    /// Tells whether the session is established, and the request is as authentic as it requires.
    pub(super) fn is_authentic(&self) -> bool {
        let security = self.session().and_then(|session| session.security());
        security.is_some_and(|security| match self.proof {
            Proof::Signed(_) | Proof::Encrypted => true,
            Proof::Absent => !security.signing_required && !security.encrypt_data,
            Proof::BadSignature => false,
        })
    }
}
