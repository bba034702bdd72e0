//! An operator's change of one account's entries in an ACL, and how it propagates to the ACLs
//! below (MS-DTYP 2.5.3.4). Pure.
//!
//! No other account gains access by it. Knows nothing of closed folders: see [`super::closed_way`].

use smb_proto::security::{Ace, AceFlags, AceKind, Acl, SecurityControl, SecurityDescriptor};
use smb_types::{AccessMask, Sid};

use super::{inherit, map_generic};

/// An entry applies to a folder, its subfolders and its files.
const TO_ALL_BELOW: AceFlags = AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);

/// What an operator changes in the ACL of a file, or of a folder and everything in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclEdit {
    /// The user or group.
    pub account: Sid,
    /// The rights that replace those of its entries. None removes the entries that allow.
    pub grants: Option<AccessMask>,
    /// The named file or folder keeps its inherited entries as its own, and inherits no more.
    pub stops_inheriting: bool,
    /// Also changes the files for which other accounts may gain or lose access by that.
    pub force: bool,
}

/// The ACL of a folder before and after the change.
#[derive(Debug, Clone)]
pub(super) struct Inheritance {
    pub(super) before: Vec<Ace>,
    pub(super) after: Vec<Ace>,
}

/// The file or folder whose entries are changed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Heir<'a> {
    pub(super) descriptor: &'a SecurityDescriptor,
    pub(super) is_directory: bool,
    /// Its ACL does not tell which entries are inherited.
    pub(super) is_unmarked: bool,
}

/// The account and the rights of an entry that allows.
pub(super) fn allowed(ace: &Ace) -> Option<(&Sid, AccessMask)> {
    match &ace.kind {
        AceKind::Allowed { sid, mask } => Some((sid, map_generic(*mask))),
        _ => None,
    }
}

pub(super) fn account_of(ace: &Ace) -> Option<&Sid> {
    match &ace.kind {
        AceKind::Allowed { sid, .. } | AceKind::Denied { sid, .. } => Some(sid),
        AceKind::Audit { .. } | AceKind::Other { .. } => None,
    }
}

pub(super) fn is_inherited(ace: &Ace) -> bool {
    ace.flags.contains(AceFlags::INHERITED)
}

/// Tells whether the order of these entries has no effect.
pub(super) fn only_allow(entries: &[Ace]) -> bool {
    entries.iter().all(|ace| allowed(ace).is_some())
}

/// The entries of a descriptor. One without an ACL allows everything to everyone.
pub(crate) fn entries_of(descriptor: &SecurityDescriptor) -> Vec<Ace> {
    match &descriptor.dacl {
        Some(list) => list.entries.clone(),
        None => vec![Ace::allow(
            Sid::everyone(),
            AccessMask::FILE_ALL,
            AceFlags::NONE,
        )],
    }
}

/// Tells whether two ACLs differ at most in an order that has no effect.
pub(super) fn is_same(one: &[Ace], other: &[Ace]) -> bool {
    let has_all = |one: &[Ace], other: &[Ace]| other.iter().all(|ace| one.contains(ace));
    one == other || (only_allow(one) && has_all(one, other) && has_all(other, one))
}

/// Tells whether `wide` does everything that `ace` does, wherever `ace` applies.
pub(super) fn covers(wide: &Ace, ace: &Ace) -> bool {
    let has_rights = match (&wide.kind, &ace.kind) {
        (AceKind::Allowed { mask: all, .. }, AceKind::Allowed { mask, .. })
        | (AceKind::Denied { mask: all, .. }, AceKind::Denied { mask, .. }) => {
            account_of(wide) == account_of(ace) && map_generic(*all).contains(map_generic(*mask))
        }
        (wide, kind) => wide == kind,
    };
    let limits = AceFlags::INHERIT_ONLY | AceFlags::NO_PROPAGATE_INHERIT;
    has_rights
        && wide.flags.contains(ace.flags & TO_ALL_BELOW)
        && ace.flags.contains(wide.flags & limits)
}

