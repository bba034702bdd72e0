//! SESSION_SETUP: a user logs on, binds a further connection, or proves itself anew (MS-SMB2
//! 3.3.5.5).

mod binding;
mod record;

use self::binding::bind;
pub(crate) use self::record::confirm;
use std::sync::{Arc, atomic::Ordering};

use persistence_model::{ClusterOption, DisconnectReason, SessionId};
use smb_auth::{CipherId, NonceSequence, PreauthHash, Role, SessionKeys, SigningAlgorithm};
use smb_proto::message::{
    negotiate::SecurityMode,
    session_setup::{SessionFlags, SessionSetupRequest, SessionSetupResponse},
};
use smb_types::{Dialect, NtStatus};

use super::{
    RequestContext,
    logon::{Leg, Proof, step},
    rdma_transform::carries_encryption,
};
use crate::{
    clock::random,
    connection_loss,
    error::Refusal,
    limits::Limit,
    metrics as names,
    send::{Response, response::SignWith},
    state::{
        Channel, Security, Session, SessionState,
        session::{Authentication, Conversation, Sealing},
    },
};

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = SessionSetupRequest::decode(&ctx.message)?;
    let session_id = SessionId(ctx.header.session_id);
    if request.is_binding() {
        return bind(ctx, &request, session_id).await;
    }
    if session_id.0 == 0 {
        let session = new_session(ctx, &request)?;
        return first(ctx, &request, session).await;
    }
    let session = ctx.verified.session().filter(|it| !it.is_ended());
    let session = session.cloned().ok_or(Refusal::new(
        NtStatus::USER_SESSION_DELETED,
        "no such session on this connection",
    ))?;
    match session.state() {
        SessionState::InProgress => first(ctx, &request, session).await,
        SessionState::Valid | SessionState::Expired => renew(ctx, &request, session).await,
    }
}

/// Makes a session whose first authentication begins.
// MS-SMB2 3.3.5.5.1
fn new_session(
    ctx: &RequestContext,
    request: &SessionSetupRequest,
) -> Result<Arc<Session>, Refusal> {
    let negotiated = ctx.negotiated();
    if ctx.server.settings().encryption_required && negotiated.cipher.is_none() {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "this server demands encryption and the client has none",
        ));
    }
    if ctx.connection.session_count() >= ctx.server.config.limits.sessions_per_connection {
        ctx.server
            .refused(Limit::SessionsPerConnection, ctx.connection.peer.ip());
        return Err(Refusal::new(
            NtStatus::INSUFFICIENT_RESOURCES,
            "too many sessions on this connection",
        ));
    }
    let place = ctx.server.begin_logon(&ctx.connection)?;
    let session = Arc::new(Session::new(
        ctx.server.next_session_id(),
        negotiated.client_guid,
        Arc::clone(negotiated),
    ));
    _ = session
        .logon_address
        .set(ctx.connection.local.ip().to_canonical());
    let authentication = Authentication {
        conversation: Conversation::new(ctx.server.acceptor()),
        preauth: *ctx.connection.preauth.lock(),
        is_binding: false,
        previous_session_id: request.previous_session_id,
        place,
    };
    session
        .authentications
        .lock()
        .insert(ctx.connection.connection_id, authentication);
    ctx.connection.add_session(Arc::clone(&session));
    Ok(session)
}

/// One leg of a session's first authentication. Any failure removes the session.
async fn first(
    ctx: &mut RequestContext,
    request: &SessionSetupRequest,
    session: Arc<Session>,
) -> Result<Response, Refusal> {
    let result = first_leg(ctx, request, &session).await;
    if result.is_err() {
        ctx.connection.remove_session(session.session_id);
        metrics::counter!(names::LOGONS, "result" => "refused").increment(1);
    }
    result.map(|mut response| {
        response.session_id = Some(session.session_id.0);
        response
    })
}

async fn first_leg(
    ctx: &mut RequestContext,
    request: &SessionSetupRequest,
    session: &Arc<Session>,
) -> Result<Response, Refusal> {
    let mut authentication = take(ctx, session)?;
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
            response.sign = SignWith::Nothing;
            response.hash_into = (session.dialect == Dialect::Smb311)
                .then(|| (Arc::clone(session), ctx.connection.connection_id));
            session
                .authentications
                .lock()
                .insert(ctx.connection.connection_id, authentication);
            Ok(response)
        }
        Leg::Done(proof) => establish(ctx, request, session, *proof, authentication).await,
    }
}

