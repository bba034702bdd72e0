//! How a file's two sets of permissions combine (docs/design/security.md, Two sets of permissions).
//! Every decision about a file or directory passes [`Asker::own_rights`].

use smb_backend::{FileKind, PosixWho, RelPath, Security, StoredDescriptor, UnixBasis};
use smb_proto::security::{Ace, AceFlags, AceKind, SecurityDescriptor};
use smb_types::{AccessMask, Sid};

use super::{
    Asker, Reached, descriptor,
    disk_mode::{ModeJudge, excludes_somebody},
    identity::Identities as _,
    posix::{self, Owners},
};
use crate::blocking::blocking;

/// Which permissions decide about a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JudgedBy {
    /// Its Windows ACL.
    Acl,
    /// Its owner, mode and POSIX ACL, because it has no Windows ACL.
    Unix,
    /// Both, because the Unix permissions were changed after the ACL was stored.
    Both,
}

/// What a file's own permissions give a client, without privileges.
#[derive(Debug, Clone)]
pub(super) struct OwnRights {
    pub(super) descriptor: SecurityDescriptor,
    pub(super) rights: AccessMask,
    pub(super) judged_by: JudgedBy,
}

/// A rule that gives a client less than a file's own ACL or mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// The file is judged by its Unix permissions, and the client may not pass through the
    /// directory with so many components.
    ClosedWay { depth: usize },
    /// The Unix permissions were changed after the ACL was stored.
    ChangedOnDisk,
    /// Samba has stored the ACL, and its POSIX ACL gives the client less.
    PosixAclOfSamba,
    /// The file is in a snapshot or a recycle bin, and today's file or directory with so many
    /// components gives less.
    Today { depth: usize },
}

/// The number of a path's components in its share.
pub(super) fn depth_of(path: &RelPath) -> usize {
    path.components().count() - usize::from(path.snapshot().is_some())
}

impl Asker {
    /// Which permissions decide about a file with so many components in its path.
    pub(super) fn judged_by(&self, security: &Security, depth: usize) -> JudgedBy {
        match (&security.stored, security.basis) {
            (StoredDescriptor::None, _) => JudgedBy::Unix,
            (StoredDescriptor::Damaged, _) | (_, UnixBasis::Same | UnixBasis::SameForSamba) => {
                JudgedBy::Acl
            }
            (_, UnixBasis::Changed) => JudgedBy::Both,
            (_, UnixBasis::Unrecorded) if self.looks_closed(security, depth) => JudgedBy::Both,
            (_, UnixBasis::Unrecorded) => JudgedBy::Acl,
        }
    }

    /// Tells whether the Unix permissions give less than the server would have given a file with
    /// this ACL. That is the only sign of a change if the ACL has no record.
    fn looks_closed(&self, security: &Security, depth: usize) -> bool {
        let is_directory = security.kind == FileKind::Directory;
        // The server creates a share's root and home folders closed.
        if is_directory && depth <= usize::from(self.features.home_folders) {
            return false;
        }
        if excludes_somebody(security) {
            return true;
        }
        let most = self.mode_of_share(is_directory).unwrap_or_else(|| {
            let all = if is_directory { 0o777 } else { 0o666 };
            all & !smb_backend::umask()
        });
        if most & !security.mode == 0 {
            return false;
        }
        let descriptor = self.descriptor(security);
        // So are the directories of a recycle bin.
        if is_directory && descriptor.owner == Some(Sid::system()) {
            return false;
        }
        let judge = ModeJudge::new(&descriptor, is_directory, &self.accounts);
        let is_kept_by_server = !self.rules.map && self.is_servers_or_forced(security.uid);
        most & judge.least(is_kept_by_server) & !security.mode != 0
    }

    fn is_servers_or_forced(&self, uid: u32) -> bool {
        smb_backend::is_server_user(uid) || self.rules.force_user.is_some_and(|it| it.uid == uid)
    }

    /// The owner of a file for its Unix permissions. Without a record, a mode may be one that a
    /// POSIX client chose for its own file, which the server's user only keeps for it.
    fn unix_owner(&self, security: &Security, descriptor: &SecurityDescriptor) -> Sid {
        let is_kept =
            security.basis == UnixBasis::Unrecorded && self.is_servers_or_forced(security.uid);
        let of_acl = descriptor.owner.clone().filter(|_| is_kept);
        of_acl.unwrap_or_else(|| self.accounts.of_uid(security.uid))
    }

    /// What the Unix permissions of a file with an ACL give.
    fn unix_rights(&self, security: &Security, descriptor: &SecurityDescriptor) -> AccessMask {
        let owners = Owners {
            uid: (security.uid, self.unix_owner(security, descriptor)),
            others: &self.accounts,
        };
        descriptor::by_list(&posix::derive(security, &owners), &self.token_for(security))
    }

    /// The rights that the kernel refuses to smbd for this client. A POSIX ACL cannot express every
    /// ACL: a group's entry hides the one for all others. Nothing is refused if an entry for the
    /// client has an id on disk that the cluster does not know.
    fn refused_by_samba(&self, security: &Security, descriptor: &SecurityDescriptor) -> AccessMask {
        if security.basis != UnixBasis::SameForSamba {
            return AccessMask::NONE;
        }
        let is_on_disk = |who| security.acl.iter().any(|entry| entry.who == who);
        let is_known = |sid: &Sid| {
            let (uid, gid) = (self.accounts.uid(sid), self.accounts.gid(sid));
            *sid == Sid::everyone()
                || uid.is_some_and(|id| id == security.uid || is_on_disk(PosixWho::User(id)))
                || gid.is_some_and(|id| id == security.gid || is_on_disk(PosixWho::NamedGroup(id)))
        };
        let is_unknown = |ace: &Ace| matches!(&ace.kind, AceKind::Allowed { sid, .. } if self.token.is(sid) && !is_known(sid));
        if (descriptor.dacl.iter().flat_map(|acl| &acl.entries)).any(is_unknown) {
            return AccessMask::NONE;
        }
        let writes = AccessMask::WRITE_DATA | AccessMask::APPEND_DATA | AccessMask::DELETE_CHILD;
        (AccessMask::READ_DATA | writes).without(self.unix_rights(security, descriptor))
    }

