//! A session gets a further channel (MS-SMB2 3.3.5.5.2).

use std::sync::Arc;

use persistence_model::SessionId;
use smb_auth::{SigningKey, keys::channel_signing_key};
use smb_proto::message::{negotiate::Capabilities, session_setup::SessionSetupRequest};
use smb_types::{Dialect, NtStatus};

use super::super::{
    RequestContext,
    logon::{Leg, step},
};
use super::{done, more};
use crate::{
    error::Refusal,
    limits::Limit,
    send::{Response, response::SignWith},
    state::{
        Channel, Session, SessionState,
        session::{Authentication, Conversation},
    },
    store::StoreExt as _,
};

/// One leg of a binding: the session gets a further channel.
// MS-SMB2 3.3.5.5
pub(super) async fn bind(
    ctx: &mut RequestContext,
    request: &SessionSetupRequest,
    session_id: SessionId,
) -> Result<Response, Refusal> {
    let session = find_bindable(ctx, session_id)?;
    // Only who has the session's key gets a refusal signed with it.
    let key = ctx.verified.signed_with().cloned();
    let result = match check_bindable(ctx, &session) {
        Ok(()) => {
            let result = bind_leg(ctx, request, &session).await;
            if result.is_err() {
                session
                    .authentications
                    .lock()
                    .remove(&ctx.connection.connection_id);
            }
            result
        }
        Err(refusal) => Err(refusal),
    };
    let mut response = match result {
        Ok(response) => response,
        Err(refusal) => {
            tracing::debug!(status = %refusal.status, because = refusal.because, "binding refused");
            let mut response = Response::refused(&refusal, ctx.connection.dialect());
            response.sign = key.map_or(SignWith::Nothing, SignWith::Key);
            response
        }
    };
    response.session_id = Some(session_id.0);
    Ok(response)
}

pub(super) fn find_bindable(
    ctx: &RequestContext,
    session_id: SessionId,
) -> Result<Arc<Session>, Refusal> {
    let refuse = |status, because| Err(Refusal::new(status, because));
    let Some(session) = ctx.verified.session().cloned() else {
        // A session of another node cannot be joined here; USER_SESSION_DELETED would make the
        // client give it up.
        let elsewhere = ctx
            .server
            .store
            .with_state(|state| state.session(session_id).is_some());
        let status = if elsewhere {
            NtStatus::REQUEST_NOT_ACCEPTED
        } else {
            NtStatus::USER_SESSION_DELETED
        };
        return refuse(status, "no such session on this node");
    };
    Ok(session)
}