/// Tells whether a user's new session must sign, and whether it must encrypt.
fn protection(
    ctx: &RequestContext,
    request: &SessionSetupRequest,
    by_ticket: bool,
) -> (bool, bool) {
    let (negotiated, settings) = (ctx.negotiated(), ctx.server.settings());
    let requires = |mode: SecurityMode| mode.contains(SecurityMode::SIGNING_REQUIRED);
    let wants_signing = requires(request.security_mode | negotiated.client_security_mode);
    let must_sign = by_ticket || wants_signing || settings.signing_required;
    // A client that NEGOTIATE has not told to sign can still be told to encrypt.
    let signs = wants_signing || requires(negotiated.server_security_mode);
    (
        must_sign,
        settings.encryption_required || (must_sign && !signs) || desires_encryption(ctx),
    )
}

/// Tells whether `encryption=desired` applies. AES-GCM is faster than signing, and AES-CCM is not.
/// Any cipher is safer than AES-GMAC, whose nonces a binding reuses.
fn desires_encryption(ctx: &RequestContext) -> bool {
    let negotiated = ctx.negotiated();
    let has_gcm = matches!(
        negotiated.cipher,
        Some(CipherId::Aes128Gcm | CipherId::Aes256Gcm)
    );
    (has_gcm || negotiated.signing == SigningAlgorithm::AesGmac)
        && carries_encryption(&ctx.connection)
        && ctx.server.has_option(&ClusterOption::EncryptionDesired)
}

/// The logon has succeeded: keys, record, tables.
// MS-SMB2 3.3.5.5.3
async fn establish(
    ctx: &mut RequestContext,
    request: &SessionSetupRequest,
    session: &Arc<Session>,
    proof: Proof,
    authentication: Authentication,
) -> Result<Response, Refusal> {
    check_one_dialect(ctx)?;
    let (by_ticket, user) = (proof.is_by_ticket(), proof.user);
    let negotiated = Arc::clone(&session.negotiated);
    // The keys of anonymous sessions are known to everyone: nothing is demanded of them, but a
    // client may use them.
    let anonymous = user.is_anonymous;
    let keys = SessionKeys::derive(
        session.dialect,
        &proof.session_key,
        &authentication.preauth,
        negotiated.cipher,
    );
    let signing_key = Arc::new(keys.signing_key(negotiated.signing));
    let sealing = sealing_with(&keys);
    let previous = authentication.previous_session_id;
    session.is_by_ticket.store(by_ticket, Ordering::Relaxed);
    if by_ticket {
        *session.unconfirmed.lock().await = Some(previous);
        session.is_unconfirmed.store(true, Ordering::Release);
    } else {
        record::open(ctx, session, &user, previous).await?;
    }
    let (must_sign, must_encrypt) = protection(ctx, request, by_ticket);
    let encrypt_data = !anonymous && must_encrypt && sealing.is_some();
    tracing::debug!(user = user.name, session = session.session_id.0, peer = %ctx.connection.peer, "logged on");
    session.establish(
        user,
        proof.valid_for,
        Security {
            keys,
            signing_required: !anonymous && must_sign,
            encrypt_data,
            signing_key: Arc::clone(&signing_key),
            sealing,
        },
    );
    session.add_channel(Channel {
        connection_id: ctx.connection.connection_id,
        signing_key: Arc::clone(&signing_key),
    });
    if !anonymous && !by_ticket {
        ctx.connection.set_proved();
    }
    ctx.server.add_session(Arc::clone(session));
    metrics::gauge!(names::SESSIONS).increment(1.0);
    record::check_stands(ctx, session).await?;
    ctx.session = Some(Arc::clone(session));
    metrics::counter!(names::LOGONS, "result" => "accepted").increment(1);
    let mut response = done(session, &proof.token);
    // MS-SMB2 3.3.5.5.3
    // The final response is signed whether or not signing is required: it proves the key.
    response.sign = if anonymous {
        SignWith::Nothing
    } else {
        SignWith::Proof(signing_key)
    };
    Ok(response)
}

fn sealing_with(keys: &SessionKeys) -> Option<Sealing> {
    keys.cipher.as_ref().map(|cipher| Sealing {
        encryption: cipher.encryption(Role::Server),
        decryption: cipher.decryption(Role::Server),
        nonces: NonceSequence::new(random()),
    })
}

/// A client speaks one dialect. Only authenticated connections count: a stranger could else lock a
/// client out by naming its ClientGuid.
// MS-SMB2 3.3.5.5.3
fn check_one_dialect(ctx: &RequestContext) -> Result<(), Refusal> {
    let (dialect, client) = (ctx.negotiated().dialect, ctx.negotiated().client_guid);
    let differs = |other: &Arc<crate::state::Connection>| {
        other.is_proved()
            && other
                .dialect()
                .is_some_and(|of| of != dialect && of != Dialect::Smb202)
    };
    if dialect != Dialect::Smb202
        && !client.is_zero()
        && ctx.server.clients.connections(&client).iter().any(differs)
    {
        return Err(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the client is connected with another dialect",
        ));
    }
    Ok(())
}

