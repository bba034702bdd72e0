//! SPNEGO (RFC 4178, MS-SPNG) around NTLM: tokens, and both ends of the negotiation.
//!
//! NTLM is the only mechanism spoken here; others are recognised by name so that a client that
//! prefers them can be led to NTLM, or to a library that speaks Kerberos.

pub mod acceptor;
pub mod authenticator;
pub(crate) mod der;
pub mod initiator;
pub mod token;

pub use acceptor::{Accepted, Acceptor, AcceptorStep};
pub use initiator::{Initiated, Initiator, InitiatorConfig, InitiatorStep};
pub use token::{Mechanism, NegState, prefers_kerberos, server_hint};
