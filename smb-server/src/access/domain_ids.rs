//! Numbers on disk for accounts of a domain, by the rule that SSSD has for them with its usual
//! settings (sssd-ldap(5), ID MAPPING). So every node comes to the same number without a table, and
//! Linux machines of the domain show the same owners.
//!
//! A domain has a slice of 200,000 numbers, which its SID picks; accounts beyond that have further
//! slices. Knows nothing of which domains there are.
//!
//! With `id-mapping=rfc2307` a table from the directory replaces the rule.

use std::{collections::BTreeMap, io::Cursor};

use parking_lot::{Mutex, RwLock};
use persistence_model::{ClusterOption, State};
use smb_types::Sid;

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
}

impl DomainIds {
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
    let hash = murmur3::murmur3_32(&mut Cursor::new(name), SEED).expect("memory can be read");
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
