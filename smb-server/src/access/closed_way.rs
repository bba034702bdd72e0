//! Keeps a file closed when it gets a Windows ACL, or when a folder above it does.
//!
//! A closed folder protects the files below it only while the folder or the file is judged by its
//! Unix mode. So before both have a Windows ACL, the file's entries are reduced to the accounts
//! that could pass through the folder.

use std::collections::BTreeSet;

use persistence_model::State;
use smb_proto::security::{Ace, AceFlags, AceKind, SecurityDescriptor};
use smb_types::{AccessMask, Sid};

use super::{
    Accounts, AclEdit, Identities as _, Token,
    acl_edit::{allowed, covers, entries_of, only_allow},
    descriptor, map_generic,
};
use crate::store::{Store, StoreExt as _};

/// What the records know of who is behind a SID.
pub(crate) struct Members<'a> {
    pub(crate) store: &'a dyn Store,
    pub(crate) accounts: Accounts,
}

impl Members<'_> {
    /// The token of a local user. For any other SID, what the tokens with that SID have in common.
    pub(crate) fn token(&self, sid: &Sid) -> Token {
        if let Some(token) = self.store.with_state(|state| Token::of_user(state, sid)) {
            return token;
        }
        let mut sids = BTreeSet::from([sid.clone(), Sid::everyone(), Sid::network()]);
        if !Token::guest().is(sid) {
            sids.insert(Sid::authenticated_users());
        }
        sids.extend(self.store.with_state(|state| state.groups_of(&sids)));
        let gids = sids.iter().filter_map(|sid| self.accounts.gid(sid));
        let mut on_disk: Vec<Sid> = gids.map(Sid::unix_group).collect();
        on_disk.extend(self.accounts.uid(sid).map(Sid::unix_user));
        Token::of_class(sids.into_iter().chain(on_disk))
    }

    fn is_local_user(&self, sid: &Sid) -> bool {
        (self.store).with_state(|state| state.user_by_sid(sid).is_some())
    }

    /// Tells whether no account has a SID: that of a removed user, or root's.
    fn is_unused(&self, sid: &Sid) -> bool {
        self.store
            .with_state(|state| match (sid.authority, &sid.sub_authorities[..]) {
                (22, [kind, number]) => !may_have_number(state, *kind == 2, *number),
                _ => {
                    sid.is_of_domain()
                        && !Token::may_come_from_a_domain(state, sid)
                        && state.account_by_sid(sid).is_none()
                }
            })
    }
}

/// Tells whether an account may have a uid or gid that no record names.
fn may_have_number(state: &State, is_gid: bool, number: u32) -> bool {
    /// Lower ids belong to the system, and no account of a domain has them.
    const ID_FIRST: u32 = 1000;
    let mut gids = state.users().filter_map(|user| user.unix?.gid);
    (state.domain().is_some() && number >= ID_FIRST) || (is_gid && gids.any(|gid| gid == number))
}

/// A folder that not everyone may pass through.
#[derive(Debug, Clone)]
pub(super) struct ClosedFolder {
    descriptor: SecurityDescriptor,
    /// The accounts that it lets pass. None: it also denies, so no list of accounts is exact.
    admitted: Option<Vec<Sid>>,
}

/// Entries that admit no account which a closed folder keeps out.
pub(super) struct Reduced {
    pub(super) entries: Vec<Ace>,
    /// False: an account that passes the folder may have lost access.
    pub(super) is_exact: bool,
}

