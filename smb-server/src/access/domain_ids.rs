//! Numbers on disk for accounts of a domain, by the rule that SSSD has for them with its usual
//! settings (sssd-ldap(5), ID MAPPING). So every node comes to the same number without a table, and
//! Linux machines of the domain show the same owners.
//!
//! A domain has a slice of 200,000 numbers, which its SID picks; accounts beyond that have further
//! slices. Knows nothing of which domains there are.
//!
//! With `id-mapping=rfc2307` a table from the directory replaces the rule. A logon whose account or
//! groups are missing from the table asks the directory first.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use persistence_model::{ClusterOption, State};
use smb_auth::domain::DomainAccount;
use smb_types::Sid;
use tokio::time::Instant;

/// ldap_idmap_range_min.
const FIRST: u32 = 200_000;
/// ldap_idmap_range_size.
const SLICE: u32 = 200_000;
/// How many slices fit below ldap_idmap_range_max.
const SLICES: u32 = 10_000;
/// Slices of one domain (ldap_idmap_helper_table_size, and the first).
const SLICES_OF_DOMAIN: u32 = 11;
/// What the hash begins with.
const SEED: u32 = 0xDEAD_BEEF;

/// How long a logon waits for the directory.
const LOOKUP_WAIT: Duration = Duration::from_secs(10);
/// How long after a lookup the directory is not asked for the same user again.
const USER_PAUSE: Duration = Duration::from_secs(10);
/// That pause for a group. Most groups never get a gid.
const GROUP_PAUSE: Duration = Duration::from_secs(300);
/// How long an account without an id is reported after its last use.
const REPORTED_FOR: Duration = Duration::from_secs(86_400);
/// Most accounts that are reported.
const REPORTED_MAX: usize = 20;

/// The directory that has the uids and gids of a domain.
pub trait IdDirectory: Send + Sync + Debug {
    /// Looks accounts up, and passes what it finds to [`DomainIds::set`] before it ends.
    fn look_up(&self, sids: Vec<Sid>) -> BoxFuture<'static, ()>;
}

/// The ids of users, or of groups, in both directions.
#[derive(Debug, Default)]
struct Table {
    ids: BTreeMap<Sid, u32>,
    sids: BTreeMap<u32, Sid>,
}

impl Table {
    fn of(ids: BTreeMap<Sid, u32>) -> Self {
        let sids = ids.iter().map(|(sid, id)| (*id, sid.clone())).collect();
        Self { ids, sids }
    }
}

/// The uids and gids of domain accounts.
#[derive(Debug, Default)]
pub struct DomainIds {
    users: RwLock<Table>,
    groups: RwLock<Table>,
    /// Why the last reading of the directory failed; for the operator.
    pub problem: Mutex<Option<String>>,
    directory: OnceLock<Arc<dyn IdDirectory>>,
    /// Until when a SID is not looked up again.
    looked_up: Mutex<BTreeMap<Sid, Instant>>,
    /// Accounts that were used while they lacked an id, and when.
    unmapped: Mutex<BTreeMap<Sid, (Arc<DomainAccount>, Instant)>>,
}

impl DomainIds {
    /// Names the directory that is asked for missing ids. Only the first call counts.
    pub fn use_directory(&self, directory: Arc<dyn IdDirectory>) {
        _ = self.directory.set(directory);
    }

    /// Asks the directory for the ids of an account and its groups that the table lacks.
    pub(crate) async fn complete(&self, account: &DomainAccount) {
        let (Some(directory), missing) = (self.directory.get(), self.to_look_up(account)) else {
            return;
        };
        if missing.is_empty() {
            return;
        }
        // In a task of its own: an answer that comes too late for this logon still counts.
        let lookup = tokio::spawn(directory.look_up(missing.clone()));
        _ = tokio::time::timeout(LOOKUP_WAIT, lookup).await;
        // Only now: a second logon of the user must not overtake the lookup of the first.
        let now = Instant::now();
        self.looked_up.lock().extend(missing.into_iter().map(|sid| {
            let is_user = sid == account.sid;
            (sid, now + if is_user { USER_PAUSE } else { GROUP_PAUSE })
        }));
    }

    fn to_look_up(&self, account: &DomainAccount) -> Vec<Sid> {
        let (users, groups) = (self.users.read(), self.groups.read());
        let user = Some(&account.sid).filter(|sid| !users.ids.contains_key(sid));
        let of_groups = account.groups.iter().chain([&account.primary_group]);
        let of_groups = of_groups.filter(|sid| !groups.ids.contains_key(sid));
        let (mut looked_up, now) = (self.looked_up.lock(), Instant::now());
        looked_up.retain(|_, until| *until > now);
        let missing = user.into_iter().chain(of_groups);
        missing
            .filter(|sid| sid.is_of_domain() && !looked_up.contains_key(sid))
            .cloned()
            .collect()
    }

