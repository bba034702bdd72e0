//! Enters a granted open in the tables of its node.

use std::sync::Arc;

use persistence_model::{Durability, Grant, WriteState};
use smb_types::NtStatus;

use super::backend_handle::{BackendHandle, close};
use crate::{
    cached_writes,
    error::Refusal,
    fs::{Caller, handle_state, semantics},
    kernel_handles, local_programs,
    state::{Open, OpenKind, open::OpenParts},
    store::StoreExt as _,
};

const TAKEN: Refusal = Refusal::new(
    NtStatus::FILE_NOT_AVAILABLE,
    "the open was closed by force before it was answered",
);

/// Enters a granted open in the tables of its session and of the node, so that requests find it.
///
/// # Errors
/// When the open, its session or its tree ended meanwhile.
pub(super) async fn attach(
    caller: &mut dyn Caller,
    grant: &Grant,
    mut below: BackendHandle,
) -> Result<Arc<Open>, Refusal> {
    let session = Arc::clone(caller.session()?);
    let tree = Arc::clone(caller.tree()?);
    if let Some(open) = caller.server().open_of_session(&session, grant.open) {
        // A replay of what this session has already.
        caller.opened(open.file_id);
        return Ok(open);
    }
    crate::fs::journal::wait::for_handle(caller, grant.file, &below.file).await?;
    let (record, parent_lease_key, has_moved, is_synced) =
        caller.server().store.with_state(|state| {
            let share = state.share(tree.share.share_id);
            let has_moved = share.is_some_and(|share| share.settings.path != tree.share.directory);
            let record = state.open(grant.open).cloned();
            let lease = record
                .as_ref()
                .and_then(|record| state.lease(&record.file?, record.lease?));
            let writes = state.cached_writes(grant.open);
            let is_synced = writes.is_some_and(|writes| writes.state == WriteState::Synced);
            (
                record,
                lease.and_then(|lease| lease.parent_key),
                has_moved,
                is_synced,
            )
        });
    if has_moved {
        // The tree leads to the directory that the share had before, and is ended soon.
        close(caller.server(), grant.open).await;
        return Err(Refusal::new(
            NtStatus::NETWORK_NAME_DELETED,
            "the share has another directory now",
        ));
    }
    let record = record.ok_or(TAKEN)?;
    let durability = record.durability;
    let write_through = record
        .create_options
        .contains(smb_types::CreateOptions::WRITE_THROUGH)
        || record.is_persistent();
    let journal_user = crate::fs::journal::take_user(&*below.file);
    let path = below.take_path(&record);
    let open = Arc::new(Open::new(OpenParts {
        open_id: grant.open,
        volatile_id: session.next_volatile_id(),
        session_id: session.session_id,
        tree: Arc::clone(&tree),
        connection: Arc::downgrade(caller.connection()),
        client_guid: record.client_guid,
        kind: OpenKind::File(semantics::wrap(
            &tree.share,
            below.stream.as_deref(),
            below.file,
        )),
        file: grant.file,
        path,
        stream: below.stream,
        granted_access: record.granted_access,
        desired_access: record.desired_access,
        share_access: record.share_access,
        create_options: record.create_options,
        is_directory: record.is_directory,
        create_guid: record.create_guid,
        lease_key: record.lease.map(|lease| lease.key),
        parent_lease_key,
        oplock_level: grant.oplock,
        is_persistent: durability == Durability::Persistent,
        is_durable: matches!(
            durability,
            Durability::V1 | Durability::V2 | Durability::Persistent
        ),
        write_through,
        channel_sequence: caller.channel_sequence(),
    }));
    if let Some(user) = journal_user {
        _ = open.optional().journal_user.set(user);
    }
    handle_state::restore(caller.server(), &open);
    open.replay_eligible
        .store(record.replay_eligible, std::sync::atomic::Ordering::Release);
    open.is_resilient.store(
        durability == Durability::Resilient,
        std::sync::atomic::Ordering::Release,
    );
    if is_synced {
        cached_writes::begin_as_synced(caller.server(), &open);
    }
    if !caller.server().take_over_open(&session, &open) {
        return Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "a later session has the handle",
        ));
    }
    // The end of a tree or a session marks it first and looks for opens afterwards: one of both
    // sees the other.
    if caller.server().session(session.session_id).is_none() {
        // What becomes of the record is decided with the session: a replay may come for it.
        open.revoke();
        caller.server().forget_open(&session, &open);
        cached_writes::leave(caller.server(), std::slice::from_ref(&open));
        return Err(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session ended meanwhile",
        ));
    }
    // An open that was taken since its record was read had no entry that the event could revoke.
    let owner = (caller.server().store).with_state(|state| state.open(grant.open)?.owner);
    if owner != record.owner {
        open.revoke();
        caller.server().forget_open(&session, &open);
        cached_writes::leave(caller.server(), std::slice::from_ref(&open));
        return Err(TAKEN);
    }
    if tree.is_disconnected() {
        open.revoke();
        caller.server().forget_open(&session, &open);
        close(caller.server(), grant.open).await;
        return Err(Refusal::new(
            NtStatus::NETWORK_NAME_DELETED,
            "the tree ended meanwhile",
        ));
    }
    cached_writes::report_when_quiet(caller.server(), &open);
    kernel_handles::record_later(caller.server(), &open);
    crate::fs::fence_locks::hold_later(caller.server(), &open);
    local_programs::guard(caller.server(), &open, grant, below.watch);
    local_programs::begin(caller.server(), &open);
    caller.opened(open.file_id);
    Ok(open)
}
