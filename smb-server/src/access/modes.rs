//! The owner and the permission bits of new files on disk. With `file-mode`, `directory-mode` or a
//! POSIX client they replace inherited permissions, as Samba's `create mask` does. Below a stored ACL
//! the ACL is inherited, and the options still choose the bits on disk.

use smb_backend::{FileKey, FileKind, ModeLimit, PosixWho, Security, StoredDescriptor, UnixOwner};
use smb_proto::security::{AceFlags, SecurityDescriptor};
use smb_types::{NtStatus, Sid};

use super::{
    Asker, New, Privileges, Reached, disk_mode::ModeJudge, identity::Identities, inherit, posix,
};
use crate::error::Refusal;

pub(super) const SET_GROUP_ID: u32 = 0o2000;
/// The uid of `nobody` and the gid of `nogroup`.
const NOBODY: u32 = 65_534;

/// What a directory without a stored descriptor means for the bits of new files.
#[derive(Debug, Clone, Copy)]
pub(super) struct PosixParent {
    /// Its group, if new files get that one.
    gid: Option<u32>,
    /// The bits that its default ACL leaves.
    allowed: u32,
}

impl PosixParent {
    pub(super) fn of(directory: &Security) -> Option<Self> {
        let bits = |who| {
            let entry = directory.default_acl.iter().find(|entry| entry.who == who);
            entry.map(|entry| entry.permissions)
        };
        let group = bits(PosixWho::Mask).or(bits(PosixWho::Group));
        let classes = [bits(PosixWho::Owner), group, bits(PosixWho::Other)];
        (directory.stored == StoredDescriptor::None).then(|| Self {
            gid: (directory.mode & SET_GROUP_ID != 0).then_some(directory.gid),
            allowed: classes
                .iter()
                .fold(0o7, |all, bits| all << 3 | bits.unwrap_or(7)),
        })
    }
}

/// A new file with the share's bits.
pub(super) struct ByMode {
    /// The descriptor that the bits amount to.
    pub(super) descriptor: SecurityDescriptor,
    /// The creator is not the owner on disk, so the descriptor has to be stored.
    pub(super) is_stored: bool,
    pub(super) owner: Option<UnixOwner>,
    /// None leaves the umask to choose.
    pub(super) mode: Option<u32>,
}

/// The owner and the group of a new file, whatever their numbers are.
struct Creator(Sid, Sid);

impl Creator {
    /// The descriptor that these bits amount to.
    fn derive(&self, key: FileKey, kind: FileKind, mode: u32) -> SecurityDescriptor {
        let security = Security {
            key,
            kind,
            stored: StoredDescriptor::None,
            basis: smb_backend::UnixBasis::Same,
            uid: 0,
            gid: 0,
            mode,
            acl: Vec::new(),
            default_acl: Vec::new(),
        };
        posix::derive(&security, self)
    }
}

impl Identities for Creator {
    fn of_uid(&self, _uid: u32) -> Sid {
        self.0.clone()
    }
    fn of_gid(&self, _gid: u32) -> Sid {
        self.1.clone()
    }
    fn uid(&self, _sid: &Sid) -> Option<u32> {
        None
    }
    fn gid(&self, _sid: &Sid) -> Option<u32> {
        None
    }
}

impl Asker {
    /// Whom a file with this descriptor belongs to on disk, and its permission bits there; None
    /// leaves the server's user and its umask.
    pub(crate) fn on_disk(
        &self,
        made: &SecurityDescriptor,
        is_directory: bool,
    ) -> (Option<UnixOwner>, Option<u32>) {
        let forced = self.rules.force_user.map(|user| UnixOwner {
            uid: user.uid,
            gid: user.gid,
        });
        // Where no descriptor can be kept, owner and bits are all that says who may do what.
        if !self.rules.map && self.keeps_descriptors() {
            return (forced, None);
        }
        let Some(uid) = made
            .owner
            .as_ref()
            .and_then(|owner| self.accounts.uid(owner))
        else {
            return (forced, None);
        };
        let of_user = self
            .token
            .unix()
            .filter(|unix| unix.uid == uid)
            .and_then(|unix| unix.gid);
        let gid = made
            .group
            .as_ref()
            .and_then(|group| self.accounts.gid(group))
            .or(of_user);
        (
            Some(UnixOwner { uid, gid }),
            Some(inherit::mode_of(made, is_directory)),
        )
    }

