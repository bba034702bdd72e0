//! A file's permissions on disk: which attributes hold them, changing a descriptor together with
//! owner and mode, and clearing setuid before a write.

use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{self, FileType, Statx};

use super::{
    file::PosixFile,
    node::{Node, POSIX_ACL},
    owner_write::readable_by_node,
    stat::{cached_statx, is_symlink},
};
use crate::{
    BackendError, NewPermissions, PosixEntry, Result, UnixBasis, ntacl, unix_record::UnixRecord,
};

/// The uid of the original, on a copy in a snapshot that belongs to root.
pub(super) const ORIGINAL_OWNER: &str = "security.holdfast.owner";
const SET_USER_ID: u32 = 0o4000;
/// Without the group's execute bit, setgid gives a program no group.
const SET_GROUP_ID_PROGRAM: u32 = 0o2010;

pub(super) fn record_of(stat: &Statx, acl: &[PosixEntry]) -> UnixRecord {
    UnixRecord::new(stat.stx_uid, stat.stx_gid, stat.stx_mode.into(), acl)
}

/// The mode that a write by a user leaves. None: the file keeps its mode.
pub(super) fn mode_after_write(stat: &Statx) -> Option<u32> {
    let before = u32::from(stat.stx_mode);
    let mut mode = before & !SET_USER_ID;
    if mode & SET_GROUP_ID_PROGRAM == SET_GROUP_ID_PROGRAM {
        mode &= !crate::security::SET_GROUP_ID;
    }
    (mode != before && FileType::from_raw_mode(before) == FileType::RegularFile).then_some(mode)
}

/// The attributes with permissions that a file may have.
#[derive(Clone, Copy, Debug)]
pub(super) struct PermissionAttributes {
    pub(super) descriptor: bool,
    pub(super) posix_acl: bool,
}

impl Node {
    /// One list of names saves up to four reads. Only a local file system surely lists POSIX ACLs.
    pub(super) fn permission_attributes(&self, stat: &Statx) -> Result<PermissionAttributes> {
        let mut names = [0; 512];
        let length = match (self.mount_at(stat)?.is_local(), self.is_path_only) {
            (true, true) => fs::listxattr(self.proc_path(), &mut names[..]).ok(),
            (true, false) => fs::flistxattr(&self.fd, &mut names[..]).ok(),
            (false, _) => None,
        };
        let may_have = |is_wanted: fn(&[u8]) -> bool| {
            length.is_none_or(|length| names[..length].split(|byte| *byte == 0).any(is_wanted))
        };
        Ok(PermissionAttributes {
            descriptor: may_have(|name| name.ends_with(b".NTACL")),
            posix_acl: may_have(|name| name.starts_with(b"system.posix_acl_")),
        })
    }

    /// The owner that counts for permissions.
    pub(super) fn owner_at(&self, stat: &Statx) -> Result<u32> {
        if self.home.snapshot.is_none() || stat.stx_uid != 0 {
            return Ok(stat.stx_uid);
        }
        let value = match self.xattr(ORIGINAL_OWNER) {
            Err(BackendError::NotSupported { .. }) => None,
            value => value?,
        };
        let uid = value.and_then(|value| value.try_into().ok());
        Ok(uid.map_or(stat.stx_uid, u32::from_le_bytes))
    }

    /// Stores a descriptor that stays in force while the file has one of these permissions.
    pub(super) fn store_descriptor(
        &self,
        xattr: Option<&str>,
        descriptor: &[u8],
        records: Option<&[UnixRecord]>,
    ) -> Result<()> {
        let unsupported = |op| BackendError::NotSupported {
            op,
            path: self.path.clone(),
        };
        self.set_descriptor_value(
            xattr.ok_or_else(|| unsupported("a security descriptor"))?,
            &ntacl::encode(descriptor, records)
                .ok_or_else(|| unsupported("a security descriptor without header"))?,
        )
    }

    pub(super) fn set_permissions(
        &self,
        xattr: Option<&str>,
        new: &NewPermissions<'_>,
    ) -> Result<()> {
        let store = |records: &[UnixRecord]| {
            let records = match new.basis {
                UnixBasis::Same | UnixBasis::SameForSamba => Some(records),
                UnixBasis::Changed => Some(&[][..]),
                UnixBasis::Unrecorded => None,
            };
            self.store_descriptor(xattr, new.descriptor, records)
        };
        let stat = self.statx()?;
        let acl = self.posix_acl(&stat, POSIX_ACL)?;
        let record = |stat: &Statx| {
            let uid = self.owner_at(stat);
            uid.map(|uid| record_of(stat, &acl).with(Some(uid), None, None))
        };
        let before = record(&stat)?;
        let mode = new.mode.filter(|_| !is_symlink(&stat));
        if new.uid.or(new.gid).or(mode).is_none() {
            return store(&[before]);
        }
        // Neither a concurrent open nor a crash may take this for a change outside the server.
        let wanted = before.with(new.uid, new.gid, mode.map(readable_by_node));
        store(&[before, wanted])?;
        let changed = self.set_owner(new.uid, new.gid, mode);
        store(&[record(&self.statx()?)?])?;
        changed
    }
}

impl PosixFile {
    /// Clears setuid and setgid if the file had them when it was opened. The kernel does that for
    /// a user's write, but not for the server's, which has CAP_FSETID.
    pub(super) fn clear_set_id(&self) -> Result<()> {
        if !self.has_set_id.load(Relaxed) {
            return Ok(());
        }
        if let Some(mode) = mode_after_write(&self.node.statx()?) {
            match self.node.set_owner(None, None, Some(mode)) {
                // The storage takes the server for an ordinary user, and clears them itself.
                Ok(()) | Err(BackendError::AccessDenied { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.has_set_id.store(false, Relaxed);
        Ok(())
    }

    /// Does the same for bits that were set while the file was open. Asks only the kernel.
    pub(super) fn clear_later_set_id(&self) -> Result<()> {
        if self.node.writable {
            let stat = cached_statx(&self.node.fd).map_err(|e| self.node.error("statx", e))?;
            (self.has_set_id).store(mode_after_write(&stat).is_some(), Relaxed);
            self.clear_set_id()?;
        }
        Ok(())
    }
}