    /// Notes that an account is used, so that [`Self::unmapped`] can report it.
    pub(crate) fn note_use(&self, account: &Arc<DomainAccount>) {
        let mut unmapped = self.unmapped.lock();
        self.forget_mapped(&mut unmapped);
        let has_place = unmapped.len() < REPORTED_MAX || unmapped.contains_key(&account.sid);
        if has_place && self.lacks(account).is_some() {
            unmapped.insert(account.sid.clone(), (Arc::clone(account), Instant::now()));
        }
    }

    /// Up to 20 accounts that were used here in the last day and lack an id in the directory, each
    /// with the id that it lacks.
    #[must_use]
    pub fn unmapped(&self) -> Vec<String> {
        let mut unmapped = self.unmapped.lock();
        self.forget_mapped(&mut unmapped);
        let describe = |(account, _): &(Arc<DomainAccount>, _)| {
            Some(format!("{} ({})", account.name, self.lacks(account)?))
        };
        unmapped.values().filter_map(describe).collect()
    }

    fn forget_mapped(&self, unmapped: &mut BTreeMap<Sid, (Arc<DomainAccount>, Instant)>) {
        unmapped.retain(|_, (account, used)| {
            used.elapsed() < REPORTED_FOR && self.lacks(account).is_some()
        });
    }

    fn lacks(&self, account: &DomainAccount) -> Option<&'static str> {
        if !self.users.read().ids.contains_key(&account.sid) {
            return Some("no uidNumber");
        }
        let has_gid = self.groups.read().ids.contains_key(&account.primary_group);
        (!has_gid).then_some("primary group without gidNumber")
    }

    /// Replaces what the directory says. Sessions follow after `Server::accounts_changed`.
    pub fn set(&self, users: BTreeMap<Sid, u32>, groups: BTreeMap<Sid, u32>) {
        *self.users.write() = Table::of(users);
        *self.groups.write() = Table::of(groups);
    }

    pub(super) fn uid(&self, state: &State, sid: &Sid) -> Option<u32> {
        Self::id_in(&self.users, state, sid)
    }

    pub(super) fn gid(&self, state: &State, sid: &Sid) -> Option<u32> {
        Self::id_in(&self.groups, state, sid)
    }

    pub(super) fn of_uid(&self, state: &State, uid: u32) -> Option<Sid> {
        Self::sid_in(&self.users, state, uid)
    }

    pub(super) fn of_gid(&self, state: &State, gid: u32) -> Option<Sid> {
        Self::sid_in(&self.groups, state, gid)
    }

    fn id_in(table: &RwLock<Table>, state: &State, sid: &Sid) -> Option<u32> {
        if state.cluster_has(&ClusterOption::DirectoryIds) {
            return table.read().ids.get(sid).copied();
        }
        id_of(sid)
    }

    fn sid_in(table: &RwLock<Table>, state: &State, id: u32) -> Option<Sid> {
        if state.cluster_has(&ClusterOption::DirectoryIds) {
            return table.read().sids.get(&id).cloned();
        }
        sid_of(id, &state.domain()?.name.as_ref()?.1)
    }
}

/// The first number of a slice of a domain.
fn slice(domain: &Sid, number: u32) -> u32 {
    let name = match number {
        0 => domain.to_string(),
        _ => format!("{domain}-{}", number * SLICE),
    };
    let hash = murmur3::murmur3_32_of_slice(name.as_bytes(), SEED);
    FIRST + hash % SLICES * SLICE
}

/// The number of an account or group of a domain; None for other SIDs.
fn id_of(sid: &Sid) -> Option<u32> {
    if !sid.is_of_domain() {
        return None;
    }
    let mut domain = sid.clone();
    let account = domain.sub_authorities.pop()?;
    let number = account / SLICE;
    (number < SLICES_OF_DOMAIN).then(|| slice(&domain, number) + account % SLICE)
}

/// The account of a domain that has this number.
fn sid_of(id: u32, domain: &Sid) -> Option<Sid> {
    let is_there = |number: &u32| (0..SLICE).contains(&id.wrapping_sub(slice(domain, *number)));
    let number = (0..SLICES_OF_DOMAIN).find(is_there)?;
    let mut sid = domain.clone();
    sid.sub_authorities
        .push(number * SLICE + (id - slice(domain, number)));
    Some(sid)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Numbers as SSSD 2.8 gives them.
    #[test]
    fn numbers_are_those_of_sssd() {
        let domain = "S-1-5-21-2307894446-3871882939-2739088959";
        for (account, id) in [
            (500, 1_973_600_500),
            (1104, 1_973_601_104),
            (199_999, 1_973_799_999),
            (250_000, 1_417_050_000),
        ] {
            let sid: Sid = format!("{domain}-{account}").parse().unwrap();
            assert_eq!(id_of(&sid), Some(id));
            assert_eq!(sid_of(id, &domain.parse().unwrap()), Some(sid));
        }
        assert_eq!(id_of(&Sid::administrators()), None);
        assert_eq!(sid_of(1000, &domain.parse().unwrap()), None);
    }
}
