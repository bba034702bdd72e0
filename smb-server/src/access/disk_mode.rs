//! The mode on disk of a file with a Windows ACL: it gives local users no more than the ACL does.

use std::sync::LazyLock;

use smb_backend::{FileKind, PosixEntry, PosixWho, Security, StoredDescriptor, UnixBasis};
use smb_proto::security::{AceFlags, AceKind, SecurityDescriptor};
use smb_types::{AccessMask, Sid};

use super::{Asker, descriptor, identity::Identities, is_private_bin, map_generic};

/// The group `root`, whose members count as administrators.
const ROOT_GROUP: u32 = 0;
/// The groups that include every local user.
static ALL_USERS: LazyLock<[Sid; 2]> =
    LazyLock::new(|| [Sid::everyone(), Sid::authenticated_users()]);
/// Entries for these share a file with no other user.
static PRIVATE: LazyLock<[Sid; 3]> =
    LazyLock::new(|| [Sid::administrators(), Sid::system(), Sid::owner_rights()]);

/// Tells what an ACL allows in terms of permission bits.
pub(super) struct ModeJudge<'a> {
    descriptor: &'a SecurityDescriptor,
    is_directory: bool,
    identities: &'a dyn Identities,
}

const fn is_named(entry: &PosixEntry) -> bool {
    matches!(entry.who, PosixWho::User(_) | PosixWho::NamedGroup(_))
}

/// Tells whether a POSIX ACL gives a user or group less than all others.
pub(super) fn excludes_somebody(security: &Security) -> bool {
    let is_less = |entry: &PosixEntry| security.mode & 7 & !entry.permissions != 0;
    (security.acl.iter()).any(|entry| is_named(entry) && is_less(entry))
}

impl<'a> ModeJudge<'a> {
    pub(super) fn new(
        descriptor: &'a SecurityDescriptor,
        is_directory: bool,
        identities: &'a dyn Identities,
    ) -> Self {
        Self {
            descriptor,
            is_directory,
            identities,
        }
    }

    fn entries(&self) -> impl Iterator<Item = &AceKind> {
        let all = self.descriptor.dacl.iter().flat_map(|acl| &acl.entries);
        all.filter(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY))
            .map(|ace| &ace.kind)
    }

    /// The bits that the ACL gives to everybody of a class. An entry that denies may concern any of
    /// them, unless it names somebody who falls into another class.
    fn bits(&self, is_in_class: impl Fn(&Sid) -> bool, is_elsewhere: impl Fn(&Sid) -> bool) -> u32 {
        let (mut allowed, mut denied) = (AccessMask::NONE, AccessMask::NONE);
        if self.descriptor.dacl.is_none() {
            allowed = AccessMask::FILE_ALL;
        }
        for entry in self.entries() {
            match (entry, descriptor::denial(entry)) {
                (AceKind::Allowed { mask, sid }, _)
                    if ALL_USERS.contains(sid) || is_in_class(sid) =>
                {
                    allowed |= map_generic(*mask);
                }
                (_, Some((mask, sid))) if is_in_class(&sid) || !is_elsewhere(&sid) => {
                    denied |= map_generic(mask);
                }
                _ => {}
            }
        }
        let rights = allowed.without(denied);
        let writes = AccessMask::WRITE_DATA | AccessMask::APPEND_DATA;
        let reads = rights.contains(AccessMask::READ_DATA);
        u32::from(reads) << 2
            | u32::from(rights.contains(writes)) << 1
            | u32::from(rights.contains(AccessMask::EXECUTE))
    }

    fn is_user(&self, uid: u32) -> impl Fn(&Sid) -> bool + Copy {
        move |sid| self.identities.uid(sid) == Some(uid)
    }

    fn is_group(&self, gid: u32) -> impl Fn(&Sid) -> bool + Copy {
        move |sid| self.identities.gid(sid) == Some(gid)
    }

    /// Read permission for the group, if the ACL admits more than the owner and administrators.
    /// It goes to the group `root`, so that `chmod 600` is a change that can be noticed.
    fn shared_bits(&self) -> u32 {
        let is_other = |entry: &AceKind| {
            matches!(entry, AceKind::Allowed { sid, .. }
                if !PRIVATE.contains(sid) && Some(sid) != self.descriptor.owner.as_ref())
        };
        match (self.entries().any(is_other), self.is_directory) {
            (false, _) => 0,
            (true, false) => 4,
            (true, true) => 5,
        }
    }

    /// The most that the mode of a file with this owner, group and POSIX ACL may have.
    pub(super) fn most(&self, (uid, gid): (u32, u32), posix_acl: &[PosixEntry]) -> u32 {
        let (owner, group) = (self.is_user(uid), self.is_group(gid));
        let of_others = self.bits(|_| false, |sid| owner(sid) || group(sid));
        let mut of_group = self.bits(group, owner);
        if gid == ROOT_GROUP {
            of_group |= self.shared_bits();
        }
        // With a POSIX ACL, the group's bits are the mask of all its entries.
        let left_by = |entry: &PosixEntry| {
            let allowed = match entry.who {
                PosixWho::Group => of_group,
                PosixWho::User(uid) => self.bits(self.is_user(uid), owner),
                PosixWho::NamedGroup(gid) => self.bits(self.is_group(gid), owner),
                PosixWho::Owner | PosixWho::Mask | PosixWho::Other => 7,
            };
            allowed | !entry.permissions
        };
        let mask = match posix_acl {
            [] => of_group,
            entries => entries.iter().fold(7, |mask, entry| mask & left_by(entry)),
        };
        0o7700 | mask << 3 | of_others
    }

    /// The bits that the server gives a file with this ACL in any case, if the umask lets it.
    pub(super) fn least(&self, is_kept_by_server: bool) -> u32 {
        let of_others = self.bits(|_| false, |_| false);
        let of_owner = self.bits(|sid| Some(sid) == self.descriptor.owner.as_ref(), |_| false);
        let shared = if is_kept_by_server {
            self.shared_bits()
        } else {
            0
        };
        of_owner << 6 | (of_others | shared) << 3 | of_others
    }
}

