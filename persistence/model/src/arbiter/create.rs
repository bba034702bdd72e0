//! May a CREATE have this file now? Everything the newcomer can meet: disconnected persistent
//! opens, marks for deletion, share modes, caches.

use smb_types::{AccessMask, LeaseState, NtStatus, OplockLevel, ShareAccess};

use crate::arbiter::breaks::{Broken, break_lease, break_oplock, lease_ids, open_ids};
use crate::arbiter::{close, share_mode};
use crate::command::{OpenRequest, RequestedOplock, stream_rename};
use crate::effects::Effects;
use crate::id::{FileKey, LeaseId, OpenId};
use crate::level;
use crate::record::open::{LEASE_STAT_ACCESS, OPLOCK_STAT_ACCESS};
use crate::record::{Durability, Open, OpenState};
use crate::state::State;

/// The answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// It may.
    Clear,
    /// Breaks are under way, or another CREATE is half done; ask again when this file or stream has
    /// changed.
    Wait(FileKey),
    /// It may not.
    Refuse(NtStatus),
}

impl OpenRequest {
    /// The lease asked for.
    pub(crate) fn lease_id(&self) -> Option<LeaseId> {
        match self.oplock {
            RequestedOplock::Lease(l) => Some(LeaseId {
                client_guid: self.client_guid,
                key: l.key,
            }),
            RequestedOplock::None | RequestedOplock::Level(_) => None,
        }
    }

    /// What the share modes of others must allow: throwing data away is writing.
    pub(crate) fn counted_access(&self) -> AccessMask {
        if self.overwrites {
            self.granted_access | AccessMask::WRITE_DATA
        } else {
            self.granted_access
        }
    }

    pub(crate) fn disturbs_leases(&self) -> bool {
        self.overwrites || !self.granted_access.without(LEASE_STAT_ACCESS).is_empty()
    }

    pub(crate) fn disturbs_oplocks(&self) -> bool {
        self.overwrites || !self.granted_access.without(OPLOCK_STAT_ACCESS).is_empty()
    }
}

/// Weighs a CREATE against everybody who has the file. `own`: the newcomer's reservation, if it has
/// one. May start breaks and may close durable opens whose clients are away and cannot be asked;
/// changes nothing else.
pub(crate) fn arbitrate(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
) -> Verdict {
    if let Some(verdict) = meet_disconnected(state, r, key, own) {
        return verdict;
    }
    match stream_rename::under_way(state, key, own) {
        Some(open) if open.is_detached() => return Verdict::Refuse(NtStatus::FILE_NOT_AVAILABLE),
        Some(open) => return Verdict::Wait(open.file.unwrap_or(key)),
        None if is_going(state, r, key, own) => return Verdict::Refuse(NtStatus::DELETE_PENDING),
        None => {}
    }
    // MS-SMB2 3.3.5.9, MS-FSA 2.1.5.1.2
    // BATCH gives way before share modes are looked at: its client may close the file.
    if let (_, Some(limit)) = cache_limits(r) {
        let batch = |o: &Open| o.oplock.level == OplockLevel::Batch;
        if break_oplocks(state, fx, limit, key, own, batch) {
            return Verdict::Wait(key);
        }
    }
    match settle_share_modes(state, fx, r, key, own) {
        Verdict::Clear => {}
        other => return other,
    }
    if break_caches(state, fx, r, key, own) {
        return Verdict::Wait(key);
    }
    // Closing a durable open on the way may have been what the file's deletion waited for.
    if is_going(state, r, key, own) {
        Verdict::Refuse(NtStatus::DELETE_PENDING)
    } else {
        Verdict::Clear
    }
}

/// Whether a deletion refuses the CREATE. A new stream was made before its file was marked: the
/// mark may be taken back, and a refused CREATE must leave no stream.
fn is_going(state: &State, r: &OpenRequest, key: FileKey, own: Option<OpenId>) -> bool {
    if own.is_some() && key != key.unnamed() && state.holds_names() {
        state.is_delete_pending_alone(key, r.share, &r.path)
            || state.is_being_removed(key.unnamed(), r.share, &r.path)
    } else {
        state.is_delete_pending(&key, r.share, &r.path)
    }
}

