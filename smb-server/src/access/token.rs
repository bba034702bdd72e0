//! A token: the SIDs that an access check compares, and the privileges that stand above descriptors
//! (MS-DTYP 2.5.2).
//!
//! Made at logon from the records, and again when groups change. Knows nothing of passwords.

use std::collections::BTreeSet;

use persistence_model::{Cluster, State, UnixUser};
use smb_auth::domain::DomainAccount;
use smb_types::Sid;

use super::DomainIds;
use crate::principal::RID_NONE;

/// A group that an operator may add: its members make symbolic links and junctions.
const LINK_CREATORS: &str = "link-creators";
/// The members of a group with this name have SeSecurityPrivilege.
const SACL_MANAGERS: &str = "sacl-managers";

/// Privileges (MS-LSAD 3.1.1.2.1), as far as a file server asks for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Privileges(u8);

impl Privileges {
    /// None.
    pub const NONE: Self = Self(0);
    /// SeBackupPrivilege: reads every file that is opened for a backup.
    pub const BACKUP: Self = Self(1);
    /// SeRestorePrivilege: writes every file that is opened for a backup, and gives files to any
    /// owner.
    pub const RESTORE: Self = Self(2);
    /// SeSecurityPrivilege: reads and writes audit lists.
    pub const SECURITY: Self = Self(4);
    /// SeTakeOwnershipPrivilege: becomes the owner of any file.
    pub const TAKE_OWNERSHIP: Self = Self(8);
    /// SeManageVolumePrivilege: says how much of a file is valid.
    pub const MANAGE_VOLUME: Self = Self(16);
    /// SeCreateSymbolicLinkPrivilege: makes symbolic links and junctions.
    pub const CREATE_SYMBOLIC_LINK: Self = Self(32);

