//! What is true of every state, after every command. Each check names the promise it guards. Tests
//! of the model run all of them after every apply; a node that is built with debug assertions
//! checks what each command has changed.

use smb_types::{LeaseState, OplockLevel};

use crate::arbiter::share_mode;
use crate::record::{FileState, Link, Open, OpenState};
#[cfg(debug_assertions)]
use crate::state::RecordKey;
use crate::state::State;

/// Files with more opens are left to the tests of the model: each open is compared with each.
#[cfg(debug_assertions)]
const OPENS_CHECKED_MAX: usize = 16;

/// A state that no commands can have made. The text names the record and the promise.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct BrokenInvariant(String);

impl State {
    /// Checks the whole state; says what is broken. Costs time in proportion to it: for tests,
    /// checkers and operators.
    pub fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        self.check_all().map_err(BrokenInvariant)
    }

    fn check_all(&self) -> Result<(), String> {
        for open in self.opens() {
            check_open(self, open).map_err(|e| format!("{:?}: {e}", open.id))?;
        }
        for file in self.files() {
            check_file(self, file)?;
        }
        self.check_lock_pages()?;
        self.check_cached_writes()?;
        self.check_kernel_handles()?;
        ensure(
            self.handle_states.keys().all(|id| self.open(*id).is_some()),
            "a handle state of no open",
        )?;
        let has_open = |id| self.open(id).is_some();
        ensure(
            (self.freshness.keys().chain(self.fence_locks.keys()))
                .copied()
                .all(has_open),
            "the freshness or fence lock of no open",
        )?;
        check_addresses(self)?;
        self.check_shadow_sets()?;
        check_indexes(self)
    }

    /// Checks the records that were changed since the last call, and the files of changed opens.
    #[cfg(debug_assertions)]
    pub(crate) fn check_changed(&mut self) -> Result<(), String> {
        // The records visited here do not count as the command's work.
        #[cfg(test)]
        let visits = self.visits.get();
        let mut files = std::collections::BTreeSet::new();
        for key in self.take_changed_now() {
            match key {
                RecordKey::Open(id) => {
                    let Some(open) = self.open(id) else { continue };
                    check_open(self, open).map_err(|e| format!("{id:?}: {e}"))?;
                    files.extend(open.file);
                }
                RecordKey::File(key) => _ = files.insert(key),
                _ => {}
            }
        }
        files
            .iter()
            .filter_map(|key| self.file(key))
            .filter(|file| file.opens.len() <= OPENS_CHECKED_MAX)
            .try_for_each(|file| check_file(self, file))?;
        #[cfg(test)]
        self.visits.set(visits);
        Ok(())
    }
}

fn check_file(state: &State, f: &FileState) -> Result<(), String> {
    check_listing(state, f)
        .and_then(|()| check_share_modes(state, f))
        .and_then(|()| check_caches(state, f))
        .and_then(|()| check_locks(state, f))
        .map_err(|e| format!("{:?}: {e}", f.key))
}

fn ensure(holds: bool, what: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what.to_owned()) }
}

fn check_open(state: &State, o: &Open) -> Result<(), String> {
    let cluster = state.cluster().ok_or("an open without a cluster")?;
    ensure(
        o.id.is_given_locally() || o.id.0 < cluster.next_open,
        "its id could be given again",
    )?;
    ensure(
        o.file.is_some() || o.state == OpenState::Reserved,
        "an open without a file",
    )?;
    ensure(
        state.is_beside(o)
            || o.file
                .is_none_or(|k| state.file(&k).is_some_and(|f| f.opens.contains(&o.id))),
        "its file does not list it",
    )?;
    ensure(
        o.owner.is_none() == o.away.is_some(),
        "attached and disconnected at once, or neither",
    )?;
    ensure(
        (o.state == OpenState::Reserved) == o.request.is_some(),
        "only a reservation keeps its request",
    )?;
    ensure(state.share(o.share).is_some(), "its share is gone")?;
    let Some(owner) = o.owner else { return Ok(()) };
    // Of an ended incarnation, something may still wait for its turn, as long as the node has no
    // new one.
    ensure(
        state
            .node(owner.node)
            .is_some_and(|n| n.incarnation == owner.incarnation),
        "its owner is dead",
    )?;
    // The end of a session reaches its local opens when they are brought.
    ensure(
        state.is_local(o.id)
            || state
                .session(owner.session)
                .is_some_and(|s| s.node == owner.node),
        "its session is not there",
    )
}

fn check_listing(state: &State, f: &FileState) -> Result<(), String> {
    ensure(!f.opens.is_empty(), "a record without opens")?;
    ensure(
        f.opens
            .iter()
            .all(|id| state.open(*id).is_some_and(|o| o.file == Some(f.key))),
        "lists an open that is not its own",
    )?;
    let links = || {
        f.opens
            .iter()
            .filter_map(|id| state.open(*id))
            .map(|open| Link::of(f.key, open))
    };
    let goes = |link: &Link| {
        state
            .deletes_of(f.key)
            .any(|delete| state.is_same_link(f.key, &delete.link(), link))
    };
    ensure(
        f.key != f.key.unnamed() || !links().any(|link| goes(&link)),
        "open by a name that is being removed",
    )?;
    // A rename from one of the file's names to another holds both.
    let announced = || {
        let opens = f.opens.iter().filter_map(|id| state.open(*id));
        opens.filter_map(|open| Some(Link::new(f.key, open.share, open.pending_path.as_ref()?)))
    };
    let is_held = |mark: &Link| {
        (links().chain(announced())).any(|link| state.is_same_link(f.key, mark, &link))
    };
    ensure(
        f.marked.iter().all(is_held),
        "a name is marked and not open",
    )?;
    check_leases(state, f)
}

