//! The rule that a stale cache is not written over newer data (docs/design/opens.md, Changes that
//! a client has missed).

use smb_types::{CreateOptions, FileTime, LeaseState, OplockLevel};

use crate::command::ChangeOf;
use crate::effects::Effects;
use crate::id::{FileKey, Incarnation, LeaseId, OpenId};
use crate::record::freshness::{Cache, Freshness, LastChange};
use crate::record::{OnBreakTimeout, Open};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// What has to happen before an open changes its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BeforeChange {
    /// Nothing.
    Nothing,
    /// Another cache is stale, but a write of it may be in progress. Each open proposes
    /// [`crate::FreshnessCommand::Change`] once, which waits for that write.
    ProposeOnce,
    /// Propose [`crate::FreshnessCommand::Change`].
    Propose,
    /// The open's own cache is stale, so the change must fail.
    Refuse,
}

/// An open, and its lease. All opens of a lease share one cache.
type Writer = (Option<OpenId>, Option<LeaseId>);

fn shares_cache(open: &Open, (id, lease): Writer) -> bool {
    Some(open.id) == id || (lease.is_some() && open.lease == lease)
}

/// Tells whether a writer's cache is older than its file. It then stays stale after the
/// acknowledgement, because its client may repeat a refused write.
pub(crate) fn make_stale(state: &mut State, file: FileKey, writer: Writer) -> bool {
    let is_old = |(open, it): &(&Open, &Freshness)| {
        let is_own = open.file == Some(file) && shares_cache(open, writer);
        is_own && matches!(it.cache, Cache::Breaking | Cache::Stale)
    };
    let old = state.freshness_near(file).filter(is_old);
    let old = Vec::from_iter(old.map(|(open, _)| open.id));
    for id in &old {
        state.edit_freshness(*id, |it| it.cache = Cache::Stale);
    }
    !old.is_empty()
}

/// A client is about to change a file: the unprotected caches of the others become stale.
pub(crate) fn change(
    state: &mut State,
    fx: &mut Effects,
    (file, of): (FileKey, ChangeOf),
    writer: Writer,
) {
    let outdates = |open: &Open| {
        of == ChangeOf::Data && open.file == Some(file) && !shares_cache(open, writer)
    };
    let met = state.freshness_near(file);
    for (id, is_outdated) in Vec::from_iter(met.map(|(open, _)| (open.id, outdates(open)))) {
        state.edit_freshness(id, |it| {
            it.last_change = LastChange::Unknown;
            if is_outdated && it.cache == Cache::Unprotected {
                it.cache = Cache::Stale;
            }
        });
        fx.changed(file.unnamed());
    }
}

/// An open is about to lose its lease or oplock without an acknowledgement.
// deviation: MS-SMB2 3.3.6.5 lets its client write whatever it has cached at any later time.
pub(crate) fn unacknowledged(state: &mut State, id: OpenId) {
    let Some(open) = state.open(id).filter(|open| may_cache_writes(state, open)) else {
        return;
    };
    if state.level() < level::FRESHNESS {
        return;
    }
    let choice = state
        .share(open.share)
        .map(|it| it.settings.on_break_timeout);
    state.edit_freshness(id, |it| {
        it.cache = match it.cache {
            _ if choice == Some(OnBreakTimeout::Downgrade) => Cache::Protected,
            Cache::Protected | Cache::Unprotected => Cache::Unprotected,
            Cache::Breaking | Cache::Stale => Cache::Stale,
        };
    });
}

/// A client has acknowledged a break. Without write caching, it has nothing left to write back.
pub(crate) fn acknowledged(state: &mut State, file: FileKey, client: Writer) {
    let is_over = |(open, it): &(&Open, &Freshness)| {
        it.cache == Cache::Breaking && shares_cache(open, client) && !may_cache_writes(state, open)
    };
    let over = state.freshness_near(file).filter(is_over);
    for id in Vec::from_iter(over.map(|(open, _)| open.id)) {
        state.edit_freshness(id, |it| it.cache = Cache::Protected);
    }
}

fn may_cache_writes(state: &State, open: &Open) -> bool {
    let lease = open.file.zip(open.lease);
    let lease = lease.and_then(|(file, lease)| state.lease(&file, lease));
    open.oplock.level > OplockLevel::LevelII
        || lease.is_some_and(|it| it.state.contains(LeaseState::WRITE))
}