    /// Tells whether a new file should belong on disk to its owner, and would belong to root where
    /// that account lacks an id. Without stored ACLs, root's files are all that a local user without
    /// a uid can have.
    fn could_fall_to_root(&self, made: &SecurityDescriptor) -> bool {
        let is_mapped = |owner: &Sid| match (self.rules.map, self.keeps_descriptors()) {
            (false, true) => false,
            (true, true) if owner == self.token.user() => true,
            _ => self.accounts.is_of_a_domain(owner),
        };
        made.owner.as_ref().is_some_and(is_mapped) && rustix::process::geteuid().is_root()
    }

    /// Completes the owner and the bits of a new file: a missing id of an account is
    /// `nobody` or `nogroup`, never root. `inherits_group`: its directory gives it a group.
    pub(crate) fn never_root(
        &self,
        (made, is_directory): (&SecurityDescriptor, bool),
        (owner, mode): (Option<UnixOwner>, Option<u32>),
        inherits_group: bool,
    ) -> (Option<UnixOwner>, Option<u32>) {
        if !self.could_fall_to_root(made) {
            return (owner, mode);
        }
        let mut mode = mode.unwrap_or_else(|| inherit::mode_of(made, is_directory));
        let uid = owner.map_or(NOBODY, |owner| owner.uid);
        let mut gid = owner.and_then(|owner| owner.gid);
        if gid.is_none() && !inherits_group {
            // Guests are in this group, so it gets no more than all others.
            (gid, mode) = (Some(NOBODY), mode & (!0o070 | mode << 3));
        }
        (Some(UnixOwner { uid, gid }), Some(mode))
    }