/// One leg of a renewal: keys and user stay, the proof is new. Failure removes the whole session.
// MS-SMB2 3.3.5.5.2
async fn renew(
    ctx: &mut RequestContext,
    request: &SessionSetupRequest,
    session: Arc<Session>,
) -> Result<Response, Refusal> {
    let connection_id = ctx.connection.connection_id;
    let key = session.signing_key(connection_id);
    if !ctx.verified.is_authentic() {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "a renewal with a bad or missing signature",
        ));
    }
    ctx.session = Some(Arc::clone(&session));
    let under_way = session.authentications.lock().remove(&connection_id);
    let mut authentication = match under_way {
        Some(authentication) => authentication,
        None => Authentication {
            conversation: Conversation::new(ctx.server.acceptor()),
            preauth: PreauthHash::START,
            is_binding: false,
            previous_session_id: 0,
            place: ctx.server.begin_logon(&ctx.connection)?,
        },
    };
    let sign = |response: &mut Response| {
        response.sign = key.clone().map_or(SignWith::Nothing, SignWith::Key)
    };
    let leg = step(
        ctx,
        &mut authentication.conversation,
        &request.security_buffer,
    );
    match leg.await {
        Ok(Leg::Continue(token)) => {
            session
                .authentications
                .lock()
                .insert(connection_id, authentication);
            let mut response = more(&token);
            sign(&mut response);
            Ok(response)
        }
        outcome => {
            let refusal = match outcome.and_then(|leg| renewed(ctx, leg, &session)) {
                Ok(mut response) => {
                    // MS-SMB2 3.3.5.5.3
                    response.sign = key.clone().map_or(SignWith::Nothing, SignWith::Proof);
                    return Ok(response);
                }
                Err(refusal) => refusal,
            };
            ctx.connection.remove_session(session.session_id);
            if ctx.server.remove_session(session.session_id).is_some() {
                connection_loss::end_session(&ctx.server, &session, DisconnectReason::Logoff).await;
            }
            let mut response = Response::refused(&refusal, Some(session.dialect));
            sign(&mut response);
            Ok(response)
        }
    }
}

/// The renewal's authentication has succeeded.
fn renewed(ctx: &RequestContext, leg: Leg, session: &Session) -> Result<Response, Refusal> {
    let Leg::Done(proof) = leg else {
        return Err(Refusal::new(
            NtStatus::LOGON_FAILURE,
            "the renewal is not finished",
        ));
    };
    // The keys stay, so the client never proves that this logon is its own: it may have relayed it.
    if !session.belongs_to(&proof.user) {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "a reauthentication as another user",
        ));
    }
    session.set_user(proof.user.clone());
    // Looked at after it is the session's user: from then on an event of the user finds it.
    if !ctx.server.stands(&proof.user) {
        return Err(Refusal::new(
            NtStatus::LOGON_FAILURE,
            "the user was disabled, or the password changed, during the logon",
        ));
    }
    session.set_valid_for(proof.valid_for);
    Ok(done(session, &proof.token))
}

/// Takes the conversation out of the table; a second request meanwhile finds none.
fn take(ctx: &RequestContext, session: &Session) -> Result<Authentication, Refusal> {
    let taken = session
        .authentications
        .lock()
        .remove(&ctx.connection.connection_id);
    taken.ok_or(Refusal::new(
        NtStatus::REQUEST_NOT_ACCEPTED,
        "another leg of this logon is in progress",
    ))
}

fn more(token: &[u8]) -> Response {
    let body = SessionSetupResponse {
        session_flags: SessionFlags::NONE,
        security_buffer: token.to_vec(),
    };
    Response::encode(NtStatus::MORE_PROCESSING_REQUIRED, |out| body.encode(out))
}

fn done(session: &Session, token: &[u8]) -> Response {
    let mut flags = SessionFlags::NONE;
    if let Some(security) = session.security() {
        if session.user().is_some_and(|user| user.is_guest()) {
            flags |= SessionFlags::IS_GUEST;
        } else if session.is_anonymous() {
            flags |= SessionFlags::IS_NULL;
        }
        if security.encrypt_data {
            flags |= SessionFlags::ENCRYPT_DATA;
        }
    }
    let body = SessionSetupResponse {
        session_flags: flags,
        security_buffer: token.to_vec(),
    };
    Response::success(|out| body.encode(out))
}
