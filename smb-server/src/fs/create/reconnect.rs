//! DHnC and DH2C: a client comes back for a handle (MS-SMB2 3.3.5.9.7, 3.3.5.9.12).
//!
//! The record says whether it may have it; this opens the file again and never lets a file system
//! error cost the record.

use std::sync::{Arc, atomic::Ordering};

use persistence_model::{
    Command, DurableGrant, Grant, LeaseGrant, Open as Record, OpenId, Outcome, ReclaimKind,
    ReclaimLease, ReclaimRequest, State,
};
use smb_types::{CreateAction, NtStatus};
use tokio::sync::SemaphorePermit;

use super::{
    Opened,
    attach::attach,
    backend_handle::{self, BackendHandle},
    interrupted_rename,
    params::{CreateParams, Reconnect},
    reclaim_turn::ReclaimTurn,
    survival,
};
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::view::TreeView,
    fs::{
        Caller, handle_state, handle_timeouts,
        target::record_path,
        wait::{Freed, Holder, wait_for_holder, wait_for_unfenced_node},
    },
    local_programs,
    state::Share,
    store::StoreExt as _,
};

/// Answers a reconnect.
pub(super) async fn reconnect(
    caller: &mut dyn Caller,
    params: &CreateParams,
    reconnect: Reconnect,
) -> Result<Opened, Refusal> {
    let (id, is_create) = (
        OpenId(reconnect.persistent),
        reconnect.kind != ReclaimKind::OldFileId,
    );
    // Other requests have the turn already.
    let _turn = match is_create {
        true => Some(ReclaimTurn::take(caller, id).await?),
        false => None,
    };
    if let Some(opened) = reclaimed_before(caller, params, reconnect)? {
        return Ok(opened);
    }
    let opened = match reclaim(caller, params, reconnect).await {
        Err(refusal) if is_create => return Err(final_if_gone(caller, reconnect, refusal)),
        result => result?,
    };
    if opened.open.is_persistent {
        let reclaimed = opened.open.optional().reclaimed.get_or_init(Arc::default);
        reclaimed.awaits_create.store(!is_create, Ordering::Release);
    }
    Ok(opened)
}

/// The answer for a handle that a request with its old FileId has reclaimed before this CREATE.
fn reclaimed_before(
    caller: &mut dyn Caller,
    params: &CreateParams,
    reconnect: Reconnect,
) -> Result<Option<Opened>, Refusal> {
    let (server, id) = (caller.server(), OpenId(reconnect.persistent));
    let Some(open) = server.open_of_session(caller.session()?, id) else {
        return Ok(None);
    };
    let is_meant = matches!(reconnect.kind, ReclaimKind::V2 { create_guid, persistent: true, .. }
            if Some(create_guid) == open.create_guid)
        && params.lease.as_ref().map(|lease| lease.key) == open.lease_key
        && caller.tree()?.tree_id == open.tree.tree_id;
    let awaits = (open.reclaimed().map(|it| &it.awaits_create))
        .filter(|awaits| is_meant && !open.is_revoked() && awaits.load(Ordering::Acquire));
    let grant = server
        .store
        .with_state(|state| grant_of(state, state.open(id)?));
    let (Some(awaits), Some(grant)) = (awaits, grant) else {
        return Ok(None);
    };
    let metadata = crate::fs::metadata::of(&open).map_err(try_again)?;
    awaits.store(false, Ordering::Release);
    caller.opened(open.file_id);
    Ok(Some(Opened {
        maximal_access: open.granted_access,
        grant,
        open,
        metadata,
    }))
}

/// After OBJECT_NAME_NOT_FOUND, Linux opens the file again without telling the program, and takes its
/// locks again. QEMU's locks are all shared, so it would write an image that another host has started.
fn final_if_gone(caller: &dyn Caller, reconnect: Reconnect, refusal: Refusal) -> Refusal {
    let is_gone = refusal.status == NtStatus::OBJECT_NAME_NOT_FOUND
        && matches!(
            reconnect.kind,
            ReclaimKind::V2 {
                persistent: true,
                ..
            }
        );
    match caller.tree() {
        Ok(tree) if is_gone && tree.share.features().has_advisory_locks => {
            Refusal::new(NtStatus::FILE_INVALID, "the handle and its locks are gone")
        }
        _ => refusal,
    }
}