    /// Those of both.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Tells whether all of `other` are held.
    #[must_use]
    pub const fn contain(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Who asks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Token {
    user: Sid,
    groups: BTreeSet<Sid>,
    privileges: Privileges,
    primary_group: Sid,
    unix: Option<UnixUser>,
}

impl Token {
    /// The token of a user of the cluster's own list; None when there is no such user any more.
    #[must_use]
    pub fn of_user(state: &State, user: &Sid) -> Option<Self> {
        let account = state.user_by_sid(user)?;
        let mut own = BTreeSet::from([
            user.clone(),
            Sid::everyone(),
            Sid::network(),
            Sid::authenticated_users(),
        ]);
        own.extend(account.unix.map(|unix| Sid::unix_user(unix.uid)));
        let mut groups = state.groups_of(&own);
        let gids = groups
            .iter()
            .filter_map(|group| state.group_by_sid(group)?.gid)
            .chain(account.unix.and_then(|unix| unix.gid));
        let on_disk: Vec<Sid> = gids.map(Sid::unix_group).collect();
        own.remove(user);
        groups.extend(own);
        groups.extend(on_disk);
        let of_gid = account
            .unix
            .and_then(|unix| state.group_by_gid(unix.gid?))
            .map(|group| group.sid.clone());
        let privileges = privileges_of(&groups).and(granted_to(state, &groups));
        Some(Self {
            user: user.clone(),
            groups,
            privileges,
            primary_group: of_gid.unwrap_or_else(|| none_of(user)),
            unix: account.unix,
        })
    }

    /// The token of a user on disk: that of the account with this uid, if there is one.
    #[must_use]
    pub fn of_unix(state: &State, unix: UnixUser) -> Self {
        let account = state.user_by_uid(unix.uid);
        let of_account = account.and_then(|account| Self::of_user(state, &account.sid));
        let mut token = of_account.unwrap_or_else(|| Self {
            user: Sid::unix_user(unix.uid),
            groups: [Sid::everyone(), Sid::network(), Sid::authenticated_users()].into(),
            privileges: Privileges::NONE,
            primary_group: Sid::unix_user(unix.uid),
            unix: None,
        });
        if let Some(gid) = unix.gid {
            let named = state.group_by_gid(gid).map(|group| group.sid.clone());
            token.primary_group = named.unwrap_or_else(|| Sid::unix_group(gid));
            token
                .groups
                .extend([Sid::unix_group(gid), token.primary_group.clone()]);
        }
        let gid = unix.gid.or(token.unix.and_then(|own| own.gid));
        token.unix = Some(UnixUser { gid, ..unix });
        token
    }

    /// Tells whether a domain may say of its accounts that they are this. What is built in, and the
    /// cluster's own accounts, are the cluster's to give.
    #[must_use]
    pub fn may_come_from_a_domain(state: &State, sid: &Sid) -> bool {
        let is_own = |cluster: &Cluster| {
            let domain = cluster.accounts_domain().sub_authorities;
            sid.sub_authorities.starts_with(&domain)
        };
        match (sid.authority, sid.sub_authorities.first()) {
            (5, Some(21)) => !state.cluster().is_some_and(is_own),
            // How the account was proved.
            (18, _) => true,
            _ => false,
        }
    }

    /// The token of a domain's account: what its controller says of it, and the groups of the
    /// cluster that any of this belongs to.
    #[must_use]
    pub fn of_domain_account(state: &State, account: &DomainAccount) -> Self {
        Self::of_mapped_account(state, account, &DomainIds::default())
    }

    /// The token of a domain's account, with the uids and gids that `ids` gives.
    pub(crate) fn of_mapped_account(
        state: &State,
        account: &DomainAccount,
        ids: &DomainIds,
    ) -> Self {
        let mut own: BTreeSet<Sid> = account
            .groups
            .iter()
            .filter(|group| Self::may_come_from_a_domain(state, group))
            .cloned()
            .collect();
        let gid = ids.gid(state, &account.primary_group);
        let unix = ids
            .uid(state, &account.sid)
            .map(|uid| UnixUser { uid, gid });
        own.extend(unix.map(|unix| Sid::unix_user(unix.uid)));
        let on_disk = own.iter().filter_map(|group| ids.gid(state, group));
        let on_disk: Vec<Sid> = on_disk.map(Sid::unix_group).collect();
        own.extend(on_disk);
        own.extend([
            account.sid.clone(),
            Sid::everyone(),
            Sid::network(),
            Sid::authenticated_users(),
        ]);
        let mut groups = state.groups_of(&own);
        own.remove(&account.sid);
        groups.extend(own);
        Self {
            user: account.sid.clone(),
            privileges: privileges_of(&groups).and(granted_to(state, &groups)),
            groups,
            primary_group: account.primary_group.clone(),
            unix,
        }
    }

    /// The token of who has proved no name: not even one of Everyone, as on Windows by default.
    #[must_use]
    pub fn anonymous() -> Self {
        let user = Sid::anonymous();
        Self {
            primary_group: user.clone(),
            user,
            groups: BTreeSet::from([Sid::network()]),
            privileges: Privileges::NONE,
            unix: None,
        }
    }

    /// The token of a guest: the user `nobody`, who is one of Everyone but not authenticated.
    pub(crate) fn guest() -> Self {
        const NOBODY: u32 = 65_534;
        let (guests, primary_group) = (Sid::new(5, &[32, 546]), Sid::unix_group(NOBODY));
        Self {
            user: Sid::unix_user(NOBODY),
            groups: [
                Sid::everyone(),
                Sid::network(),
                guests,
                primary_group.clone(),
            ]
            .into(),
            privileges: Privileges::NONE,
            primary_group,
            unix: Some(UnixUser {
                uid: NOBODY,
                gid: Some(NOBODY),
            }),
        }
    }

    /// What the tokens of all authenticated users have in common.
    #[must_use]
    pub fn of_any_user() -> Self {
        Self::of_class([Sid::everyone(), Sid::network(), Sid::authenticated_users()])
    }

    /// The token of an operator of the admin API: the server itself, as an administrator.
    pub(crate) fn operator() -> Self {
        let groups = BTreeSet::from([Sid::administrators(), Sid::everyone()]);
        Self {
            user: Sid::system(),
            privileges: privileges_of(&groups),
            groups,
            primary_group: Sid::system(),
            unix: None,
        }
    }

    /// A token with these SIDs, for tests of what is decided from it.
    #[cfg(test)]
    pub(crate) fn with(user: Sid, groups: impl IntoIterator<Item = Sid>) -> Self {
        let mut groups: BTreeSet<Sid> = groups.into_iter().collect();
        groups.extend([Sid::everyone(), Sid::authenticated_users()]);
        let privileges = privileges_of(&groups);
        Self {
            primary_group: none_of(&user),
            user,
            groups,
            privileges,
            unix: None,
        }
    }

    /// A token that is one of these alone: what a permission bit for a class of users says.
    pub(crate) fn of_class(sids: impl IntoIterator<Item = Sid>) -> Self {
        let groups = sids.into_iter().collect();
        Self {
            user: Sid::new(0, &[0]),
            groups,
            privileges: Privileges::NONE,
            primary_group: Sid::new(0, &[0]),
            unix: None,
        }
    }

    /// The user.
    #[must_use]
    pub fn user(&self) -> &Sid {
        &self.user
    }

    /// Tells whether the token is this user, or belongs to this group.
    #[must_use]
    pub fn is(&self, sid: &Sid) -> bool {
        self.user == *sid || self.groups.contains(sid)
    }

    /// Tells whether it is one of the built-in administrators.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.groups.contains(&Sid::administrators())
    }

    /// Tells whether it holds these privileges.
    #[must_use]
    pub fn holds(&self, privileges: Privileges) -> bool {
        self.privileges.contain(privileges)
    }

    /// Tells whether files can be given to this owner.
    // MS-DTYP 2.5.3.1.1
    // To oneself, to a group that may own (the administrators), and by who may restore files to any
    // owner.
    #[must_use]
    pub fn may_give_to(&self, owner: &Sid) -> bool {
        self.user == *owner
            || (*owner == Sid::administrators() && self.is_administrator())
            || self.holds(Privileges::RESTORE)
    }

    /// The group of what it makes.
    #[must_use]
    pub fn primary_group(&self) -> &Sid {
        &self.primary_group
    }

    /// The user on disk.
    #[must_use]
    pub fn unix(&self) -> Option<UnixUser> {
        self.unix
    }
}

/// What groups give (Windows' default rights of the built-in ones).
fn privileges_of(groups: &BTreeSet<Sid>) -> Privileges {
    let backup = Privileges::BACKUP.and(Privileges::RESTORE);
    let mut held = Privileges::NONE;
    if groups.contains(&Sid::administrators()) {
        held = held
            .and(backup)
            .and(Privileges::SECURITY)
            .and(Privileges::TAKE_OWNERSHIP)
            .and(Privileges::MANAGE_VOLUME)
            .and(Privileges::CREATE_SYMBOLIC_LINK);
    }
    if groups.contains(&Sid::backup_operators()) {
        held = held.and(backup);
    }
    held
}

/// The privileges that an operator gives by the name of a group.
fn granted_to(state: &State, groups: &BTreeSet<Sid>) -> Privileges {
    let of = |name, privilege| match state.group_by_name(name) {
        Some(group) if groups.contains(&group.sid) => privilege,
        _ => Privileges::NONE,
    };
    of(LINK_CREATORS, Privileges::CREATE_SYMBOLIC_LINK).and(of(SACL_MANAGERS, Privileges::SECURITY))
}

/// The group "None" of the account's domain.
fn none_of(user: &Sid) -> Sid {
    let mut group = user.clone();
    if let Some(rid) = group.sub_authorities.last_mut() {
        *rid = RID_NONE;
    }
    group
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{LocalStore, StoreExt as _};

    #[test]
    fn a_domain_gives_no_rights_of_the_cluster() {
        let store = LocalStore::new("HOLDFAST", smb_types::Guid([7; 16]));
        store.with_state(|state| {
            let below = |domain: &Sid, id| {
                let mut sid = domain.clone();
                sid.sub_authorities.push(id);
                sid
            };
            let domain = Sid::new(5, &[21, 1, 2, 3]);
            let own = below(&state.cluster().unwrap().accounts_domain(), 1000);
            let account = DomainAccount {
                sid: below(&domain, 1103),
                name: "HOLD\\ann".to_owned(),
                groups: BTreeSet::from([below(&domain, 513), Sid::administrators(), own.clone()]),
                primary_group: below(&domain, 513),
            };
            let token = Token::of_domain_account(state, &account);
            assert!(token.is(&account.sid) && token.is(&account.primary_group));
            assert!(!token.is_administrator() && !token.is(&own));
            assert!(!Token::may_come_from_a_domain(state, &own));
        });
    }
}
