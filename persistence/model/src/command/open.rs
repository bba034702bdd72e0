//! OpenFile and ReserveOpen: a CREATE meets the cluster (MS-SMB2 3.3.5.9).

use smb_types::{AccessMask, NtStatus};

use crate::ChangeOf;
use crate::arbiter::create::{Verdict, arbitrate};
use crate::arbiter::stale_caches;
use crate::arbiter::{close, grant};
use crate::command::{OpenRequest, claim, rename, replay};
use crate::effects::{CommandResult, Effects, live, refuse};
use crate::id::{FileKey, OpenId, fold_path};
use crate::outcome::Outcome;
use crate::record::{AppInstance, Open, OpenState};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// No cluster has more opens and reservations.
pub(crate) const OPENS_MAX: usize = 1 << 20;
/// MS-FSCC allows no longer path.
pub(crate) const PATH_BYTES_MAX: usize = 4 * 32_760;

/// Opens what exists: one command.
pub(crate) fn open_file(state: &mut State, fx: &mut Effects, r: &OpenRequest) -> CommandResult {
    open_as(state, fx, r, next_open)
}

/// The same, with an id from `next`.
pub(crate) fn open_as(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    next: impl FnOnce(&mut State) -> OpenId,
) -> CommandResult {
    let Some(key) = r.file else {
        return refuse(NtStatus::INVALID_PARAMETER);
    };
    admit(state, fx, r)?;
    weigh(state, fx, r)?;
    let id = next(state);
    state.insert_open(grant::record_of(state, fx.now, id, r, OpenState::Open));
    grant::enlist(state, id, key);
    grant::grant(state, id, r);
    fx.changed(key);
    interest(state, fx, id, r);
    Ok(Outcome::Opened(grant::answer(state, id)))
}

/// The same for a file whose record stays as it is: see `state/local.rs`.
pub(crate) fn open_beside(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    id: OpenId,
) -> CommandResult {
    admit(state, fx, r)?;
    let mut open = grant::record_of(state, fx.now, id, r, OpenState::Open);
    open.lease = r.lease_id();
    state.insert_open(open);
    grant::promise(state, id, r);
    Ok(Outcome::Opened(grant::answer(state, id)))
}

/// Takes the place in the file's share modes and the CreateGuid, before the backend is touched.
pub(crate) fn reserve(state: &mut State, fx: &mut Effects, r: &OpenRequest) -> CommandResult {
    admit(state, fx, r)?;
    if let (Some(file), Some(_)) = (r.file, r.claim) {
        rename::check_not_renamed(state, file)?;
    }
    weigh(state, fx, r)?;
    let id = next_open(state);
    state.insert_open(reservation(state, fx, id, r, r));
    if let Some(key) = r.file {
        // A new stream changes the times of its file.
        let of = if r.overwrites {
            ChangeOf::Data
        } else {
            ChangeOf::Times
        };
        stale_caches::change(state, fx, (key, of), (None, r.lease_id()));
        grant::enlist(state, id, key);
        fx.changed(key);
        interest(state, fx, id, r);
    }
    Ok(Outcome::Reserved {
        open: id,
        resumed: false,
    })
}

/// The same at a file that is open nowhere, or at the key of the new name: see
/// `delegation/reservations.rs`.
pub(crate) fn reserve_at(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    id: OpenId,
    place: FileKey,
) -> CommandResult {
    admit(state, fx, r)?;
    weigh(state, fx, r)?;
    let placed = OpenRequest {
        file: Some(place),
        ..r.clone()
    };
    state.insert_open(reservation(state, fx, id, r, &placed));
    grant::enlist(state, id, place);
    Ok(Outcome::Reserved {
        open: id,
        resumed: false,
    })
}

/// The record of a reservation for `placed`. It holds the name only if `r` creates a file or a
/// stream.
fn reservation(
    state: &State,
    fx: &Effects,
    id: OpenId,
    r: &OpenRequest,
    placed: &OpenRequest,
) -> Open {
    let creates = r.file.is_none_or(|key| {
        key != key.unnamed() && !r.overwrites && state.level() >= level::RESERVED_STREAMS
    });
    Open {
        claim: r.claim.filter(|_| creates),
        ..grant::record_of(state, fx.now, id, placed, OpenState::Reserved)
    }
}

