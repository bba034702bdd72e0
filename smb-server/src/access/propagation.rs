//! Decides the new descriptor of each file and folder that an operator's change of an ACL reaches.
//! Reads no file system, and stores nothing.

use std::sync::Arc;

use smb_backend::{FileKind, Security, StoredDescriptor, UnixBasis};
use smb_proto::security::{Ace, AceFlags, Acl, SecurityControl, SecurityDescriptor};
use smb_types::AccessMask;

use super::{
    AclEdit, Asker, Members,
    acl_edit::{
        Heir, Inheritance, account_of, entries_of, is_inherited, is_same, only_allow,
        resynchronised,
    },
    closed_way::{ClosedFolder, Reduced},
    descriptor,
    explain::is_corrupt,
    is_private_bin, posix,
    rules::JudgedBy,
};

/// The size of an ACL is a 16-bit number (MS-DTYP 2.4.5).
const ACL_BYTES_MAX: usize = 65_000;

/// Why the ACL of a file or folder is not changed, although it should be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The named file or folder inherits the entry that is to be removed.
    #[error(
        "it inherits the account's entry from its folder: revoke it there, or add --no-inherit"
    )]
    Inherited,
    /// Storing its ACL again would end the effect of a `chmod`, `chown` or `setfacl`.
    #[error(
        "its Unix owner, mode or POSIX ACL was changed after its ACL was set, and may close it: \
         --force makes the ACL alone decide again"
    )]
    ChangedOnDisk,
    /// Storing its ACL would end the effect of the Unix permissions that Samba has given it.
    #[error(
        "Samba has given it Unix permissions that refuse what its ACL allows: --force makes the \
         ACL alone decide"
    )]
    LimitedBySamba,
    /// Its stored descriptor cannot be read.
    #[error("its ACL is corrupt: --force replaces it")]
    Corrupt,
    /// No ACL admits exactly the accounts that it and its folders admit now.
    #[error(
        "a closed folder protects it, and no ACL admits exactly the same accounts: --force \
         removes the accounts that may not be able to pass through that folder"
    )]
    ClosedWay,
    /// A folder's sticky bit has no effect beside a Windows ACL.
    #[error(
        "its sticky bit protects each user's files from the others, which a Windows ACL would \
         end: --force accepts that"
    )]
    Sticky,
    /// A client is creating it.
    #[error("it is being created: run the command again")]
    Unfinished,
    /// It is a user's recycle bin.
    #[error("it is a user's recycle bin, whose permissions are fixed")]
    PrivateBin,
    /// The new ACL is too long.
    #[error("its ACL would exceed 64 KiB: grant access to groups instead of users")]
    TooLong,
}

/// What the folders above a file mean for its new ACL.
#[derive(Debug, Clone, Default)]
pub(crate) struct Above {
    /// The number of these folders.
    depth: usize,
    /// None: the change does not propagate to here.
    inheritance: Option<Inheritance>,
    /// The folder has had a Windows ACL, from which its files have inherited.
    had_acl: bool,
    /// The folder loses the rule by which the owner of a file may delete it.
    was_sticky: bool,
    /// The closed folders on the way. True: it gets its first Windows ACL.
    closed: Vec<(ClosedFolder, bool)>,
}

impl Above {
    /// Tells whether anything in the folder may have to change.
    pub(crate) fn has_effect(&self) -> bool {
        self.propagates() || self.closed.iter().any(|(_, opens)| *opens)
    }

    /// Tells whether the contents of the folder inherit the change.
    pub(crate) fn propagates(&self) -> bool {
        self.inheritance.is_some()
    }
}

/// What happens to one file or folder.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// None: it stays as it is.
    pub(crate) new: Option<SecurityDescriptor>,
    /// It inherits nothing from its folder.
    pub(crate) is_protected: bool,
    /// An entry denies the account some of the granted rights.
    pub(crate) is_denied: bool,
    /// Its ACL has an entry for the account that is not inherited.
    pub(crate) has_own_entry: bool,
    /// Its ACL has an inherited entry for the account.
    pub(crate) has_inherited_entry: bool,
    /// It is a closed folder that gets its first Windows ACL, so its contents must change first.
    pub(crate) is_last: bool,
    /// For its contents.
    pub(crate) below: Above,
}

/// Plans one change.
pub(crate) struct Planner<'a> {
    pub(crate) asker: &'a Asker,
    pub(crate) members: Members<'a>,
    pub(crate) edit: &'a AclEdit,
}