impl Heir<'_> {
    /// Tells whether a stored descriptor was made without automatic inheritance.
    pub(super) fn lacks_marks(stored: &SecurityDescriptor) -> bool {
        !(stored.control).contains(SecurityControl::DACL_AUTO_INHERITED)
            && !entries_of(stored).iter().any(is_inherited)
    }

    /// The entries that it inherits from these entries of its folder.
    fn inherits(&self, folder: impl IntoIterator<Item = Ace>) -> Vec<Ace> {
        let nobody = Sid::new(0, &[0]);
        let owner = self.descriptor.owner.as_ref().unwrap_or(&nobody);
        let group = self.descriptor.group.as_ref().unwrap_or(&nobody);
        let list = Acl::new(folder.into_iter().collect());
        inherit::handed_down(&list, AceFlags::INHERITED, owner, group, self.is_directory)
    }

    /// Its entries. If it has no marks, those that its folder passes on are marked as inherited.
    // windows: it converts such an ACL by the same comparison before it propagates a change.
    pub(super) fn marked(&self, folder: Option<&Inheritance>) -> Vec<Ace> {
        let mut entries = entries_of(self.descriptor);
        let Some(folder) = folder.filter(|_| self.is_unmarked) else {
            return entries;
        };
        let passed = self.inherits(folder.before.iter().chain(&folder.after).cloned());
        for ace in &mut entries {
            if passed.iter().any(|wide| covers(wide, ace)) {
                ace.flags |= AceFlags::INHERITED;
            }
        }
        if only_allow(&entries) {
            entries.sort_by_key(is_inherited);
        }
        entries
    }
}

impl AclEdit {
    /// Tells whether an entry allows the account something.
    pub(super) fn admits(&self, ace: &Ace) -> bool {
        allowed(ace).is_some_and(|(sid, _)| *sid == self.account)
    }

    fn names(&self, ace: &Ace) -> bool {
        account_of(ace) == Some(&self.account)
    }

    /// The new entries of the file or folder that the operator has named.
    pub(super) fn of_named(&self, mut entries: Vec<Ace>, is_directory: bool) -> Vec<Ace> {
        if self.stops_inheriting {
            for ace in &mut entries {
                ace.flags.remove(AceFlags::INHERITED);
            }
        }
        let Some(rights) = self.grants else {
            entries.retain(|ace| is_inherited(ace) || !self.admits(ace));
            return entries;
        };
        let is_creator = [Sid::creator_owner(), Sid::creator_group()].contains(&self.account);
        let flags = match (is_directory, is_creator) {
            (false, _) => AceFlags::NONE,
            (true, false) => TO_ALL_BELOW,
            (true, true) => TO_ALL_BELOW | AceFlags::INHERIT_ONLY,
        };
        entries.retain(|ace| is_inherited(ace) || !self.names(ace));
        let own = entries.iter().rposition(|ace| !is_inherited(ace));
        let new = Ace::allow(self.account.clone(), rights, flags);
        entries.insert(own.map_or(0, |last| last + 1), new);
        entries
    }

    /// The new entries of a file or folder below the named one: the account's inherited entries
    /// are replaced.
    pub(super) fn of_heir(
        &self,
        mut entries: Vec<Ace>,
        heir: Heir,
        from: &Inheritance,
    ) -> Vec<Ace> {
        let own =
            |folder: &[Ace]| heir.inherits(folder.iter().filter(|it| self.names(it)).cloned());
        let (old, new) = (own(&from.before), own(&from.after));
        let is_own = |ace: &Ace| self.names(ace) || old.contains(ace);
        if self.grants.is_none() {
            // Without marks, an entry that an interrupted run has left looks like an explicit one.
            let may_be_inherited = |ace: &Ace| is_inherited(ace) || heir.is_unmarked;
            let passed = heir.inherits(from.after.iter().cloned());
            entries.retain(|ace| {
                !(allowed(ace).is_some() && is_own(ace) && may_be_inherited(ace))
                    || passed.iter().any(|wide| covers(wide, ace))
            });
            return entries;
        }
        // The account may also have inherited as the creator of the file.
        let others = heir.inherits(from.after.iter().filter(|it| !self.names(it)).cloned());
        entries.retain(|ace| {
            !(is_inherited(ace) && is_own(ace)) || others.iter().any(|wide| covers(wide, ace))
        });
        entries.extend(new);
        entries
    }
}

/// Replaces all inherited entries by those that the folder passes on, as Explorer does.
// deviation: not if that gives an account more. A file that was moved in from a closed folder stays
// closed.
pub(super) fn resynchronised(mut entries: Vec<Ace>, heir: Heir, from: &Inheritance) -> Vec<Ace> {
    let passed = heir.inherits(from.after.iter().cloned());
    let own = entries.iter().take_while(|ace| !is_inherited(ace)).count();
    let old = &entries[own..];
    let is_known = |ace: &Ace| allowed(ace).is_none() || old.iter().any(|wide| covers(wide, ace));
    if old.iter().all(is_inherited) && only_allow(old) && passed.iter().all(is_known) {
        entries.truncate(own);
        entries.extend(passed);
    }
    entries
}