    /// The owner and the bits on disk of a file that a client creates.
    ///
    /// # Errors
    /// ACCESS_DENIED for a domain account without a uid, where no ACL can name the owner.
    pub(super) fn owner_of_new(
        &self,
        (at, new): (&Reached, &New<'_>),
        made: &SecurityDescriptor,
        by_mode: Option<&ByMode>,
    ) -> Result<(Option<UnixOwner>, Option<u32>), Refusal> {
        let is_directory = new.kind == FileKind::Directory;
        let (owner, mode) = match by_mode {
            Some(by_mode) => (by_mode.owner, by_mode.mode),
            None => {
                // An inherited ACL decides about access; the client still sees the bits it chose.
                let (owner, mode) = self.on_disk(made, is_directory);
                (owner, new.mode.or(mode))
            }
        };
        if owner.is_none() && !self.keeps_descriptors() && self.could_fall_to_root(made) {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "the account has no uid, and the file system stores no ACL",
            ));
        }
        Ok(self.never_root((made, is_directory), (owner, mode), at.inherits_group()))
    }

    /// The most that a new file's mode may give to others. None: it is all that the file has.
    pub(super) fn mode_limit(
        &self,
        at: &Reached,
        (made, is_directory): (&SecurityDescriptor, bool),
        owner: Option<UnixOwner>,
    ) -> Option<ModeLimit> {
        let parent = &at
            .parent
            .as_ref()
            .filter(|_| self.keeps_descriptors())?
            .security;
        let uid = owner.map_or_else(|| rustix::process::geteuid().as_raw(), |it| it.uid);
        let gid = (owner.and_then(|owner| owner.gid))
            .or(at.inherits_group().then_some(parent.gid))
            .unwrap_or_else(|| rustix::process::getegid().as_raw());
        let judge = ModeJudge::new(made, is_directory, &self.accounts);
        let bits = judge.most((uid, gid), &parent.default_acl);
        Some(ModeLimit { bits, gid })
    }

    /// None: neither the share nor the client chooses bits.
    pub(super) fn by_mode(&self, at: &Reached, new: &New<'_>) -> Option<ByMode> {
        self.of_bits(at, new).or_else(|| self.with_acl(at, new))
    }

    /// The share's bits for this kind of file.
    pub(super) fn mode_of_share(&self, is_directory: bool) -> Option<u32> {
        if is_directory {
            self.rules.directory_mode
        } else {
            self.rules.file_mode
        }
    }

    /// A file that inherits its ACL, or gets its client's, on a share that chooses bits.
    fn with_acl(&self, at: &Reached, new: &New<'_>) -> Option<ByMode> {
        self.rules.file_mode.or(self.rules.directory_mode)?;
        let (parent, is_directory) = (at.parent.as_ref()?, new.kind == FileKind::Directory);
        let (above, token) = (&parent.descriptor, &self.token);
        let inherits = new.descriptor.is_none();
        let made = match above
            .group
            .clone()
            .filter(|_| inherits && at.inherits_group())
        {
            Some(group) => {
                let (owners, sent) = ((token.user().clone(), group), SecurityDescriptor::default());
                inherit::of_new_for(owners, sent, above, false, is_directory)
            }
            None => {
                let may_audit = token.holds(Privileges::SECURITY);
                inherit::of_new(new.descriptor, above, token, may_audit, is_directory)
            }
        };
        let mut descriptor = made.ok()?;
        let is_first_acl = is_directory && inherits && parent.posix.is_some();
        if let Some(of_files) = self.rules.file_mode.filter(|_| is_first_acl) {
            let creator = Creator(token.user().clone(), token.primary_group().clone());
            hand_down(
                &mut descriptor,
                creator.derive(parent.security.key, new.kind, of_files),
            );
        }
        let (owner, by_acl) = self.on_disk(&descriptor, is_directory);
        // Where the owners on disk are the real ones, local users get no more than the ACL gives.
        let limit = by_acl.map_or(u32::MAX, |bits| 0o7700 | bits | (bits & 0o044) >> 2);
        let of_share = self.mode_of_share(is_directory).map(|bits| bits & limit);
        Some(ByMode {
            descriptor,
            is_stored: true,
            owner: owner.map(|owner| UnixOwner {
                gid: owner.gid.filter(|_| !at.inherits_group()),
                ..owner
            }),
            mode: new.mode.or(of_share).or(by_acl),
        })
    }

    /// A file whose permissions are its bits. None: it inherits, or gets its client's descriptor.
    fn of_bits(&self, at: &Reached, new: &New<'_>) -> Option<ByMode> {
        let (rules, is_directory) = (&self.rules, new.kind == FileKind::Directory);
        let chosen = new.mode.or(self.mode_of_share(is_directory));
        let chosen = chosen.filter(|_| new.descriptor.is_none())?;
        let parent = at.parent.as_ref()?;
        let (posix, key) = (parent.posix?, parent.security.key);
        let group = match posix.gid {
            Some(gid) => self.accounts.of_gid(gid),
            None => self.token.primary_group().clone(),
        };
        let creator = Creator(self.token.user().clone(), group);
        let derive = |mode| creator.derive(key, new.kind, mode);
        let mode = chosen & posix.allowed;
        let mut descriptor = derive(mode);
        if let Some(of_files) = rules.file_mode.filter(|_| is_directory) {
            hand_down(&mut descriptor, derive(of_files));
        }
        let own = self.token.unix();
        let owner = own.filter(|_| rules.map).or(rules.force_user);
        Some(ByMode {
            descriptor,
            is_stored: owner.is_none() || owner.map(|user| user.uid) != own.map(|user| user.uid),
            owner: owner.map(|user| UnixOwner {
                uid: user.uid,
                gid: posix.gid.or(user.gid),
            }),
            mode: Some(mode),
        })
    }
}

/// Makes a directory hand its own entries down to directories only, and those of `files` to files.
fn hand_down(directory: &mut SecurityDescriptor, files: SecurityDescriptor) {
    let (Some(list), Some(files)) = (&mut directory.dacl, files.dacl) else {
        return;
    };
    for entry in &mut list.entries {
        entry.flags.0 &= !AceFlags::OBJECT_INHERIT.0;
    }
    for mut entry in files.entries {
        if entry.flags.contains(AceFlags::INHERIT_ONLY) {
            entry.flags.0 &= !AceFlags::CONTAINER_INHERIT.0;
            list.entries.push(entry);
        }
    }
}