impl Planner<'_> {
    /// What the folders on the way mean for the file or folder that the operator has named.
    pub(crate) fn above_named(&self, on_the_way: &[Security]) -> Above {
        let pass = |above: Above, folder| self.unchanged(&above, folder);
        let entries = |folder| entries_of(&self.asker.descriptor(folder));
        Above {
            inheritance: on_the_way.last().map(entries).map(|before| Inheritance {
                after: before.clone(),
                before,
            }),
            ..on_the_way.iter().fold(Above::default(), pass)
        }
    }

    /// What a folder that the change does not reach means for its contents.
    pub(crate) fn unchanged(&self, above: &Above, folder: &Security) -> Above {
        if folder.kind != FileKind::Directory || is_private_bin(folder) {
            return Above::default();
        }
        let mut closed = above.closed.clone();
        closed.extend(ClosedFolder::of(&self.asker.descriptor(folder)).map(|it| (it, false)));
        Above {
            depth: above.depth + 1,
            closed,
            ..Above::default()
        }
    }

    /// Tells whether a closed folder protects a file even if that folder has a Windows ACL.
    pub(crate) fn is_judged_by_way(&self, security: &Security, above: &Above) -> bool {
        self.asker.judged_by(security, above.depth) != JudgedBy::Acl
    }

    /// Why storing the ACL of a file could open it, whatever its entries are.
    fn doubt(&self, security: &Security, above: &Above) -> Option<Obstacle> {
        let is_shared = security.mode & 0o022 != 0 && security.kind == FileKind::Directory;
        match self.asker.judged_by(security, above.depth) {
            JudgedBy::Both => Some(Obstacle::ChangedOnDisk),
            JudgedBy::Unix if is_shared && security.mode & posix::STICKY != 0 => {
                Some(Obstacle::Sticky)
            }
            _ if self.is_limited_by_samba(security, above.depth) => Some(Obstacle::LimitedBySamba),
            _ => is_corrupt(security).then_some(Obstacle::Corrupt),
        }
    }

    /// Tells whether an account that a file's permissions name gets less than its ACL gives.
    fn is_limited_by_samba(&self, security: &Security, depth: usize) -> bool {
        if security.basis != UnixBasis::SameForSamba {
            return false;
        }
        let mut asker = self.asker.clone();
        let (stored, unix) = (
            asker.descriptor(security),
            posix::derive(security, &asker.accounts),
        );
        let entries = [entries_of(&stored), entries_of(&unix)].concat();
        let mut accounts = entries.iter().filter_map(account_of);
        accounts.any(|account| {
            asker.token = Arc::new(self.members.token(account));
            asker.own_rights(security, depth).rights != descriptor::by_list(&stored, &asker.token)
        })
    }

    /// Plans the change of a file or folder. `folder`: the one that holds it, as it is now; None
    /// for the one that the operator has named.
    pub(crate) fn plan(
        &self,
        security: &Security,
        above: &Above,
        folder: Option<&Security>,
    ) -> Result<Plan, Obstacle> {
        if security.is_unfinished() {
            return Err(Obstacle::Unfinished);
        }
        if is_private_bin(security) {
            return folder.map(|_| Plan::default()).ok_or(Obstacle::PrivateBin);
        }
        let (edit, old) = (self.edit, self.asker.descriptor(security));
        let (is_named, has_acl) = (folder.is_none(), security.stored != StoredDescriptor::None);
        let is_protected = old.control.contains(SecurityControl::DACL_PROTECTED);
        let heir = Heir {
            descriptor: &old,
            is_directory: security.kind == FileKind::Directory,
            is_unmarked: !has_acl || Heir::lacks_marks(&old),
        };
        let from = above.inheritance.as_ref().filter(|_| !is_protected);
        let marked = heir.marked(from);
        let inherits_entry = (marked.iter()).any(|ace| is_inherited(ace) && edit.admits(ace));
        if is_named && inherits_entry && edit.grants.is_none() && !edit.stops_inheriting {
            return Err(Obstacle::Inherited);
        }
        let protects = is_named && edit.stops_inheriting && !is_protected;
        let edited = |entries| self.edited(entries, heir, (above, from), folder);
        let is_edited = protects || !is_same(&marked, &edited(marked.clone()));
        let mut reduced = Reduced {
            entries: marked.clone(),
            is_exact: true,
        };
        let doubt = self.doubt(security, above);
        let must_store = is_edited || (is_named && edit.force && has_acl && doubt.is_some());
        if must_store || !self.is_judged_by_way(security, above) {
            reduced = self.reduced(reduced, (security, &old), above);
        }
        let is_changed = must_store || !is_same(&marked, &reduced.entries);
        let doubt = doubt.or((!reduced.is_exact).then_some(Obstacle::ClosedWay));
        if let Some(obstacle) = doubt.filter(|_| is_changed && !edit.force) {
            return Err(obstacle);
        }
        let mut entries = edited(reduced.entries);
        if !has_acl && !only_allow(&entries) {
            // Its entries that deny only tell what a class of its mode lacks.
            entries.sort_by_key(|ace| !edit.admits(ace));
        }
        let has_entry = |inherited| {
            (entries.iter()).any(|ace| edit.admits(ace) && is_inherited(ace) == inherited)
        };
        let new = is_changed.then(|| with_entries(&old, &entries, protects));
        let is_first_acl = is_changed && !has_acl && heir.is_directory;
        let passes_on = (is_named || from.is_some()).then_some(&entries[..]);
        Ok(Plan {
            new: new.transpose()?,
            is_protected,
            is_denied: passes_on.is_some_and(|entries| self.is_denied(&old, entries)),
            has_own_entry: has_entry(false),
            has_inherited_entry: has_entry(true),
            is_last: is_first_acl && ClosedFolder::of(&old).is_some(),
            below: self.below(above, security, passes_on, is_first_acl),
        })
    }

    fn is_denied(&self, old: &SecurityDescriptor, entries: &[Ace]) -> bool {
        let Some(rights) = self.edit.grants.filter(|_| !only_allow(entries)) else {
            return false;
        };
        let new = SecurityDescriptor {
            dacl: Some(Acl::new(entries.to_vec())),
            ..old.clone()
        };
        !descriptor::by_list(&new, &self.members.token(&self.edit.account)).contains(rights)
    }

    fn edited(
        &self,
        entries: Vec<Ace>,
        heir: Heir,
        (above, from): (&Above, Option<&Inheritance>),
        folder: Option<&Security>,
    ) -> Vec<Ace> {
        let Some(folder) = folder else {
            return self.edit.of_named(entries, heir.is_directory);
        };
        let Some(from) = from else { return entries };
        let entries = self.edit.of_heir(entries, heir, from);
        // Otherwise a change that another operator or a client is propagating would be undone.
        let is_current = || is_same(&entries_of(&self.asker.descriptor(folder)), &from.after);
        if above.had_acl && !heir.is_unmarked && is_current() {
            return resynchronised(entries, heir, from);
        }
        entries
    }

    /// Puts into the entries what the Unix permissions of the folders have meant for them.
    fn reduced(
        &self,
        mut all: Reduced,
        (security, descriptor): (&Security, &SecurityDescriptor),
        above: &Above,
    ) -> Reduced {
        let has_acl = security.stored != StoredDescriptor::None;
        if let Some(owner) = (descriptor.owner.clone()).filter(|_| above.was_sticky && !has_acl) {
            (all.entries).insert(0, Ace::allow(owner, AccessMask::DELETE, AceFlags::NONE));
        }
        let leaves_way = self.is_judged_by_way(security, above);
        for (folder, _) in (above.closed.iter()).filter(|(_, opens)| *opens || leaves_way) {
            let next = folder.reduce((&all.entries, descriptor), self.edit, &self.members);
            all.entries = next.entries;
            all.is_exact &= next.is_exact;
        }
        // The files that are created in a closed folder lie below it, too.
        let is_unix_folder = !has_acl && security.kind == FileKind::Directory;
        if let Some(itself) = ClosedFolder::of(descriptor).filter(|_| is_unix_folder) {
            let (passed, own): (Vec<_>, _) =
                (all.entries.into_iter()).partition(|it| it.flags.contains(AceFlags::INHERIT_ONLY));
            let of = SecurityDescriptor {
                owner: None,
                ..descriptor.clone()
            };
            let passed = itself.reduce((&passed, &of), self.edit, &self.members);
            all.entries = [own, passed.entries].concat();
            if only_allow(&all.entries) {
                all.entries.sort_by_key(is_inherited);
            }
        }
        all
    }

    fn below(
        &self,
        above: &Above,
        folder: &Security,
        passes_on: Option<&[Ace]>,
        is_first_acl: bool,
    ) -> Above {
        let mut below = self.unchanged(above, folder);
        let passes_on = passes_on.filter(|_| folder.kind == FileKind::Directory);
        for (_, opens) in below.closed.iter_mut().skip(above.closed.len()) {
            *opens = is_first_acl;
        }
        Above {
            inheritance: passes_on.map(|after| Inheritance {
                before: entries_of(&self.asker.descriptor(folder)),
                after: after.to_vec(),
            }),
            had_acl: folder.stored != StoredDescriptor::None,
            was_sticky: is_first_acl && folder.mode & posix::STICKY != 0,
            ..below
        }
    }
}

fn with_entries(
    old: &SecurityDescriptor,
    entries: &[Ace],
    protects: bool,
) -> Result<SecurityDescriptor, Obstacle> {
    let bytes = |ace: &Ace| {
        let mut out = Vec::new();
        Acl::new(vec![ace.clone()]).encode(&mut out);
        out.len()
    };
    if entries.iter().map(bytes).sum::<usize>() > ACL_BYTES_MAX {
        return Err(Obstacle::TooLong);
    }
    let mut new = old.clone();
    new.dacl.get_or_insert(Acl::new(Vec::new())).entries = entries.to_vec();
    new.control |= SecurityControl::DACL_PRESENT | SecurityControl::DACL_AUTO_INHERITED;
    if protects {
        new.control |= SecurityControl::DACL_PROTECTED;
    }
    Ok(new)
}
