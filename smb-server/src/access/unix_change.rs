//! chmod, chown and chgrp of POSIX clients and Macs. They travel in security descriptors, as SIDs
//! below S-1-5-88, and are never stored as such.

use smb_backend::{FileKind, Security, StoredDescriptor};
use smb_proto::security::{Ace, AceFlags, AceKind, SecurityDescriptor, SecurityInformation};
use smb_types::{AccessMask, NtStatus, Sid};

use super::{Asker, Identities, Privileges, posix};
use crate::error::Refusal;

const NFS: u32 = 88;
const UID: u32 = 1;
const GID: u32 = 2;
const MODE: u32 = 3;

/// The kind and the number of a SID below S-1-5-88.
fn nfs_number(sid: &Sid) -> Option<(u32, u32)> {
    match (sid.authority, sid.sub_authorities.as_slice()) {
        (5, [NFS, kind, number]) => Some((*kind, *number)),
        _ => None,
    }
}

/// Shows a Mac the mode, the owner and the group, in entries that deny nothing.
pub(crate) fn add_nfs_entries(descriptor: &mut SecurityDescriptor, of: &Security) {
    let entry = |(kind, number)| {
        Ace::deny(
            Sid::new(5, &[NFS, kind, number]),
            AccessMask::NONE,
            AceFlags::NONE,
        )
    };
    if let Some(list) = &mut descriptor.dacl {
        list.entries
            .extend([(MODE, of.mode), (UID, of.uid), (GID, of.gid)].map(entry));
    }
}

/// What a client wants changed; None stays.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UnixChange {
    mode: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
}

impl UnixChange {
    /// Takes it out of a descriptor, and out of the parts that are to be set.
    pub(crate) fn take(
        descriptor: &mut SecurityDescriptor,
        which: &mut SecurityInformation,
    ) -> Self {
        let mut change = Self::default();
        if let Some(list) = descriptor
            .dacl
            .as_mut()
            .filter(|_| which.contains(SecurityInformation::DACL))
        {
            list.entries.retain(|ace| {
                let (AceKind::Allowed { sid, .. } | AceKind::Denied { sid, .. }) = &ace.kind else {
                    return true;
                };
                let number = nfs_number(sid);
                if let Some((MODE, mode)) = number {
                    change.mode = Some(mode);
                }
                number.is_none()
            });
        }
        let parts = [
            (
                SecurityInformation::OWNER,
                &descriptor.owner,
                &mut change.uid,
            ),
            (
                SecurityInformation::GROUP,
                &descriptor.group,
                &mut change.gid,
            ),
        ];
        for (part, sid, id) in parts {
            if which.contains(part)
                && let Some((_, number)) = sid.as_ref().and_then(nfs_number)
            {
                *id = Some(number);
                which.remove(part);
            }
        }
        change
    }

    /// Tells whether it is a chmod, which replaces the ACL that came with it. A Mac sends the
    /// present mode with every ACL.
    pub(crate) fn is_chmod(&self, of: &Security, is_posix: bool) -> bool {
        self.mode
            .is_some_and(|mode| is_posix || (mode ^ of.mode) & 0o7777 != 0)
    }

    pub(crate) fn forget_mode(&mut self) {
        self.mode = None;
    }
}

/// Keeps the owner and the group of a descriptor, whatever their numbers are.
struct Owners<'a>(&'a SecurityDescriptor);

impl Identities for Owners<'_> {
    fn of_uid(&self, uid: u32) -> Sid {
        self.0.owner.clone().unwrap_or_else(|| Sid::unix_user(uid))
    }
    fn of_gid(&self, gid: u32) -> Sid {
        self.0.group.clone().unwrap_or_else(|| Sid::unix_group(gid))
    }
    fn uid(&self, _sid: &Sid) -> Option<u32> {
        None
    }
    fn gid(&self, _sid: &Sid) -> Option<u32> {
        None
    }
}

/// What a permitted change stores; None keeps.
#[derive(Debug)]
pub(crate) struct MayChangeUnix {
    pub(crate) descriptor: Option<Vec<u8>>,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    pub(crate) mode: Option<u32>,
}

impl Asker {
    /// Decides what a change stores. A stored ACL is replaced by what the new mode amounts to.
    ///
    /// # Errors
    /// INVALID_OWNER for another's uid or gid without the privilege.
    pub(crate) fn may_change_unix(
        &self,
        before: Security,
        change: &UnixChange,
    ) -> Result<MayChangeUnix, Refusal> {
        let uid = change.uid.filter(|uid| *uid != before.uid);
        let gid = change.gid.filter(|gid| *gid != before.gid);
        let (owner, group) = (
            uid.map(|uid| self.accounts.of_uid(uid)),
            gid.map(|gid| self.accounts.of_gid(gid)),
        );
        if owner.iter().any(|owner| !self.token.may_give_to(owner))
            || group
                .iter()
                .any(|group| !self.token.is(group) && !self.token.holds(Privileges::RESTORE))
        {
            return Err(Refusal::new(
                NtStatus::INVALID_OWNER,
                "files cannot be given to this owner or group",
            ));
        }
        let mode = change
            .mode
            .map(|mode| crate::posix::settable(mode, before.kind == FileKind::Directory));
        let descriptor = (before.stored != StoredDescriptor::None).then(|| {
            let mut descriptor = self.descriptor(&before);
            descriptor.owner = owner.or(descriptor.owner);
            descriptor.group = group.or(descriptor.group);
            if let Some(mode) = mode {
                let bits = Security {
                    mode,
                    acl: Vec::new(),
                    default_acl: Vec::new(),
                    ..before
                };
                descriptor.dacl = posix::derive(&bits, &Owners(&descriptor)).dacl;
            }
            descriptor.to_bytes()
        });
        Ok(MayChangeUnix {
            descriptor,
            uid,
            gid,
            mode,
        })
    }
}
