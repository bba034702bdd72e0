//! The server's end of a logon: SPNEGO around NTLM, or NTLM alone.

use std::fmt;
use std::sync::Arc;

use smb_types::FileTime;

use crate::AuthError;
use crate::domain::NtlmClaim;
use crate::gss::NtlmContext;
use crate::ntlm::acceptor::{
    AcceptorConfig, Authenticated, Identity, Judge, LogonKind, Lookup, NtlmAcceptor,
};
use crate::ntlm::flags::NegotiateFlags;
use crate::ntlm::message;
use crate::secret::{Secret, SessionKey};
use crate::spnego::der::{BAD, TOKEN_LENGTH_MAX, whole_length};
use crate::spnego::token::{Init, Mechanism, NegState, Response, server_hint};

/// What a token led to.
#[derive(Debug)]
pub enum AcceptorStep {
    /// Send this (possibly empty) token with STATUS_MORE_PROCESSING_REQUIRED and wait for the next.
    Continue(Vec<u8>),
    /// The logon succeeded.
    Done(Box<Accepted>),
}

/// A logon that succeeded.
#[derive(Debug)]
pub struct Accepted {
    /// The last token for the client; empty where NTLM came without SPNEGO.
    pub token: Vec<u8>,
    /// The authenticated user.
    pub identity: Identity,
    /// What keys are derived from.
    pub session_key: SessionKey,
    /// For DCE/RPC: where sequence numbers stand after this logon. SMB2 has no use for it.
    pub security_context: NtlmContext,
}

/// The server's end of one logon.
pub struct Acceptor {
    ntlm: NtlmAcceptor,
    state: State,
    /// The beginning of a token that comes in pieces.
    partial: Vec<u8>,
}

enum State {
    /// Nothing yet (or an empty token).
    Start,
    /// Bare NTLM: NEGOTIATE is done.
    RawChallenged,
    /// SPNEGO chose NTLM; its NEGOTIATE is still to come.
    Chosen(Offer),
    /// SPNEGO: the challenge is out.
    Challenged(Offer),
    /// Succeeded or failed.
    Over,
}

/// What must be remembered of the client's first token.
struct Offer {
    mech_types: Vec<u8>,
    /// NTLM was not the client's first choice: only a mechListMIC shows that the list was not
    /// changed on the way.
    needs_mic: bool,
}

impl Acceptor {
    /// Starts a logon.
    #[must_use]
    pub const fn new(config: Arc<AcceptorConfig>) -> Self {
        Self {
            ntlm: NtlmAcceptor::new(config),
            state: State::Start,
            partial: Vec::new(),
        }
    }

    /// Takes the client's next token. `server_challenge` is random, fresh for every call; `lookup`
    /// finds accounts.
    ///
    /// # Errors
    /// The logon has failed and cannot go on; the client gets `AuthError::status`.
    // MS-SMB2 3.3.5.5.3, MS-SPNG 3.2.5.2
    pub fn step(
        &mut self,
        token: &[u8],
        server_challenge: [u8; 8],
        now: FileTime,
        lookup: Lookup<'_>,
    ) -> Result<AcceptorStep, AuthError> {
        self.step_before(token, server_challenge, now, Judge::Here(lookup))
    }

    /// Takes a token that [`Self::claim`] has described, after a domain controller found it right;
    /// `session_base_key` is the controller's.
    ///
    /// # Errors
    /// As [`Self::step`]: the controller has not seen the whole conversation.
    pub fn step_checked(
        &mut self,
        token: &[u8],
        session_base_key: Secret<16>,
    ) -> Result<AcceptorStep, AuthError> {
        let judge = Judge::Controller(session_base_key);
        // Neither is used behind the challenge.
        self.step_before(token, [0; 8], FileTime(0), judge)
    }

    fn step_before(
        &mut self,
        token: &[u8],
        server_challenge: [u8; 8],
        now: FileTime,
        judge: Judge<'_>,
    ) -> Result<AcceptorStep, AuthError> {
        if matches!(self.state, State::Over) {
            return Err(AuthError::OutOfOrder);
        }
        let Some(token) = self.assemble(token)? else {
            return Ok(AcceptorStep::Continue(Vec::new()));
        };
        match std::mem::replace(&mut self.state, State::Over) {
            State::Start if token.is_empty() => {
                self.state = State::Start;
                Ok(AcceptorStep::Continue(server_hint(false)))
            }
            State::Start if token.starts_with(message::SIGNATURE) => {
                let challenge = self.ntlm.accept_negotiate(&token, server_challenge, now)?;
                self.state = State::RawChallenged;
                Ok(AcceptorStep::Continue(challenge))
            }
            State::Start => self.first(&token, server_challenge, now),
            State::RawChallenged => {
                let logon = self.ntlm.accept_judged(&token, judge)?;
                let security_context = logon.security_context();
                Ok(done(Vec::new(), logon, security_context))
            }
            State::Chosen(offer) => {
                let negotiate = Response::parse(&token)?.response_token.ok_or(BAD)?;
                self.challenge(&negotiate, offer, server_challenge, now)
            }
            State::Challenged(offer) => self.last(&token, &offer, judge),
            State::Over => Err(AuthError::OutOfOrder),
        }
    }

    /// What a domain controller needs to check this token; None when it is no client's answer to a
    /// challenge, or comes in pieces. Changes nothing: [`Self::step`] takes the token afterwards.
    #[must_use]
    pub fn claim(&self, token: &[u8]) -> Option<NtlmClaim> {
        if !self.partial.is_empty() {
            return None;
        }
        match self.state {
            State::RawChallenged => self.ntlm.claim(token),
            State::Challenged(_) => {
                let authenticate = Response::parse(token).ok()?.response_token?;
                self.ntlm.claim(&authenticate)
            }
            _ => None,
        }
    }

