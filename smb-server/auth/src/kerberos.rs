//! What a Kerberos library does for a server's logons, as a seam: this crate calls no C.

use std::fmt;
use std::time::Duration;

use crate::domain::DomainAccount;
use crate::secret::SessionKey;

/// Accepts the tickets for one service.
pub trait KerberosProvider: fmt::Debug + Send + Sync {
    /// Begins a logon; None: there are no keys to check tickets with at the moment.
    fn acceptor(&self) -> Option<Box<dyn KerberosAcceptor>>;

    /// Tells whether it has keys without a membership of the cluster in a domain.
    fn has_own_keys(&self) -> bool {
        self.acceptor().is_some()
    }
}

/// The server's end of one logon by ticket.
pub trait KerberosAcceptor: Send {
    /// Takes the client's next token, with SPNEGO around it as it came. It may read files.
    ///
    /// # Errors
    /// The logon has failed and cannot go on.
    fn step(&mut self, token: &[u8]) -> Result<KerberosStep, KerberosError>;
}

/// What a token led to.
#[derive(Debug)]
pub enum KerberosStep {
    /// Send this token with STATUS_MORE_PROCESSING_REQUIRED and wait for the next.
    Continue(Vec<u8>),
    /// The logon succeeded.
    Done(Box<KerberosLogon>),
}

/// A logon that succeeded.
#[derive(Debug)]
pub struct KerberosLogon {
    /// The last token for the client.
    pub token: Vec<u8>,
    /// What keys are derived from.
    pub session_key: SessionKey,
    /// The account that the ticket names.
    pub account: DomainAccount,
    /// The services that act for the account (constrained delegation); empty when it has come
    /// itself.
    pub delegated_by: Vec<String>,
    /// The ticket's remaining lifetime: the session ends with it.
    pub valid_for: Duration,
}

/// Why a ticket is refused, for the log: the client is told nothing of it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct KerberosError(pub String);