/// What the leases and oplocks of others may keep beside a new open; None: it disturbs none. The
/// class of a CREATE follows from it, too.
// MS-FSA 2.1.4.12
// A plain open ends write caching, an overwriting one all caching.
pub(crate) fn cache_limits(r: &OpenRequest) -> (Option<LeaseState>, Option<OplockLevel>) {
    let (lease, oplock) = if r.overwrites {
        (LeaseState::NONE, OplockLevel::None)
    } else {
        (LeaseState::RH, OplockLevel::LevelII)
    };
    (
        r.disturbs_leases().then_some(lease),
        r.disturbs_oplocks().then_some(oplock),
    )
}

/// Whether a new open would have to ask another one's client, or is excluded by another open.
pub(crate) fn meets_anybody(state: &State, r: &OpenRequest, key: FileKey) -> bool {
    let (lease_limit, oplock_limit) = cache_limits(r);
    let leases = || state.file(&key).into_iter().flat_map(|f| f.leases.values());
    let is_cached = leases()
        .filter(|l| Some(l.id) != r.lease_id())
        .any(|l| l.breaking || lease_limit.is_some_and(|limit| !limit.contains(l.state)));
    is_cached
        || excluding(state, r, key, None).next().is_some()
        || others(state, key, None)
            .any(|o| o.oplock.breaking || oplock_limit.is_some_and(|limit| o.oplock.level > limit))
}

/// The opens of others whose share modes exclude a new one.
pub(crate) fn excluding<'a>(
    state: &'a State,
    r: &OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
) -> impl Iterator<Item = &'a Open> {
    let wanted = (r.counted_access(), r.share_access);
    let of_stream =
        others(state, key, own).filter(move |o| share_mode::conflict(wanted, mode_of(o)));
    let is_unnamed = key == key.unnamed();
    let named = state
        .named_streams(&key.unnamed())
        .filter(move |_| is_unnamed);
    let unnamed = state.file(&key.unnamed()).filter(|_| !is_unnamed);
    let of_file = (named.chain(unnamed).filter(|_| state.holds_names()))
        .flat_map(|stream| &stream.opens)
        .filter_map(|id| state.open(*id))
        .filter(move |o| {
            let (file, stream) = if is_unnamed {
                (wanted, mode_of(o))
            } else {
                (mode_of(o), wanted)
            };
            share_mode::stream_conflict(file.0, stream)
        });
    of_stream.chain(of_file)
}

fn mode_of(open: &Open) -> (AccessMask, ShareAccess) {
    (open.granted_access, open.share_access)
}

fn others(state: &State, key: FileKey, own: Option<OpenId>) -> impl Iterator<Item = &Open> {
    state
        .file(&key)
        .into_iter()
        .flat_map(|f| &f.opens)
        .filter(move |id| Some(**id) != own)
        .filter_map(|id| state.open(*id))
        .chain(state.opens_beside(key))
}

/// A persistent open whose client is away must be found as it was left.
// MS-SMB2 3.3.5.9
// Without H its client may come back at any time and rely on everything: newcomers try later. With
// H it may be disturbed as a connected one would be; the breaks are announced when the client is
// back. Held locks need the RWH holder's answer; a SCALEOUT share never lets newcomers in.
fn meet_disconnected(
    state: &State,
    r: &OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
) -> Option<Verdict> {
    const LATER: Option<Verdict> = Some(Verdict::Refuse(NtStatus::FILE_NOT_AVAILABLE));
    let scaleout = state.share(r.share).is_some_and(|s| s.settings.scaleout);
    for o in others(state, key, own).filter(|o| o.is_detached()) {
        if o.state == OpenState::Reserved {
            return LATER;
        }
        if !o.is_persistent() {
            continue;
        }
        let held = o
            .lease
            .and_then(|l| state.lease(&key, l))
            .map_or(LeaseState::NONE, |l| l.state);
        if scaleout {
            return LATER;
        }
        if o.lease.is_some() && o.lease == r.lease_id() {
            // The same client before it has reclaimed all its handles: nothing to break, but no
            // violation that would be final either.
            if share_mode::conflict(
                (r.counted_access(), r.share_access),
                (o.granted_access, o.share_access),
            ) {
                return LATER;
            }
            continue;
        }
        // windows: the locks of another handle of the lease count, too.
        let is_locked = || {
            let lease = o.lease.and_then(|id| state.lease(&key, id));
            let lease = lease.filter(|_| state.level() >= level::LOCKS_OF_LEASE);
            let ids = lease.into_iter().flat_map(|lease| &lease.opens);
            ids.chain([&o.id])
                .any(|id| state.open(*id).is_some_and(|it| !it.locks.is_empty()))
        };
        if !held.contains(LeaseState::HANDLE) || (!held.contains(LeaseState::WRITE) && is_locked())
        {
            return LATER;
        }
    }
    None
}