/// The checks before a binding, in the order in which clients' tests expect their statuses.
pub(super) fn check_bindable(ctx: &RequestContext, session: &Session) -> Result<(), Refusal> {
    let refuse = |status, because| Err(Refusal::new(status, because));
    let negotiated = ctx.negotiated();
    let gmac = |negotiated: &crate::state::Negotiated| {
        negotiated.signing == smb_auth::SigningAlgorithm::AesGmac
    };
    match (gmac(&session.negotiated), gmac(negotiated)) {
        (true, false) => {
            return refuse(
                NtStatus::REQUEST_OUT_OF_SEQUENCE,
                "the session signs with GMAC, the connection does not",
            );
        }
        (false, true) => {
            return refuse(
                NtStatus::NOT_SUPPORTED,
                "the connection signs with GMAC, the session does not",
            );
        }
        _ => {}
    }
    if !negotiated.dialect.is_3x() || !negotiated.has(Capabilities::MULTI_CHANNEL) {
        return refuse(
            NtStatus::REQUEST_NOT_ACCEPTED,
            "multichannel was not negotiated",
        );
    }
    if !ctx.header.is_signed() && !ctx.is_encrypted() {
        return refuse(NtStatus::INVALID_PARAMETER, "a binding must be signed");
    }
    if session.dialect != negotiated.dialect || session.negotiated.cipher != negotiated.cipher {
        return refuse(
            NtStatus::INVALID_PARAMETER,
            "dialect or cipher differ from the session's",
        );
    }
    if session.client_guid != negotiated.client_guid {
        return refuse(NtStatus::USER_SESSION_DELETED, "another client's session");
    }
    match session.state() {
        SessionState::InProgress => {
            return refuse(
                NtStatus::REQUEST_NOT_ACCEPTED,
                "the session is not set up yet",
            );
        }
        SessionState::Expired => {
            return refuse(NtStatus::NETWORK_SESSION_EXPIRED, "the session has expired");
        }
        SessionState::Valid => {}
    }
    if session.is_anonymous() {
        return refuse(
            NtStatus::NOT_SUPPORTED,
            "an anonymous session has one channel only",
        );
    }
    if session.channel(ctx.connection.connection_id).is_some() {
        return refuse(
            NtStatus::REQUEST_NOT_ACCEPTED,
            "this connection is a channel already",
        );
    }
    if !ctx.verified.has_key() {
        return refuse(NtStatus::ACCESS_DENIED, "a binding with a bad signature");
    }
    if session.channel_count() >= ctx.server.config.limits.channels_per_session {
        ctx.server
            .refused(Limit::ChannelsPerSession, ctx.connection.peer.ip());
        return refuse(NtStatus::INSUFFICIENT_RESOURCES, "too many channels");
    }
    Ok(())
}

pub(super) async fn bind_leg(
    ctx: &mut RequestContext,
    request: &SessionSetupRequest,
    session: &Arc<Session>,
) -> Result<Response, Refusal> {
    let connection_id = ctx.connection.connection_id;
    let security = session.security().ok_or(Refusal::new(
        NtStatus::REQUEST_NOT_ACCEPTED,
        "the session is not set up yet",
    ))?;
    let under_way = session.authentications.lock().remove(&connection_id);
    let mut authentication = match under_way {
        Some(authentication) => authentication,
        None => Authentication {
            conversation: Conversation::new(ctx.server.acceptor()),
            // The hash starts from the new connection's, not from the session's.
            preauth: *ctx.connection.preauth.lock(),
            is_binding: true,
            previous_session_id: 0,
            place: ctx.server.begin_logon(&ctx.connection)?,
        },
    };
    if session.dialect == Dialect::Smb311 {
        authentication.preauth.update(&ctx.message);
    }
    match step(
        ctx,
        &mut authentication.conversation,
        &request.security_buffer,
    )
    .await?
    {
        Leg::Continue(token) => {
            let mut response = more(&token);
            // Until the channel has its own key, the session's signs.
            response.sign = SignWith::Key(Arc::clone(&security.signing_key));
            response.hash_into =
                (session.dialect == Dialect::Smb311).then(|| (Arc::clone(session), connection_id));
            session
                .authentications
                .lock()
                .insert(connection_id, authentication);
            Ok(response)
        }
        Leg::Done(proof) => {
            if !session.belongs_to(&proof.user) {
                return Err(Refusal::new(
                    NtStatus::ACCESS_DENIED,
                    "a binding by another user",
                ));
            }
            if session.is_ended() {
                return Err(Refusal::new(
                    NtStatus::USER_SESSION_DELETED,
                    "the session ended meanwhile",
                ));
            }
            let secret =
                channel_signing_key(session.dialect, &proof.session_key, &authentication.preauth);
            let key = Arc::new(SigningKey::new(ctx.negotiated().signing, &secret));
            session.add_channel(Channel {
                connection_id,
                signing_key: Arc::clone(&key),
            });
            ctx.connection.set_proved();
            ctx.connection.add_session(Arc::clone(session));
            ctx.session = Some(Arc::clone(session));
            let mut response = done(session, &proof.token);
            response.sign = SignWith::Proof(key);
            Ok(response)
        }
    }
}
