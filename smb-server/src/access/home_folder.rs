//! Decides which folder of a share with `home-folders` is an account's, and its permissions.

use persistence_model::State;
use smb_backend::{CreateArgs, FileKind, Security, StoredDescriptor};
use smb_proto::security::{Ace, AceFlags, AceKind, Acl, SecurityControl, SecurityDescriptor};
use smb_types::{AccessMask, FileAttributes, Sid, upcase::eq_ignore_case};

use super::{Accounts, Asker, Identities as _, Identity, ShareRules};
use crate::{state::User, store::Store, store::StoreExt as _};

/// Lower relative ids are built in, as Administrator and Domain Admins.
const RID_FIRST: u32 = 1000;

/// A name that an account's folder may have.
#[derive(Debug, Clone)]
pub(crate) struct HomeName {
    pub(crate) name: String,
    /// No other account has a better claim to the name.
    pub(crate) is_entitled: bool,
}

/// The names of a user's folder, the preferred one first.
pub(crate) fn home_names(state: &State, user: &User) -> Vec<HomeName> {
    let Identity { sid, name } = Identity::of(user);
    let entitled = |name| HomeName {
        name,
        is_entitled: true,
    };
    let mut names = Vec::new();
    if let Some((domain, plain)) = user.name.split_once('\\').filter(|_| user.domain.is_some()) {
        let joined = state.domain().and_then(|joined| joined.name.as_ref());
        let is_joined = joined.is_none_or(|(short, _)| eq_ignore_case(short, domain));
        names.push(HomeName {
            name: plain.to_lowercase(),
            is_entitled: is_joined && state.user_by_name(plain).is_none(),
        });
    }
    let last = format!("{name}@{}", sid.sub_authorities.last().unwrap_or(&0));
    names.extend([name, last].map(entitled));
    names
}

/// What the owner and the ACL of a folder say about whose home it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// It is that of the account that asks.
    Own,
    /// They name no account that could have had this home.
    None,
    /// It may be that of another account of the same name.
    Other(Sid),
}

/// Judges the folders of one share that have no recorded owner.
pub(crate) struct HomeJudge<'a> {
    pub(crate) store: &'a dyn Store,
    pub(crate) accounts: Accounts,
    pub(crate) rules: &'a ShareRules,
}

impl HomeJudge<'_> {
    pub(crate) fn evidence(&self, account: &Sid, name: &HomeName, folder: &Security) -> Evidence {
        let stored = match &folder.stored {
            StoredDescriptor::Bytes(bytes) => SecurityDescriptor::decode(bytes).unwrap_or_default(),
            StoredDescriptor::None | StoredDescriptor::Damaged => SecurityDescriptor::default(),
        };
        let owner = (stored.owner).unwrap_or_else(|| self.accounts.of_uid(folder.uid));
        let forced = (self.rules.force_user).map(|user| self.accounts.of_uid(user.uid));
        let is_forced = forced.as_ref() == Some(&owner)
            && (self.rules.forces_identity || folder.stored == StoredDescriptor::None);
        let admits =
            |ace: &Ace| matches!(&ace.kind, AceKind::Allowed { sid, .. } if sid == account);
        let is_admitted = stored
            .dacl
            .is_some_and(|acl| acl.entries.iter().any(admits));
        if is_forced {
            Evidence::None
        } else if owner == *account || (name.is_entitled && is_admitted) {
            Evidence::Own
        } else if self.may_be_namesake(&owner, &name.name) {
            Evidence::Other(owner)
        } else {
            Evidence::None
        }
    }

    /// An administrator who has created the folder for its user is none.
    fn may_be_namesake(&self, owner: &Sid, folder: &str) -> bool {
        let has_other_name = |state: &State| {
            let known = state.account_by_sid(owner);
            known.is_some_and(|known| !eq_ignore_case(known.name(), folder))
        };
        owner.is_of_domain()
            && owner.sub_authorities.last() >= Some(&RID_FIRST)
            && !self.store.with_state(has_other_name)
    }
}

impl Asker {
    /// A new home folder is for its user alone.
    pub(crate) fn home_folder_args(&self) -> CreateArgs {
        let user = self.token.user();
        let inherited = AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT;
        let allowed = [user.clone(), Sid::administrators(), Sid::system()];
        let entries = allowed.map(|sid| Ace::allow(sid, AccessMask::FILE_ALL, inherited));
        let descriptor = SecurityDescriptor {
            control: SecurityControl::DACL_PRESENT | SecurityControl::DACL_PROTECTED,
            owner: Some(user.clone()),
            group: Some(self.token.primary_group().clone()),
            sacl: None,
            dacl: Some(Acl::new(entries.into())),
        };
        let on_disk = self.on_disk(&descriptor, true);
        CreateArgs {
            kind: FileKind::Directory,
            attributes: FileAttributes::NONE,
            security_descriptor: self.keeps_descriptors().then(|| descriptor.to_bytes()),
            owner: self.never_root((&descriptor, true), on_disk, false).0,
            mode: Some(0o700),
            ..CreateArgs::default()
        }
    }
}