fn check_leases(state: &State, f: &FileState) -> Result<(), String> {
    for lease in f.leases.values() {
        let agrees = |id| {
            state
                .open(id)
                .is_some_and(|o| o.lease == Some(lease.id) && o.file == Some(f.key))
        };
        ensure(
            !lease.opens.is_empty() && lease.opens.iter().all(|id| agrees(*id)),
            "a lease and its opens disagree",
        )?;
        ensure(
            lease.breaking == lease.break_deadline.is_some(),
            "a break without deadline, or the reverse",
        )?;
        let s = lease.state;
        ensure(
            s.is_empty() || s.contains(LeaseState::READ),
            "a lease without R",
        )?;
        ensure(
            !(f.is_directory && s.contains(LeaseState::WRITE)),
            "a directory with W",
        )?;
    }
    let leased = f
        .opens
        .iter()
        .filter_map(|id| state.open(*id))
        .filter_map(|o| Some((o.id, o.lease?)));
    ensure(
        leased
            .into_iter()
            .all(|(id, l)| f.leases.get(&l).is_some_and(|l| l.opens.contains(&id))),
        "an open's lease is not there",
    )
}

/// A node that is to release an address is another one than the next, and lives.
fn check_addresses(state: &State) -> Result<(), String> {
    for record in state.public_addresses() {
        let live = |node| state.node(node).filter(|node| node.is_live());
        let is_there = |holder: crate::record::AddressHolder| {
            live(holder.node).is_some_and(|node| node.incarnation == holder.incarnation)
        };
        ensure(
            record.holder.is_none_or(is_there),
            "a public address is held by an ended incarnation",
        )?;
        let holder = record.holder.map(|holder| holder.node);
        ensure(
            record
                .next
                .is_none_or(|next| holder.is_some() && holder != Some(next)),
            "a public address is to go where it is, or from nowhere",
        )?;
    }
    Ok(())
}

fn pairs<'a>(state: &'a State, f: &'a FileState) -> impl Iterator<Item = (&'a Open, &'a Open)> {
    let opens = move || f.opens.iter().filter_map(|id| state.open(*id));
    opens().flat_map(move |a| opens().filter(move |b| b.id > a.id).map(move |b| (a, b)))
}

// MS-FSA 2.1.5.1.2.2
fn check_share_modes(state: &State, f: &FileState) -> Result<(), String> {
    let bad = pairs(state, f).find(|(a, b)| {
        share_mode::conflict(
            (a.granted_access, a.share_access),
            (b.granted_access, b.share_access),
        )
    });
    ensure(bad.is_none(), "two opens exclude each other")
}

// MS-FSA 2.1.4.12
// Who caches writes is alone, but for opens that touch no data.
fn check_caches(state: &State, f: &FileState) -> Result<(), String> {
    for o in f.opens.iter().filter_map(|id| state.open(*id)) {
        let lease = o.lease.and_then(|l| f.leases.get(&l));
        let writes = o.oplock.level > OplockLevel::LevelII
            || lease.is_some_and(|l| l.state.contains(LeaseState::WRITE));
        let same = |b: &Open| b.id == o.id || (o.lease.is_some() && b.lease == o.lease);
        let rival = f
            .opens
            .iter()
            .filter_map(|id| state.open(*id))
            .find(|b| !same(b) && !b.is_stat() && b.state == OpenState::Open);
        ensure(
            !writes || o.is_stat() || rival.is_none(),
            "a write cache beside another open",
        )?;
    }
    let writers = f
        .leases
        .values()
        .filter(|l| l.state.contains(LeaseState::WRITE))
        .count();
    let holders = f.leases.values().filter(|l| !l.state.is_empty()).count();
    ensure(
        writers == 0 || holders == 1,
        "a write cache beside another lease",
    )
}

// MS-FSA 2.1.4.10
fn check_locks(state: &State, f: &FileState) -> Result<(), String> {
    ensure(
        !pairs(state, f).any(|(a, b)| state.have_rival_locks(a.id, b.id)),
        "two opens hold locks that exclude each other",
    )?;
    ensure(
        f.opens
            .iter()
            .filter_map(|id| state.open(*id))
            .all(|o| o.state == OpenState::Open || o.locks.is_empty()),
        "a reservation holds locks",
    )
}

fn check_indexes(state: &State) -> Result<(), String> {
    ensure(
        state.fresh_indexes() == state.index,
        "an index differs from the records",
    )?;
    let mut claimed = std::collections::BTreeSet::new();
    ensure(
        state
            .opens()
            .filter_map(|o| o.claim)
            .all(|name| claimed.insert(name)),
        "two are about to give one name",
    )?;
    // A CreateGuid names one open of its client, as long as its CREATE may be repeated.
    let mut seen = std::collections::BTreeSet::new();
    let replayable = state
        .opens()
        .filter(|o| o.state == OpenState::Reserved || o.replay_eligible);
    ensure(
        replayable
            .filter_map(|o| Some((o.client_guid, o.create_guid?)))
            .all(|k| seen.insert(k)),
        "a CreateGuid names two opens",
    )
}