// MS-SMB2 3.3.5.9.12
// While the handle's former node may still be alive the client is made to wait, and then told to
// come again; never that the handle is unknown.
async fn reclaim(
    caller: &mut dyn Caller,
    params: &CreateParams,
    reconnect: Reconnect,
) -> Result<Opened, Refusal> {
    let (share, open) = (
        Arc::clone(&caller.tree()?.share),
        OpenId(reconnect.persistent),
    );
    let _held = handle_timeouts::hold(caller, share.share_id, Some(open));
    let mut result = attempt(caller, &share, params, reconnect).await;
    let is_missing =
        |result: &Result<_, _>| matches!(result, Err(it) if *it == backend_handle::MISSING);
    if is_missing(&result) && !may_hide_files(&share) {
        let path = steady_path(caller, open).await?;
        result = attempt(caller, &share, params, reconnect).await;
        if is_missing(&result) && path.is_some() && path == steady_path(caller, open).await? {
            backend_handle::close(caller.server(), open).await;
            return Err(Refusal::new(
                NtStatus::FILE_INVALID,
                "the file was deleted, or moved out of the share, outside SMB",
            ));
        }
    }
    let is_later = matches!(&result, Err(it) if it.status == NtStatus::FILE_NOT_AVAILABLE);
    if is_later && !is_missing(&result) {
        let session = caller.session()?.session_id;
        handle_timeouts::extend(caller.server(), session, share.share_id, Some(open)).await;
    }
    result
}

/// Shared storage may hide a file while one of its servers is down. CephFS and NFS wait instead.
fn may_hide_files(share: &Share) -> bool {
    share
        .names()
        .map(|names| names.capabilities())
        .filter(|can| can.shared && !matches!(&*can.kind, "nfs" | "nfs4"))
        .is_some_and(|can| smb_backend::CephClient::of(&can.kind).is_none())
}

/// The current path of an open. None: a client is renaming its file.
async fn steady_path(caller: &dyn Caller, open: OpenId) -> Result<Option<Arc<str>>, Refusal> {
    let store = &caller.server().store;
    store.catch_up().await?;
    Ok(store.with_state(|state| {
        let own = state.open(open)?;
        let is_renaming = (state.renaming_opens(own.file?.unnamed())).any(|it| it.id != open);
        (!is_renaming).then(|| Arc::clone(&own.path))
    }))
}

async fn attempt(
    caller: &mut dyn Caller,
    share: &Share,
    params: &CreateParams,
    reconnect: Reconnect,
) -> Result<Opened, Refusal> {
    loop {
        // The file is opened first: an error of the file system then leaves the record as it is,
        // for the next try.
        let prepared = match Box::pin(journaled(caller, share, reconnect)).await? {
            None => {
                let _turn = take_turn(caller, share, reconnect).await?;
                prepare(caller, reconnect)?
            }
            journaled => journaled,
        };
        let command = Command::ReclaimOpen(Box::new(request(caller, params, reconnect)?));
        tracing::trace!(?command, "reconnect");
        match propose(caller, command, OpenId(reconnect.persistent)).await? {
            Outcome::Reclaimed(grant) => return finish(caller, grant, prepared).await,
            Outcome::OwnerAlive {
                open,
                node,
                incarnation,
                ..
            } => {
                let holder = Holder {
                    open,
                    node,
                    incarnation,
                };
                if wait_for_holder(caller, holder).await? == Freed::No {
                    return Err(still_held(caller, node));
                }
            }
            Outcome::MustWait { file } => {
                drop(prepared);
                wait_for_unfenced_node(caller, file, OpenId(reconnect.persistent)).await?;
            }
            Outcome::Refused(NtStatus::FILE_NOT_AVAILABLE)
                if has_cached_writes(caller, reconnect) =>
            {
                drop(prepared);
                survival::settle(caller, OpenId(reconnect.persistent)).await?;
            }
            Outcome::Refused(status) => {
                return Err(Refusal::new(status, "the records refuse the reconnect"));
            }
            _ => {
                return Err(Refusal::new(
                    NtStatus::INTERNAL_ERROR,
                    "an outcome that does not belong to a reconnect",
                ));
            }
        }
    }
}

/// Answers a reclaim that the records have granted. If that fails, the client can repeat it.
async fn finish(
    caller: &mut dyn Caller,
    grant: Grant,
    prepared: Option<BackendHandle>,
) -> Result<Opened, Refusal> {
    let (session, id) = (Arc::clone(caller.session()?), grant.open);
    session.unanswered_reclaims.lock().insert(id);
    // A rename that was in progress at the former node has ended only now.
    let below = match prepared.filter(|_| grant.pending_path.is_none()) {
        Some(below) if caller.tree()?.share.file_key(below.file.key()) == grant.file => below,
        _ => reopen(caller, id)?,
    };
    let opened = answer(caller, grant, below).await?;
    session.unanswered_reclaims.lock().remove(&id);
    Ok(opened)
}

