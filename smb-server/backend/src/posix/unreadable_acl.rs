//! POSIX ACLs on a mount that refuses to read them. CephFS stores the ACLs of all its clients, and a
//! mount without ACLs still lists their attributes.

use rustix::fs::Statx;

use super::{ceph::is_cephfs, node::Node};
use crate::Result;

/// The kernel's form of an ACL: its version, then tag, permissions and id of each entry.
const VERSION: u32 = 2;
const OWNER: u16 = 0x01;
const GROUP: u16 = 0x04;
const OTHER: u16 = 0x20;

impl Node {
    /// The value that counts for an ACL attribute that cannot be read; None if the file has none.
    /// Only the owner's rights are known from the mode, so nobody else gets any.
    pub(super) fn unreadable_acl(&self, stat: &Statx, xattr: &str) -> Result<Option<Vec<u8>>> {
        if !is_cephfs(&self.mount_at(stat)?.kind) || !self.xattrs()?.iter().any(|it| it == xattr) {
            return Ok(None);
        }
        let mut value = VERSION.to_le_bytes().to_vec();
        for (tag, permissions) in [(OWNER, (stat.stx_mode >> 6) & 7), (GROUP, 0), (OTHER, 0)] {
            value.extend([tag, permissions].map(u16::to_le_bytes).as_flattened());
            value.extend(u32::MAX.to_le_bytes());
        }
        Ok(Some(value))
    }
}