    /// Puts a token together that comes in pieces; None while some are missing.
    // MS-SPNG 3.1.5.4 (fragments go by the length the outermost DER element announces)
    fn assemble(&mut self, piece: &[u8]) -> Result<Option<Vec<u8>>, AuthError> {
        if self.partial.is_empty() && (piece.is_empty() || piece.starts_with(message::SIGNATURE)) {
            return Ok(Some(piece.to_vec()));
        }
        let sofar = self.partial.len().saturating_add(piece.len());
        if piece.is_empty() || sofar > TOKEN_LENGTH_MAX {
            return Err(self.fail(BAD));
        }
        self.partial.extend_from_slice(piece);
        if !matches!(
            self.partial.first(),
            Some(&(super::token::TAG_INITIAL | super::token::TAG_RESPONSE))
        ) {
            return Err(self.fail(BAD));
        }
        match whole_length(&self.partial) {
            Err(e) => Err(self.fail(e)),
            Ok(Some(length)) if length <= self.partial.len() => {
                Ok(Some(std::mem::take(&mut self.partial)))
            }
            Ok(_) => Ok(None),
        }
    }

    fn fail(&mut self, error: AuthError) -> AuthError {
        self.state = State::Over;
        error
    }

    /// The client's list of mechanisms, and perhaps its NEGOTIATE.
    fn first(
        &mut self,
        token: &[u8],
        server_challenge: [u8; 8],
        now: FileTime,
    ) -> Result<AcceptorStep, AuthError> {
        let init = Init::parse(token)?;
        if !init.mechanisms.contains(&Mechanism::Ntlm) {
            return Err(AuthError::NoCommonMechanism);
        }
        let needs_mic = init.mechanisms.first() != Some(&Mechanism::Ntlm);
        let offer = Offer {
            mech_types: init.mech_types,
            needs_mic,
        };
        match init.mech_token {
            Some(negotiate) if !needs_mic && !negotiate.is_empty() => {
                self.challenge(&negotiate, offer, server_challenge, now)
            }
            // No token, or one for a mechanism we do not speak: it is ignored.
            _ => {
                let state = if needs_mic {
                    NegState::RequestMic
                } else {
                    NegState::AcceptIncomplete
                };
                self.state = State::Chosen(offer);
                Ok(AcceptorStep::Continue(
                    Response {
                        state: Some(state),
                        supported_mech: Some(Mechanism::Ntlm),
                        ..Response::default()
                    }
                    .to_bytes(),
                ))
            }
        }
    }

    fn challenge(
        &mut self,
        negotiate: &[u8],
        offer: Offer,
        server_challenge: [u8; 8],
        now: FileTime,
    ) -> Result<AcceptorStep, AuthError> {
        let challenge = self
            .ntlm
            .accept_negotiate(negotiate, server_challenge, now)?;
        self.state = State::Challenged(offer);
        let response = Response {
            state: Some(NegState::AcceptIncomplete),
            supported_mech: Some(Mechanism::Ntlm),
            response_token: Some(challenge),
            mech_list_mic: None,
        };
        Ok(AcceptorStep::Continue(response.to_bytes()))
    }

    /// AUTHENTICATE, and perhaps a mechListMIC, which is answered in kind.
    // MS-SPNG 3.2.5.1
    fn last(
        &mut self,
        token: &[u8],
        offer: &Offer,
        judge: Judge<'_>,
    ) -> Result<AcceptorStep, AuthError> {
        let response = Response::parse(token)?;
        if response.state == Some(NegState::Reject) {
            return Err(AuthError::Rejected);
        }
        let logon = self
            .ntlm
            .accept_judged(&response.response_token.ok_or(BAD)?, judge)?;
        let mut context = logon.security_context();
        let can_sign =
            logon.identity.kind == LogonKind::User && logon.flags.contains(NegotiateFlags::SIGN);
        let mic = match response.mech_list_mic {
            // A guest's key is not known here.
            _ if logon.identity.kind == LogonKind::Guest => None,
            Some(theirs) => {
                context
                    .check_mech_list_mic(&offer.mech_types, &theirs)
                    .map_err(|_| AuthError::MechListMic)?;
                Some(context.make_mech_list_mic(&offer.mech_types).to_vec())
            }
            None if offer.needs_mic && can_sign => return Err(AuthError::MechListMic),
            None => None,
        };
        let token = Response {
            state: Some(NegState::AcceptCompleted),
            mech_list_mic: mic,
            ..Response::default()
        }
        .to_bytes();
        Ok(done(token, logon, context))
    }

    /// Goes on from a challenge that was made elsewhere.
    #[cfg(test)]
    pub(crate) fn with_challenge(ntlm: NtlmAcceptor, mech_types: Vec<u8>) -> Self {
        Self {
            ntlm,
            state: State::Challenged(Offer {
                mech_types,
                needs_mic: false,
            }),
            partial: Vec::new(),
        }
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.state {
            State::Start => "Acceptor(start)",
            State::RawChallenged => "Acceptor(challenged, NTLM alone)",
            State::Chosen(_) => "Acceptor(NTLM chosen)",
            State::Challenged(_) => "Acceptor(challenged)",
            State::Over => "Acceptor(over)",
        })
    }
}

fn done(token: Vec<u8>, logon: Authenticated, security_context: NtlmContext) -> AcceptorStep {
    AcceptorStep::Done(Box::new(Accepted {
        token,
        identity: logon.identity,
        session_key: logon.session_key,
        security_context,
    }))
}