/// A reclaim can fail after it was applied: in the file system, or by a timeout while it waits for a
/// write at the former node. The records refuse its repetition, after the same wait, because the
/// session has the open already.
async fn propose(caller: &dyn Caller, command: Command, open: OpenId) -> Result<Outcome, Refusal> {
    let (server, session) = (caller.server(), caller.session()?);
    let own_grant = |state: &State| {
        let record = state.open(open)?;
        (record.owner?.session == session.session_id).then(|| grant_of(state, record))?
    };
    let was_own = server.store.with_state(own_grant).is_some();
    let result = server.propose(command).await;
    let Some(grant) = server.store.with_state(own_grant) else {
        return result;
    };
    let is_attached = server.open(open).is_some();
    let mut reclaims = session.unanswered_reclaims.lock();
    match result {
        Err(_) if !was_own => _ = reclaims.insert(open),
        Ok(Outcome::Refused(NtStatus::OBJECT_NAME_NOT_FOUND))
            if reclaims.remove(&open) && !is_attached =>
        {
            return Ok(Outcome::Reclaimed(grant));
        }
        _ => {}
    }
    result
}

fn has_cached_writes(caller: &dyn Caller, reconnect: Reconnect) -> bool {
    let open = OpenId(reconnect.persistent);
    (caller.server().store).with_state(|state| state.cached_writes(open).is_some())
}

/// On shared storage the file of a dead node's handle may not open for a minute or more. The client
/// hears that its request is pending, and only some reclaims wait in the file system at once.
async fn take_turn<'a>(
    caller: &mut dyn Caller,
    share: &'a Share,
    reconnect: Reconnect,
) -> Result<Option<SemaphorePermit<'a>>, Refusal> {
    let Some(io) = share.io.as_ref().filter(|_| share.is_on_shared_storage()) else {
        return Ok(None);
    };
    let own = caller.server().store.node();
    let was_elsewhere = caller.server().store.with_state(|state| {
        let away = state.open(OpenId(reconnect.persistent))?.away.as_ref()?;
        Some(away.node != own)
    });
    if was_elsewhere == Some(true) {
        caller.begin_wait().await?;
    }
    let cancelled = caller.cancelled();
    match cancelled.run_until_cancelled(io.reclaims.acquire()).await {
        Some(turn) => Ok(turn.ok()),
        None => Err(Refusal::new(
            NtStatus::CANCELLED,
            "cancelled while it waited",
        )),
    }
}

/// A handle whose session is alive on this node is not lost, and the client that says so is wrong;
/// one on another node may be free soon.
fn still_held(caller: &dyn Caller, node: persistence_model::NodeId) -> Refusal {
    if node == caller.server().store.node() {
        Refusal::new(
            NtStatus::OBJECT_NAME_NOT_FOUND,
            "the handle's session is alive",
        )
    } else {
        Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the handle's node has not been declared dead yet",
        )
    }
}

fn request(
    caller: &dyn Caller,
    params: &CreateParams,
    reconnect: Reconnect,
) -> Result<ReclaimRequest, Refusal> {
    let session = caller.session()?;
    let user = session.user().ok_or(Refusal::new(
        NtStatus::USER_SESSION_DELETED,
        "the session is not set up",
    ))?;
    Ok(ReclaimRequest {
        node: caller.server().store.node(),
        incarnation: caller.server().store.incarnation(),
        session: session.session_id,
        share: caller.tree()?.share.share_id,
        client_guid: caller.connection().client_guid(),
        user: user.sid.clone(),
        open: OpenId(reconnect.persistent),
        kind: reconnect.kind,
        lease: params.lease.as_ref().map(|lease| ReclaimLease {
            key: lease.key,
            version: lease.version(),
            epoch: lease.v2.map_or(0, |v2| v2.epoch),
        }),
        path: record_path(&params.target.path, params.target.stream.as_deref()),
    })
}

/// The handle's file with its failover journal, if the real file cannot be opened yet.
async fn journaled(
    caller: &mut dyn Caller,
    share: &Share,
    reconnect: Reconnect,
) -> Result<Option<BackendHandle>, Refusal> {
    let found =
        crate::fs::journal::for_reclaim(caller, share, OpenId(reconnect.persistent)).await?;
    Ok(found.and_then(|(record, file)| BackendHandle::of_record(share, &record, file)))
}

/// Opens the file of the handle, if this node's replica knows it already.
fn prepare(caller: &dyn Caller, reconnect: Reconnect) -> Result<Option<BackendHandle>, Refusal> {
    let record = caller.server().store.with_state(|state| {
        let by_id = state.open(OpenId(reconnect.persistent));
        let by_guid = match reconnect.kind {
            ReclaimKind::V2 {
                create_guid,
                by_create_guid: true,
                ..
            } => state.opens_by_create_guid(create_guid).next(),
            ReclaimKind::V1 | ReclaimKind::V2 { .. } | ReclaimKind::OldFileId => None,
        };
        by_id
            .or(by_guid)
            .filter(|record| record.is_detached())
            .cloned()
    });
    let Some(record) = record else {
        return Ok(None);
    };
    match backend_handle::open_recorded(caller.server(), caller.tree()?, &record) {
        Ok((below, _)) if record.client_guid == caller.connection().client_guid() => {
            with_locks(caller, record.id, below).map(Some)
        }
        Ok((below, _)) => Ok(Some(below)),
        // Another client's handle: the records give the reason for the refusal.
        Err(_)
            if record.client_guid != caller.connection().client_guid()
                || record.share != caller.tree()?.share.share_id =>
        {
            Ok(None)
        }
        // The record stays detached and its timeout runs on: the client retries here or elsewhere.
        Err(refusal) => Err(refusal),
    }
}

