//! The record of a new session. A Kerberos logon may be a replay, so its record is made, and its
//! previous session ended, only when the client has proved that it knows the session key.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{Command, DisconnectReason, Outcome, Rejection, SessionId};
use smb_types::NtStatus;

use crate::{
    connection_loss,
    error::Refusal,
    receive::RequestContext,
    state::{Session, User},
    store::StoreExt as _,
};

/// How long a logon waits for a rename of its previous session, whose node may be dead.
const RENAME_WAIT: Duration = Duration::from_secs(1);

/// Completes a Kerberos logon: a request with a valid signature or encryption has arrived.
///
/// # Errors
/// USER_SESSION_DELETED: the session has ended, and the client has to log on again.
pub(crate) async fn confirm(ctx: &RequestContext, session: &Arc<Session>) -> Result<(), Refusal> {
    let mut unconfirmed = session.unconfirmed.lock().await;
    if let Some((previous, user)) = unconfirmed.take().zip(session.user()) {
        let opened = open(ctx, session, &user, previous).await;
        if opened.is_ok() && !session.is_ended() {
            session.is_unconfirmed.store(false, Ordering::Release);
            ctx.connection.set_proved();
            _ = check_stands(ctx, session).await;
        } else {
            // Also when it has ended meanwhile: its record may have been made since.
            end(ctx, session).await;
        }
    }
    if session.is_ended() {
        return Err(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session could not be recorded",
        ));
    }
    Ok(())
}

/// Ends a session whose user, or whose record, was removed before the session was in the tables.
pub(super) async fn check_stands(
    ctx: &RequestContext,
    session: &Arc<Session>,
) -> Result<(), Refusal> {
    let is_known = session.awaits_proof()
        || (ctx.server.store).with_state(|state| state.session(session.session_id).is_some());
    if is_known && session.user().is_some_and(|user| ctx.server.stands(&user)) {
        return Ok(());
    }
    end(ctx, session).await;
    Err(Refusal::new(
        NtStatus::LOGON_FAILURE,
        "the user was disabled, or the password changed, during the logon",
    ))
}

async fn end(ctx: &RequestContext, session: &Arc<Session>) {
    let why = DisconnectReason::Logoff;
    if ctx.server.remove_session(session.session_id).is_some() {
        connection_loss::end_session(&ctx.server, session, why).await;
    } else {
        session.end();
        let session = session.session_id;
        crate::fs::disconnect::propose_until_taken(
            &ctx.server,
            Command::DisconnectOpens { session, why },
        )
        .await;
    }
}

/// Returns when a session at another node renames no file.
async fn renames_ended(ctx: &RequestContext, session: SessionId) {
    let renamed = || (ctx.server.store).with_state(|state| state.file_being_renamed(session));
    while let Some(file) = renamed() {
        let mut watch = ctx.server.file_watches.watch(file);
        if renamed() == Some(file) {
            watch.changed().await;
        }
    }
}

/// Tells the records of the session; the previous one of the same user ends by that.
// MS-SMB2 3.3.5.5.3
// Another user's previous session, or an unknown one, is ignored silently.
pub(super) async fn open(
    ctx: &RequestContext,
    session: &Session,
    user: &User,
    previous: u64,
) -> Result<(), Refusal> {
    let command = Command::SessionOpen {
        session: session.session_id,
        node: ctx.server.store.node(),
        incarnation: ctx.server.store.incarnation(),
        client_guid: session.client_guid,
        user: user.sid.clone(),
        user_name: user.name.clone(),
        client_address: ctx.connection.peer.to_string(),
        previous_session: (previous != 0 && previous != session.session_id.0)
            .then_some(SessionId(previous)),
    };
    let earlier = ctx
        .server
        .session(SessionId(previous))
        .filter(|earlier| earlier.user().is_some_and(|owner| owner.sid == user.sid));
    if let Some(earlier) = &earlier {
        connection_loss::quiesce(&ctx.server, earlier).await;
    }
    let mut outcome = ctx.server.propose(command.clone()).await;
    if let Ok(Outcome::MustWait { .. }) = outcome {
        _ = tokio::time::timeout(RENAME_WAIT, renames_ended(ctx, SessionId(previous))).await;
        outcome = ctx.server.propose(command).await;
    }
    if let Some(earlier) = earlier {
        connection_loss::end_session(&ctx.server, &earlier, DisconnectReason::Logoff).await;
    }
    match outcome {
        Ok(Outcome::SessionOpened { .. }) => Ok(()),
        Ok(Outcome::Rejected(Rejection::ClientBlocked)) => Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the client's address is blocked",
        )),
        Ok(_) => Err(Refusal::new(
            NtStatus::SERVER_UNAVAILABLE,
            "the records do not take the session",
        )),
        Err(_) => Err(Refusal::new(
            NtStatus::SERVER_UNAVAILABLE,
            "the records cannot be reached",
        )),
    }
}