/// A grant that denies others something must be known to all nodes that have the file open.
pub(crate) fn interest(state: &State, fx: &mut Effects, id: OpenId, r: &OpenRequest) {
    if let Some(key) = r.file
        && (r.overwrites || state.open(id).is_some_and(|o| !o.is_stat()))
    {
        fx.interest_in(state, key);
    }
}

/// Checks the requester, and whether the request is a replay.
fn admit(state: &mut State, fx: &mut Effects, r: &OpenRequest) -> CommandResult<()> {
    live(state, fx, r.node, r.incarnation)?;
    if !state
        .session(r.session)
        .is_some_and(|s| s.node == r.node && *s.user == r.user)
    {
        return refuse(NtStatus::USER_SESSION_DELETED);
    }
    if state.share(r.share).is_none() {
        return refuse(NtStatus::NETWORK_NAME_DELETED);
    }
    if r.path.len() > PATH_BYTES_MAX {
        return refuse(NtStatus::OBJECT_NAME_INVALID);
    }
    if let Some(outcome) = replay::answer(state, fx, r)? {
        return Err(outcome);
    }
    if state.open_count() >= OPENS_MAX {
        return refuse(NtStatus::TOO_MANY_OPENED_FILES);
    }
    Ok(())
}

/// Weighs the request against the file's other opens.
fn weigh(state: &mut State, fx: &mut Effects, r: &OpenRequest) -> CommandResult<()> {
    if let Some(file) = r.file {
        super::storage::journal::check_merged(state, file)?;
    }
    if let Some(app) = r.app_instance {
        move_app_instance(state, fx, r, app)?;
    }
    if r.lease_id()
        .is_some_and(|l| grant::is_used_elsewhere(state, l, r.file, &r.path))
    {
        return refuse(NtStatus::INVALID_PARAMETER);
    }
    if let Some(name) = r.claim.filter(|_| r.file.is_none() || state.holds_names()) {
        claim::check_free(state, None, name)?;
    }
    rename::check_steady(state, None, r.share, &r.path)?;
    let Some(file) = r.file else {
        return Ok(());
    };
    rename::check_none_in_other_share(state, r.share, file)?;
    match arbitrate(state, fx, r, file, None) {
        Verdict::Clear => Ok(()),
        Verdict::Wait(file) => Err(Outcome::MustWait { file }),
        Verdict::Refuse(status) => refuse(status),
    }
}

// MS-SMB2 3.3.5.9.13, 3.3.5.9.16
// The same application instance from another client machine: a virtual machine has moved. Its old
// open is closed without asking, unless the old one is not older by the versions they carry.
fn move_app_instance(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    app: AppInstance,
) -> CommandResult<()> {
    let path = fold_path(&r.path);
    let same = |o: &&Open| {
        o.share == r.share && o.client_guid != r.client_guid && fold_path(&o.path) == path
    };
    let old: Vec<OpenId> = state
        .opens_of_app_instance(app.id)
        .filter(same)
        .map(|o| o.id)
        .collect();
    for id in &old {
        let version = state
            .open(*id)
            .and_then(|o| o.app_instance.as_ref())
            .and_then(|a| a.version);
        if let Some(old_version) = version
            && app.version.is_none_or(|new| old_version >= new)
        {
            return refuse(NtStatus::FILE_FORCED_CLOSED);
        }
    }
    // The proposer names an instance only of a client that may read the file; programs of level 1
    // left that to the rights of the open.
    if state.level() >= level::APP_INSTANCES || r.granted_access.intersects(AccessMask::READ_DATA) {
        old.into_iter().for_each(|id| close::take(state, fx, id));
    }
    Ok(())
}

fn next_open(state: &mut State) -> OpenId {
    let cluster = state
        .cluster
        .as_mut()
        .expect("apply has checked that the cluster exists");
    let id = OpenId(cluster.next_open);
    cluster.next_open += 1;
    state.touch(RecordKey::Cluster);
    id
}