/// Opens the file of a record that is this session's now.
fn reopen(caller: &dyn Caller, open: OpenId) -> Result<BackendHandle, Refusal> {
    let record = caller
        .server()
        .store
        .with_state(|state| state.open(open).cloned());
    let record = record.ok_or(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "the open was closed by force before it was answered",
    ))?;
    with_locks(
        caller,
        open,
        backend_handle::open_recorded(caller.server(), caller.tree()?, &record)?.0,
    )
}

/// The kernel's copies of a handle's locks have gone with its old descriptor.
fn with_locks(
    caller: &dyn Caller,
    open: OpenId,
    mut below: BackendHandle,
) -> Result<BackendHandle, Refusal> {
    if below.stream.is_none() {
        let of = (&*caller.tree()?.share, open);
        let restored = local_programs::restore_locks(caller.server(), of, &*below.file);
        below.has_lost_lock = !restored.map_err(try_again)?;
    }
    Ok(below)
}

/// Replaces an error of the file system, which a client would take for the end of its handle.
fn try_again(refusal: impl Into<Refusal>) -> Refusal {
    let refusal = refusal.into();
    if let NtStatus::FILE_NOT_AVAILABLE | NtStatus::CONNECTION_DISCONNECTED = refusal.status {
        return refusal;
    }
    tracing::warn!(status = %refusal.status, "a handle is not reclaimed yet, its client tries \
        again: check the share's file system");
    backend_handle::NOT_VISIBLE
}

async fn answer(
    caller: &mut dyn Caller,
    mut grant: Grant,
    below: BackendHandle,
) -> Result<Opened, Refusal> {
    crate::fs::journal::wait::for_handle(caller, grant.file, &below.file).await?;
    interrupted_rename::settle(caller, &mut grant, &below).await?;
    let mut metadata = blocking(|| below.file.metadata()).map_err(try_again)?;
    let is_real = !below.file.is_journaled();
    if below.has_lost_lock
        || (is_real
            && local_programs::has_missed_change(caller.server(), grant.open, &metadata).await?)
    {
        tracing::warn!(
            path = grant.path,
            "a handle is closed, because a local program has changed \
            or locked its file while its client was disconnected"
        );
        backend_handle::close(caller.server(), grant.open).await;
        return Err(Refusal::new(
            NtStatus::FILE_INVALID,
            "the file was changed or locked outside SMB",
        ));
    }
    let open = attach(caller, &grant, below).await?;
    // The handle is the client's again, whatever becomes of its times.
    _ = handle_state::after_reclaim(caller.server(), &open);
    if open.frozen_times.load(Ordering::Acquire) != 0 {
        metadata = crate::fs::metadata::of(&open).unwrap_or(metadata);
    }
    if open.is_directory && !crate::state::junction::is_junction(&open) {
        let path = open.path.read().clone();
        let real =
            (caller.asker()).and_then(|asker| TreeView::of(&open.tree).resolve(&asker, &path));
        if let Some(real) = real.ok().filter(|real| *real != path) {
            _ = open.optional().link_target.set(real);
        }
    }
    // A watch of the directory has seen nothing while its client was away.
    open.notify.lock().forget_names();
    Ok(Opened {
        maximal_access: open.granted_access,
        grant,
        open,
        metadata,
    })
}

/// The grant that a record stands for.
fn grant_of(state: &State, record: &Record) -> Option<Grant> {
    let file = record.file?;
    let lease = record.lease.and_then(|id| {
        state.lease(&file, id).map(|lease| LeaseGrant {
            id,
            state: lease.state,
            epoch: lease.epoch,
            break_in_progress: lease.breaking,
            version: lease.version,
        })
    });
    Some(Grant {
        open: record.id,
        file,
        path: record.path.to_string(),
        pending_path: record.pending_path.as_ref().map(ToString::to_string),
        is_directory: record.is_directory,
        create_action: CreateAction::Opened,
        oplock: record.oplock.level,
        lease,
        durable: Some(DurableGrant {
            kind: record.durability,
            timeout_ms: u32::try_from(record.timeout_ms).unwrap_or(u32::MAX),
        }),
    })
}