    /// What the permissions of a file with so many components in its path give by themselves.
    pub(super) fn own_rights(&self, security: &Security, depth: usize) -> OwnRights {
        let (descriptor, judged_by) = (self.descriptor(security), self.judged_by(security, depth));
        let mut rights = descriptor::by_list(&descriptor, &self.token_for(security));
        if judged_by == JudgedBy::Both {
            // A mode says nothing of deletion: see `present_rights`.
            rights &= self.unix_rights(security, &descriptor) | AccessMask::DELETE;
        }
        rights = rights.without(self.refused_by_samba(security, &descriptor));
        OwnRights {
            descriptor,
            rights,
            judged_by,
        }
    }

    /// Tells whether the Unix permissions of a directory count, and keep the client from passing.
    pub(super) fn unix_closes(&self, directory: &Security, found: &OwnRights) -> bool {
        let rights = match found.judged_by {
            JudgedBy::Acl => return false,
            JudgedBy::Unix => found.rights,
            JudgedBy::Both => self.unix_rights(directory, &found.descriptor),
        };
        !rights.contains(AccessMask::EXECUTE)
    }

    /// What a file, its directory and the way to it give, without privileges.
    // MS-FSA 2.1.5.1.2.1
    // Who may delete children of the directory may delete this one, and who may list it sees the
    // attributes of what is in it.
    pub(super) fn present_rights(&self, at: &Reached, security: &Security) -> AccessMask {
        let own = self.own_rights(security, depth_of(&at.path));
        if own.judged_by != JudgedBy::Acl && at.closed_at.is_some() {
            return AccessMask::NONE;
        }
        let owns_on_disk = || self.token.is(&self.unix_owner(security, &own.descriptor));
        let owns = || {
            let of_acl = own.descriptor.owner.as_ref();
            owns_on_disk()
                || (own.judged_by == JudgedBy::Acl && of_acl.is_some_and(|it| self.token.is(it)))
        };
        let mut by_directory = at.rights_by_directory(owns);
        if super::recycle_bin::holds_bins(&at.path, security, &own.descriptor) {
            by_directory = by_directory.without(AccessMask::DELETE);
        }
        if security.stored == StoredDescriptor::Damaged {
            by_directory = by_directory.without(AccessMask::READ_ATTRIBUTES);
        }
        let mut rights = own.rights;
        let is_sticky = at.parent.as_ref().is_some_and(|parent| parent.is_sticky);
        // Its ACL was inherited from the directory's mode without regard to the sticky bit.
        if is_sticky && security.basis == UnixBasis::Unrecorded && !owns() {
            rights &= self.unix_rights(security, &own.descriptor);
        }
        let is_left_to_unix = is_sticky || own.judged_by == JudgedBy::Both;
        if is_left_to_unix && !owns() && !self.token.is_administrator() {
            rights = rights.without(AccessMask::DELETE);
        }
        rights | by_directory
    }

    /// The descriptor that clients see. A directory's ACL limits what the mode of a file below it
    /// gives to others, so those entries show as inherited: Explorer then replaces them when it
    /// passes that ACL on, where it would keep them as the file's own.
    pub(crate) fn shown_descriptor(
        &self,
        path: &RelPath,
        security: &Security,
    ) -> SecurityDescriptor {
        let mut descriptor = self.descriptor(security);
        let is_below_acl = || {
            let way = blocking(|| self.names.security_on_the_way(path));
            way.is_ok_and(|way| way.iter().any(|it| it.stored != StoredDescriptor::None))
        };
        if security.stored == StoredDescriptor::None && is_below_acl() {
            let entries = descriptor.dacl.iter_mut().flat_map(|acl| &mut acl.entries);
            let to_all = |ace: &&mut Ace| matches!(&ace.kind, AceKind::Allowed { sid, .. } if *sid == Sid::everyone());
            entries
                .filter(to_all)
                .for_each(|ace| ace.flags |= AceFlags::INHERITED);
        }
        descriptor
    }

    /// The rule that gives the client less than the file's own ACL or mode, if there is one.
    pub(crate) fn limit(&self, at: &Reached, security: &Security) -> Option<Limit> {
        let (judged_by, present) = (
            self.judged_by(security, depth_of(&at.path)),
            self.present_rights(at, security),
        );
        let closed_way = at.closed_at.filter(|_| judged_by != JudgedBy::Acl);
        let today = at.today.filter(|today| !today.rights.contains(present));
        (closed_way.map(|depth| Limit::ClosedWay { depth }))
            .or(today.map(|today| Limit::Today { depth: today.depth }))
            .or((judged_by == JudgedBy::Both).then_some(Limit::ChangedOnDisk))
            .or_else(|| {
                let descriptor = self.descriptor(security);
                let refused = self.refused_by_samba(security, &descriptor);
                let by_acl = descriptor::by_list(&descriptor, &self.token);
                by_acl.intersects(refused).then_some(Limit::PosixAclOfSamba)
            })
    }
}
