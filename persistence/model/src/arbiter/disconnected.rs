//! What a disconnected persistent open means to a new open of its file.

use smb_types::{AccessMask, LeaseState, OplockLevel};

use crate::arbiter::breaks::{complete_break, open_ids};
use crate::arbiter::create::others;
use crate::arbiter::share_mode;
use crate::command::OpenRequest;
use crate::effects::Effects;
use crate::id::{FileKey, LeaseId, OpenId};
use crate::record::{Lease, Open, OpenState, Oplock};
use crate::state::{OpenProfile, State};
use crate::upgrade::level;

const CHANGES: AccessMask = AccessMask::WRITE_DATA
    .union(AccessMask::APPEND_DATA)
    .union(AccessMask::DELETE);

/// Tells whether a new open has to come again later: a persistent open whose client is away must be
/// found as it was left.
// MS-SMB2 3.3.5.9
// Without H its client may come back at any time and rely on everything: newcomers try later. With
// H it may be disturbed as a connected one would be; the breaks are announced when the client is
// back. Held locks need the RWH holder's answer; a SCALEOUT share never lets newcomers in.
pub(super) fn keeps_out(state: &State, r: &OpenRequest, key: FileKey, own: Option<OpenId>) -> bool {
    let scaleout = state.share(r.share).is_some_and(|s| s.settings.scaleout);
    let wanted = (r.counted_access(), r.share_access);
    let has_locks = state.profiles(key).any(|o| o.has_locks);
    let has_lease = r
        .lease_id()
        .is_some_and(|id| state.lease(&key, id).is_some());
    let may_keep_out = |o: &OpenProfile| {
        let conflicts = share_mode::conflict(wanted, o.mode());
        let lets_in = is_reader(state, r) && is_absent_reader(o) && !conflicts;
        let is_strict = scaleout || has_locks || !o.caches(LeaseState::HANDLE);
        o.owner.is_none()
            && (o.state == OpenState::Reserved
                || (o.is_persistent() && !lets_in && (is_strict || (has_lease && conflicts))))
    };
    others(state, key, own, may_keep_out).any(|o| {
        let lease = o.lease.and_then(|id| state.lease(&key, id));
        let held = lease.map_or(LeaseState::NONE, |it| it.state);
        if scaleout || o.state == OpenState::Reserved {
            true
        } else if o.lease.is_some() && o.lease == r.lease_id() {
            // The same client before it has reclaimed all its handles: nothing to break, but no
            // violation that would be final either.
            share_mode::conflict(wanted, (o.granted_access, o.share_access))
        } else {
            !held.contains(LeaseState::HANDLE)
                || (!held.contains(LeaseState::WRITE) && is_locked(state, o, lease))
        }
    })
}

// windows: the locks of another handle of the lease count, too.
fn is_locked(state: &State, open: &Open, lease: Option<&Lease>) -> bool {
    let lease = lease.filter(|_| state.level() >= level::LOCKS_OF_LEASE);
    let ids = lease.into_iter().flat_map(|lease| &lease.opens);
    ids.chain([&open.id])
        .any(|id| state.open(*id).is_some_and(|it| !it.locks.is_empty()))
}

// deviation: such an open lets compatible readers in. It has no change to replay, and a dead host
// would otherwise keep parent disks, ISO images and the share's root from all other hosts.
fn is_absent_reader(open: &OpenProfile) -> bool {
    open.owner.is_none()
        && open.state == OpenState::Open
        && !open.access.intersects(CHANGES)
        && !(open.has_locks || open.is_renaming || open.delete_on_close)
}

fn is_reader(state: &State, r: &OpenRequest) -> bool {
    state.level() >= level::ABSENT_READERS && !r.counted_access().intersects(CHANGES)
}

/// Takes write caching from disconnected readers at once, so that a new reader does not wait for
/// their client. They have no data to write back, and their reclaim tells them the new state.
pub(super) fn end_write_caches_of_readers(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    key: FileKey,
) {
    if !is_reader(state, r) || !r.disturbs_oplocks() {
        return;
    }
    let is_kept = |o: &OpenProfile| o.is_persistent() && is_absent_reader(o);
    for id in open_ids(state, key, |o| {
        is_kept(o) && o.oplock > OplockLevel::LevelII
    }) {
        state.edit_open(id, |open| {
            let wanted = open.oplock.breaking.then_some(open.oplock.break_wanted);
            open.oplock = Oplock {
                level: wanted.unwrap_or(OplockLevel::LevelII),
                ..Oplock::default()
            };
        });
        fx.changed(key);
    }
    if let Some(id) = idle_write_lease(state, r, key) {
        state.edit_lease(key, id, |lease| {
            let mut kept = lease.state & LeaseState::RH;
            if lease.breaking {
                kept &= lease.break_wanted;
            } else {
                lease.epoch = lease.epoch.wrapping_add(1);
            }
            complete_break(lease, kept);
        });
        fx.changed(key);
    }
}

/// The lease of disconnected readers that loses write caching to a new reader, also if it has been
/// asked already. At most one lease of a file caches writes.
pub(crate) fn idle_write_lease(state: &State, r: &OpenRequest, key: FileKey) -> Option<LeaseId> {
    let holders = || state.profiles(key).filter(|o| o.caches(LeaseState::WRITE));
    let is_idle = holders().all(|o| is_absent_reader(&o)) && holders().any(|o| o.is_persistent());
    let is_taken = is_idle && is_reader(state, r) && r.disturbs_leases();
    (state.leases_where(key, |l| l.state.contains(LeaseState::WRITE)))
        .map(|lease| lease.id)
        .find(|id| is_taken && Some(*id) != r.lease_id())
}