/// What goes to the disk with a changed descriptor; None keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OnDisk {
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    pub(crate) mode: Option<u32>,
    pub(crate) basis: UnixBasis,
}

/// The basis of a descriptor that is stored again without a new ACL. A file that was judged by its
/// Unix permissions still is.
pub(crate) fn kept_basis(before: &Security) -> UnixBasis {
    match before.stored {
        StoredDescriptor::None => UnixBasis::Changed,
        StoredDescriptor::Bytes(_) | StoredDescriptor::Damaged => before.basis,
    }
}

impl Asker {
    /// The owner and mode of a file whose descriptor changes. `sets_acl`: its DACL is replaced.
    pub(crate) fn after_change(
        &self,
        before: &Security,
        new: &SecurityDescriptor,
        sets_acl: bool,
    ) -> OnDisk {
        let (current, is_directory) = (self.descriptor(before), before.kind == FileKind::Directory);
        let (owner, mapped_mode) = self.on_disk(new, is_directory);
        let owner = owner.filter(|_| new.owner != current.owner || new.group != current.group);
        let (uid, gid) = (owner.map(|it| it.uid), owner.and_then(|it| it.gid));
        let basis = match sets_acl {
            true => UnixBasis::Same,
            false => kept_basis(before),
        };
        // An ACL says nothing of whom new entries belong to on disk, nor of who removes them there.
        let (kept, readable) = match is_directory {
            true => (before.mode & 0o3000, 0o055),
            false => (0, 0o044),
        };
        let readable = readable & self.mode_of_share(is_directory).unwrap_or(u32::MAX);
        let wanted = mapped_mode.map_or(before.mode | readable, |mode| mode | kept);
        let owners = (uid.unwrap_or(before.uid), gid.unwrap_or(before.gid));
        let judge = ModeJudge::new(new, is_directory, &self.accounts);
        let mut mode = wanted & judge.most(owners, &before.acl);
        if mode & 0o1777 == smb_backend::UNFINISHED_MODE {
            mode &= !super::posix::STICKY;
        }
        // A private recycle bin is recognised by its mode.
        let follows_acl = basis == UnixBasis::Same && !is_private_bin(before);
        OnDisk {
            uid,
            gid,
            mode: (follows_acl && mode != before.mode).then_some(mode),
            basis,
        }
    }
}