/// Share modes; H leases that stand in the way are asked to close what they only keep in case.
// MS-SMB2 3.3.5.9, MS-FSA 2.1.4.12
// H is broken on a conflict only. When the conflict is still there without H, it is
// SHARING_VIOLATION: so repeated tries come to an end.
fn settle_share_modes(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
) -> Verdict {
    // Each round ends the function or closes at least one open.
    for _ in 0..=excluding(state, r, key, own).count() {
        let (mut to_ask, mut to_close, mut half_done) = (Vec::new(), Vec::new(), None);
        for o in excluding(state, r, key, own) {
            let stream = o.file.unwrap_or(key);
            let held = o.lease.and_then(|l| state.lease(&stream, l));
            match held {
                _ if o.state == OpenState::Reserved => half_done = Some(stream),
                Some(l) if l.state.contains(LeaseState::HANDLE) && Some(l.id) != r.lease_id() => {
                    to_ask.push((stream, l.id))
                }
                // A durable open without its client and without H can never be reclaimed; it is not
                // worth a refusal.
                _ if o.is_detached() && matches!(o.durability, Durability::V1 | Durability::V2) => {
                    to_close.push(o.id)
                }
                _ => return Verdict::Refuse(NtStatus::SHARING_VIOLATION),
            }
        }
        if let Some(stream) = half_done {
            return Verdict::Wait(stream);
        }
        if to_ask.is_empty() && to_close.is_empty() {
            return Verdict::Clear;
        }
        let mut wait = None;
        to_close
            .into_iter()
            .for_each(|id| close::take(state, fx, id));
        for (stream, lease) in to_ask {
            if break_lease(state, fx, stream, lease, LeaseState::RW) == Broken::Pending {
                wait = Some(stream);
            }
        }
        if let Some(stream) = wait {
            return Verdict::Wait(stream);
        }
    }
    Verdict::Refuse(NtStatus::SHARING_VIOLATION)
}

/// Caches that the new open makes untrue; tells whether to wait.
// Only write caches are waited for: they may hold data that is not here yet.
// windows: a break that goes on after the acknowledgement is waited for to its end, whatever it
// takes; but not one whose holder is away.
pub(crate) fn break_caches(
    state: &mut State,
    fx: &mut Effects,
    r: &OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
) -> bool {
    let mut wait = false;
    let (leases, oplocks) = cache_limits(r);
    if let Some(limit) = leases {
        for id in lease_ids(state, key) {
            if Some(id) == r.lease_id() {
                continue;
            }
            wait |= state.lease(&key, id).is_some_and(|l| {
                l.breaking && l.break_wanted != l.break_to && !l.notification_pending
            });
            if break_lease(state, fx, key, id, limit) == Broken::Pending {
                wait |= state
                    .lease(&key, id)
                    .is_some_and(|l| l.state.contains(LeaseState::WRITE));
            }
        }
    }
    if let Some(limit) = oplocks {
        wait |= break_oplocks(state, fx, limit, key, own, |_| true);
    }
    wait
}

fn break_oplocks(
    state: &mut State,
    fx: &mut Effects,
    limit: OplockLevel,
    key: FileKey,
    own: Option<OpenId>,
    which: fn(&Open) -> bool,
) -> bool {
    let mut wait = false;
    for id in open_ids(state, key) {
        if Some(id) != own && state.open(id).is_some_and(which) {
            wait |= break_oplock(state, fx, id, limit) == Broken::Pending;
        }
    }
    wait
}
