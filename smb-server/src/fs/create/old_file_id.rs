//! Requests with the FileId that a persistent handle had in an earlier session.
//!
//! Linux reclaims a handle before a READ or WRITE, but sends other requests with the old id. Such a
//! request reclaims the handle itself, and the old id stays valid.

use std::{pin::pin, sync::Arc};

use persistence_model::{OpenId, ReclaimKind, State};
use smb_proto::{
    context::{CreateContextRequest, DurableReconnect},
    message::create::CreateRequest,
};
use smb_types::{FileId, NtStatus};

use super::{
    params::{CreateParams, Reconnect},
    reclaim_turn::ReclaimTurn,
};
use crate::{
    error::Refusal,
    fs::{Caller, target::Target, turn},
    state::{Open, SessionState},
    store::StoreExt as _,
};

/// Finds the caller's persistent handle with this id, if it was opened in an earlier session.
///
/// # Errors
/// As a reclaim, if the handle exists and cannot be reclaimed now.
// MS-SMB2 3.3.5.11 and the other messages' sections
// deviation: they refuse a FileId whose volatile half is not of this session.
pub(crate) async fn find(
    caller: &mut dyn Caller,
    id: OpenId,
) -> Result<Option<Arc<Open>>, Refusal> {
    let (server, session) = (Arc::clone(caller.server()), Arc::clone(caller.session()?));
    let is_ca = caller.tree().is_ok_and(|tree| tree.share.is_ca);
    if !is_ca || session.is_anonymous() || !session.dialect.is_3x() {
        return Ok(None);
    }
    let _turn = ReclaimTurn::take(caller, id).await?;
    if let Some(open) = server.open_of_session(&session, id) {
        return Ok(Some(open).filter(|open| open.reclaimed().is_some() && !open.is_revoked()));
    }
    if session.state() != SessionState::Valid {
        return Ok(None);
    }
    let Some(target) = recorded_target(caller, id).await? else {
        return Ok(None);
    };
    match reclaim(caller, id, target).await {
        Err(refusal) if refusal.status == NtStatus::OBJECT_NAME_NOT_FOUND => Ok(None),
        reclaimed => reclaimed.map(Some),
    }
}

/// The path of the handle, if a reclaim is worth proposing. The records decide about it.
async fn recorded_target(caller: &dyn Caller, id: OpenId) -> Result<Option<Target>, Refusal> {
    let (store, session) = (&caller.server().store, caller.session()?);
    let (Some(user), share) = (session.user(), caller.tree()?.share.share_id) else {
        return Ok(None);
    };
    if !store.with_state(State::is_upgrade_finished) {
        return Ok(None);
    }
    if store.with_state(|state| state.open(id).is_none()) {
        store.catch_up().await?;
    }
    let is_unanswered = session.unanswered_reclaims.lock().contains(&id);
    Ok(store.with_state(|state| {
        let record = state.open(id)?;
        let is_own = record.is_persistent_handle_of(session.client_guid, &user.sid, share);
        let is_closing = !is_unanswered
            && (record.owner).is_some_and(|owner| owner.session == session.session_id);
        Target::of_record(&record.path).filter(|_| is_own && !is_closing)
    }))
}

async fn reclaim(
    caller: &mut dyn Caller,
    id: OpenId,
    target: Target,
) -> Result<Arc<Open>, Refusal> {
    let (tree, session) = (Arc::clone(caller.tree()?), Arc::clone(caller.session()?));
    let place = (caller.server()).open_place(&session, caller.connection().peer.ip())?;
    // With a reconnect context, no other field of the request counts.
    let context = DurableReconnect {
        file_id: FileId::ALL_ONES,
    };
    let request = CreateRequest {
        contexts: vec![CreateContextRequest::DurableReconnect(context)],
        ..CreateRequest::default()
    };
    let mut params = CreateParams::read(&request, &session.negotiated, &tree, None)?;
    params.target = target;
    params.reconnect = Some(Reconnect {
        persistent: id.0,
        kind: ReclaimKind::OldFileId,
    });
    // CLOSE and LOCK come without a slot.
    let opened = match &tree.share.io {
        Some(io) => {
            let slot = turn::wait(caller, io, || io.progress(), io.slot()).await?;
            io.run(slot, pin!(super::create(caller, "", &mut params)))
                .await?
        }
        None => {
            return Err(Refusal::new(
                NtStatus::FILE_CLOSED,
                "the share has no files",
            ));
        }
    };
    opened.open.keep_place(place);
    Ok(opened.open)
}
