//! Recognizes a CREATE by its CreateGuid: a replay, or a second use of the same one.

use std::sync::atomic::Ordering;

use persistence_model::{Command, OpenId, OpenState};
use smb_types::{LeaseState, NtStatus};

use crate::{
    error::Refusal,
    fs::{Caller, create::CreateParams},
    store::StoreExt as _,
};

/// Records that the opens with this CreateGuid have been used, and so answer no replay.
// MS-SMB2 3.3.5.2.10
// A client that has used its handle sends no replay, so an entry for each open would be wasted.
pub(super) async fn end_replays(
    caller: &mut dyn Caller,
    params: &CreateParams,
) -> Result<(), Refusal> {
    let Some(create_guid) = params.create_guid else {
        return Ok(());
    };
    let server = caller.server();
    let eligible: Vec<OpenId> = server.store.with_state(|state| {
        let known = state.opens_by_create_guid(create_guid);
        (known
            .filter(|open| open.replay_eligible)
            .map(|open| open.id))
        .collect()
    });
    for open in eligible {
        if (server.open(open)).is_some_and(|it| !it.replay_eligible.load(Ordering::Acquire)) {
            let by = server.store.incarnation();
            Box::pin(server.propose(Command::EndReplay { open, by })).await?;
        }
    }
    Ok(())
}

/// The name of a CREATE that has been answered cannot be used for another one; that comes before
/// whatever the second one would meet.
// MS-SMB2 3.3.5.9.10
pub(super) fn refuse_second(caller: &dyn Caller, params: &CreateParams) -> Result<(), Refusal> {
    let Some(create_guid) = params.create_guid.filter(|_| !caller.is_replay()) else {
        return Ok(());
    };
    let client_guid = caller.connection().client_guid();
    let taken = caller.server().store.with_state(|state| {
        let mut known = state
            .opens_by_create_guid(create_guid)
            .filter(|open| open.client_guid == client_guid);
        known.any(|open| {
            open.replay_eligible || open.is_persistent() || open.state == OpenState::Reserved
        })
    });
    if taken {
        Err(Refusal::new(
            NtStatus::DUPLICATE_OBJECTID,
            "the CreateGuid names another CREATE",
        ))
    } else {
        Ok(())
    }
}

/// Tells whether the records have this CREATE already, so that what it finds may be its own work.
// MS-SMB2 3.3.5.9.10
// A replay is known by its CreateGuid. Whether it gets the open is the records' decision.
pub(super) fn is_known_replay(caller: &dyn Caller, params: &CreateParams) -> bool {
    let Some(create_guid) = params.create_guid.filter(|_| caller.is_replay()) else {
        return false;
    };
    caller
        .server()
        .store
        .with_state(|state| state.opens_by_create_guid(create_guid).next().is_some())
}

/// On a share with `shared-use`: the most that a replay may ask to cache. It must name a lease if
/// its first try did, whatever kernel lease is to be had now.
pub(super) fn caching_of_first_try(
    caller: &dyn Caller,
    params: &CreateParams,
) -> Option<LeaseState> {
    let create_guid = params.create_guid.filter(|_| caller.is_replay())?;
    if !caller.tree().ok()?.share.features().shared_use {
        return None;
    }
    caller.server().store.with_state(|state| {
        let mut known = state.opens_by_create_guid(create_guid);
        let first = known.find(|open| open.replay_eligible)?;
        Some(first.lease.map_or(LeaseState::NONE, |_| LeaseState::RH))
    })
}