impl State {
    /// The question that a node asks before each change through an open.
    #[must_use]
    pub fn before_change(&self, id: OpenId, of: ChangeOf) -> BeforeChange {
        let own = (!self.freshness.is_empty()).then(|| self.open(id));
        let Some((file, lease)) = own.flatten().and_then(|it| Some((it.file?, it.lease))) else {
            return BeforeChange::Nothing;
        };
        let (mut is_due, mut has_stale) = (false, false);
        for (open, it) in self.freshness_near(file) {
            is_due |= it.last_change != LastChange::Unknown;
            if of == ChangeOf::Times || open.file != Some(file) {
                continue;
            }
            match (it.cache, shares_cache(open, (Some(id), lease))) {
                (Cache::Stale, true) => return BeforeChange::Refuse,
                (Cache::Breaking, true) | (Cache::Unprotected, false) => is_due = true,
                (Cache::Stale, false) => has_stale = true,
                _ => {}
            }
        }
        match (is_due, has_stale) {
            (true, _) => BeforeChange::Propose,
            (false, true) => BeforeChange::ProposeOnce,
            (false, false) => BeforeChange::Nothing,
        }
    }

    /// Tells whether [`crate::FreshnessCommand::ChangedLocally`] would change anything.
    #[must_use]
    pub fn minds_local_change(&self, file: FileKey, by: Incarnation) -> bool {
        let is_recorded = |(open, it): (&Open, &Freshness)| {
            let has_time = it.last_change != LastChange::Unknown && open.is_owned_by(by);
            open.file == Some(file) && (has_time || it.cache == Cache::Unprotected)
        };
        let is_new_writer = |open: &Open| {
            let cache = self.freshness.get(&open.id).map(|it| it.cache);
            cache.unwrap_or_default() == Cache::Protected && self.caches_writes(open.id)
        };
        (self
            .leases_where(file, |it| it.exceeds(LeaseState::NONE))
            .next())
        .is_some()
            || self.profiles(file).any(|it| it.oplock > OplockLevel::None)
            || (self.opens_where(file, |it| it.caches(LeaseState::WRITE))).any(is_new_writer)
            || self.freshness_near(file).any(is_recorded)
    }

    /// Tells whether the client of an open may hold writes that it has not sent. An unbuffered
    /// handle, such as that of a virtual disk, holds none whatever its lease.
    #[must_use]
    pub fn caches_writes(&self, open: OpenId) -> bool {
        self.open(open).is_some_and(|open| {
            let options = open.create_options;
            !options.contains(CreateOptions::NO_INTERMEDIATE_BUFFERING)
                && may_cache_writes(self, open)
        })
    }

    /// The time after which no SMB client has changed the file of an open, if that is recorded.
    #[must_use]
    pub fn last_change(&self, open: OpenId) -> Option<FileTime> {
        match self.freshness.get(&open)?.last_change {
            LastChange::Confirmed(time) => Some(time),
            LastChange::Unknown | LastChange::Proposed(_) => None,
        }
    }

    /// The records of the opens of a stream and of its file, whose times it changes.
    pub(crate) fn freshness_near(
        &self,
        file: FileKey,
    ) -> impl Iterator<Item = (&Open, &Freshness)> {
        let keys = [Some(file), Some(file.unnamed()).filter(|it| *it != file)];
        let opens = move || keys.into_iter().flatten().filter_map(|it| self.file(&it));
        // Search the shorter list.
        let count: usize = opens().map(|it| it.opens.len()).sum();
        let is_few = self.freshness.len() <= count;
        let all = is_few
            .then(|| self.freshness.values())
            .into_iter()
            .flatten();
        let listed = (!is_few).then(opens).into_iter().flatten();
        let listed = listed.flat_map(|it| &it.opens);
        all.chain(listed.filter_map(|id| self.freshness.get(id)))
            .filter_map(|it| Some((self.open(it.open)?, it)))
            .filter(move |(open, _)| open.file.is_some() && keys.contains(&open.file))
    }

    pub(crate) fn edit_freshness(&mut self, open: OpenId, change: impl FnOnce(&mut Freshness)) {
        let none = Freshness {
            open,
            cache: Cache::Protected,
            last_change: LastChange::Unknown,
        };
        let old = self.freshness.get(&open).copied().unwrap_or(none);
        let mut new = old;
        change(&mut new);
        if new == none {
            self.forget_freshness(open);
        } else if new != old {
            self.freshness.insert(open, new);
            self.touch(RecordKey::Freshness(open));
        }
    }

    pub(crate) fn forget_freshness(&mut self, open: OpenId) {
        if self.freshness.remove(&open).is_some() {
            self.touch(RecordKey::Freshness(open));
        }
    }
}