impl ClosedFolder {
    /// None: everyone may pass through a folder with this descriptor.
    pub(super) fn of(descriptor: &SecurityDescriptor) -> Option<Self> {
        let mut entries = entries_of(descriptor);
        entries.retain(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY));
        let may_refuse = |ace: &Ace| match &ace.kind {
            AceKind::Denied { mask, .. } => map_generic(*mask).contains(AccessMask::EXECUTE),
            AceKind::Other { .. } => true,
            AceKind::Allowed { .. } | AceKind::Audit { .. } => false,
        };
        let passing = entries.iter().filter_map(allowed);
        let passing = passing.filter(|(_, rights)| rights.contains(AccessMask::EXECUTE));
        let admitted: Vec<Sid> = passing
            .map(|(sid, _)| meant(sid, descriptor).clone())
            .collect();
        let admitted = (!entries.iter().any(may_refuse)).then_some(admitted);
        let is_open = (admitted.as_ref()).is_some_and(|all| all.contains(&Sid::everyone()));
        (!is_open).then(|| Self {
            descriptor: descriptor.clone(),
            admitted,
        })
    }

    /// Tells whether all who have a SID may pass, or need not: the change admits them anyway.
    fn lets_pass(&self, sid: &Sid, edit: &AclEdit, members: &Members) -> bool {
        let is_certain =
            self.admitted.is_some() || members.is_local_user(sid) || *sid == Sid::administrators();
        let rights = || descriptor::by_list(&self.descriptor, &members.token(sid));
        (edit.grants.is_some() && *sid == edit.account)
            || [Sid::system(), Sid::creator_owner()].contains(sid)
            || (is_certain && rights().contains(AccessMask::EXECUTE))
    }

    /// Reduces entries of the file or folder `of`, which lies below this folder.
    pub(super) fn reduce(
        &self,
        (entries, of): (&[Ace], &SecurityDescriptor),
        edit: &AclEdit,
        members: &Members,
    ) -> Reduced {
        let (mut reduced, mut is_exact) = (Vec::<Ace>::new(), true);
        // Administrators can take ownership, so they lose nothing for good.
        let is_known = |sid: &Sid| {
            members.is_local_user(sid) || members.is_unused(sid) || *sid == Sid::administrators()
        };
        for ace in entries {
            let Some((sid, rights)) = allowed(ace) else {
                reduced.push(ace.clone());
                continue;
            };
            let account = meant(sid, of);
            let given_to = |sid: &Sid| Ace::allow(sid.clone(), rights, ace.flags);
            if self.lets_pass(account, edit, members) {
                // The group of a later creator may be one that cannot pass.
                let is_creators = *sid == Sid::creator_group();
                reduced.push(if is_creators {
                    given_to(account)
                } else {
                    ace.clone()
                });
            } else if members.token(&Sid::authenticated_users()).is(account) {
                // Every user is in this group.
                is_exact &= self.admitted.is_some();
                let admitted = self.admitted.iter().flatten();
                let admitted = admitted.filter(|it| members.token(it).is(account));
                let stays = |it: &&Sid| edit.grants.is_some() || **it != edit.account;
                for new in admitted.filter(stays).map(given_to) {
                    if !reduced.iter().any(|wide| covers(wide, &new)) {
                        reduced.push(new);
                    }
                }
            } else {
                let everyone = given_to(&Sid::everyone());
                let is_redundant =
                    only_allow(entries) && entries.iter().any(|wide| covers(wide, &everyone));
                is_exact &= is_redundant || is_known(account);
            }
        }
        // MS-DTYP 2.5.3.2
        // An owner may change the ACL, unless an entry states the rights of owners.
        if let Some(owner) = of.owner.as_ref().filter(|it| !members.is_unused(it))
            && !self.lets_pass(owner, edit, members)
        {
            is_exact &= is_known(owner);
            let limit = Ace::allow(Sid::owner_rights(), AccessMask::SYNCHRONIZE, AceFlags::NONE);
            reduced.insert(
                reduced.iter().take_while(|it| is_own_denial(it)).count(),
                limit,
            );
        }
        Reduced {
            entries: reduced,
            is_exact,
        }
    }
}

fn is_own_denial(ace: &Ace) -> bool {
    allowed(ace).is_none() && !ace.flags.contains(AceFlags::INHERITED)
}

/// The account that a placeholder in an entry stands for.
fn meant<'a>(sid: &'a Sid, of: &'a SecurityDescriptor) -> &'a Sid {
    let account = match sid {
        _ if *sid == Sid::owner_rights() => of.owner.as_ref(),
        _ if *sid == Sid::creator_group() => of.group.as_ref(),
        _ => None,
    };
    account.unwrap_or(sid)
}
