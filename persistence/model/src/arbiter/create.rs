//! May a CREATE have this file now? Everything the newcomer can meet: disconnected persistent
//! opens, marks for deletion, share modes, caches.

use smb_types::{AccessMask, LeaseState, NtStatus, OplockLevel};

use crate::arbiter::breaks::{Broken, break_lease, break_oplock, leases_to_break, open_ids};
use crate::arbiter::{close, disconnected, share_mode};
use crate::command::{OpenRequest, RequestedOplock, stream_rename};
use crate::effects::Effects;
use crate::id::{FileKey, LeaseId, OpenId};
use crate::record::open::{LEASE_STAT_ACCESS, OPLOCK_STAT_ACCESS};
use crate::record::{Durability, Open, OpenState};
use crate::state::{LeaseProfile, OpenProfile, State};
use crate::upgrade::level;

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
    if disconnected::keeps_out(state, r, key, own) {
        return Verdict::Refuse(NtStatus::FILE_NOT_AVAILABLE);
    }
    match stream_rename::under_way(state, key, own) {
        Some(open) if open.is_detached() => return Verdict::Refuse(NtStatus::FILE_NOT_AVAILABLE),
        Some(open) => return Verdict::Wait(open.file.unwrap_or(key)),
        None if is_going(state, r, key, own) => return Verdict::Refuse(NtStatus::DELETE_PENDING),
        None => {}
    }
    if excluding(state, r, key, own, |_| true).next().is_none() {
        disconnected::end_write_caches_of_readers(state, fx, r, key);
    }
    // MS-SMB2 3.3.5.9, MS-FSA 2.1.5.1.2
    // BATCH gives way before share modes are looked at: its client may close the file.
    if let (_, Some(limit)) = cache_limits(r) {
        let batch = |level| level == OplockLevel::Batch;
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
    let is_cached = |l: &LeaseProfile| l.breaking || lease_limit.is_some_and(|it| l.exceeds(it));
    let has_oplock = |o: &OpenProfile| o.oplock > OplockLevel::None;
    (state.leases_where(key, is_cached)).any(|l| Some(l.id) != r.lease_id())
        || excluding(state, r, key, None, |_| true).next().is_some()
        || others(state, key, None, has_oplock)
            .any(|o| o.oplock.breaking || oplock_limit.is_some_and(|limit| o.oplock.level > limit))
}

impl State {
    /// The opens whose share modes exclude the open of an existing file.
    pub fn opens_excluding<'a>(&'a self, r: &'a OpenRequest) -> impl Iterator<Item = &'a Open> {
        (r.file.into_iter()).flat_map(move |key| excluding(self, r, key, None, |_| true))
    }
}

/// Such opens of others whose share modes exclude a new one.
pub(crate) fn excluding<'a>(
    state: &'a State,
    r: &'a OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
    is_such: impl Fn(&OpenProfile) -> bool + Copy,
) -> impl Iterator<Item = &'a Open> {
    streams_met(state, key).flat_map(move |stream| {
        let is_wanted = move |o: &OpenProfile| excludes(state, (r, key), (o, stream)) && is_such(o);
        others(state, stream, own, is_wanted)
    })
}

/// A stream, and the other streams of its file whose opens may exclude one of it.
fn streams_met(state: &State, key: FileKey) -> impl Iterator<Item = FileKey> {
    let is_unnamed = key == key.unnamed();
    let named = is_unnamed.then(|| state.named_streams(&key).map(|it| it.key));
    let others = (named.into_iter().flatten()).chain((!is_unnamed).then_some(key.unnamed()));
    std::iter::once(key).chain(others.filter(|_| state.holds_names()))
}

/// Overwriting a file deletes its named streams, so none of them may be open meanwhile.
fn excludes(
    state: &State,
    (r, key): (&OpenRequest, FileKey),
    (other, stream): (&OpenProfile, FileKey),
) -> bool {
    let wanted = (r.counted_access(), r.share_access);
    let guards_streams = state.level() >= level::OVERWRITTEN_STREAMS;
    if stream == key {
        share_mode::conflict(wanted, other.mode())
    } else if key == key.unnamed() {
        share_mode::stream_conflict(wanted.0, other.mode()) || (guards_streams && r.overwrites)
    } else {
        share_mode::stream_conflict(other.access, wanted) || (guards_streams && other.overwrites)
    }
}

/// Such opens of a file, also the local ones.
pub(super) fn others(
    state: &State,
    key: FileKey,
    own: Option<OpenId>,
    is_wanted: impl Fn(&OpenProfile) -> bool + Copy,
) -> impl Iterator<Item = &Open> {
    let is_such = move |open: &&Open| is_wanted(&OpenProfile::of(state.file(&key), open));
    (state.opens_where(key, is_wanted))
        .filter(move |open| Some(open.id) != own)
        .chain(state.opens_beside(key).filter(is_such))
}

/// The excluding opens, as far as they can change the verdict: one that refuses stands for all,
/// and so does one of each stream whose client has been asked already.
fn to_settle<'a>(
    state: &'a State,
    r: &'a OpenRequest,
    key: FileKey,
    own: Option<OpenId>,
) -> Vec<&'a Open> {
    let refuses = |o: &OpenProfile| {
        let is_durable = matches!(o.durability, Durability::V1 | Durability::V2);
        o.state == OpenState::Open
            && !o.caches(LeaseState::HANDLE)
            && !(o.owner.is_none() && is_durable)
    };
    if let Some(open) = excluding(state, r, key, own, refuses).next() {
        return vec![open];
    }
    let mut all = Vec::new();
    for stream in streams_met(state, key) {
        // Opens of the newcomer's own lease are not asked, whatever that lease was told.
        let has_own_lease = r
            .lease_id()
            .is_some_and(|id| state.lease(&stream, id).is_some());
        let is_asked = |o: &OpenProfile| {
            let is_told = o.lease.is_some_and(|l| !l.exceeds(LeaseState::RW));
            is_told && o.caches(LeaseState::HANDLE) && !has_own_lease
        };
        let is_in_way = |o: &OpenProfile| excludes(state, (r, key), (o, stream));
        all.extend(others(state, stream, own, |o| is_in_way(o) && !is_asked(o)));
        all.extend(others(state, stream, own, |o| is_in_way(o) && is_asked(o)).next());
    }
    all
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
    for _ in 0..=state.open_count() {
        let (mut to_ask, mut to_close, mut half_done) = (Vec::new(), Vec::new(), None);
        for o in to_settle(state, r, key, own) {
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
        let is_awaited = |l: &LeaseProfile| {
            (l.break_wanted != l.break_to && !l.notification_pending)
                || l.state.contains(LeaseState::WRITE)
        };
        for id in leases_to_break(state, key, (limit, r.lease_id()), is_awaited) {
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
    which: fn(OplockLevel) -> bool,
) -> bool {
    let mut wait = false;
    for id in open_ids(state, key, |o| o.oplock > limit && which(o.oplock)) {
        if Some(id) != own {
            wait |= break_oplock(state, fx, id, limit) == Broken::Pending;
        }
    }
    wait
}
