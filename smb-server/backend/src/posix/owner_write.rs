//! Attributes of files without read or write permission, on a node that is not root.
//!
//! Linux lets even the owner read or change a `user.` attribute only while the mode lets it read or
//! write (xattr(7)). SMB has separate rights for DOS attributes, EAs and the ACL, which the server
//! checks.

use rustix::io::Errno;

use super::node::Node;

const OWNER_READS: u32 = 0o400;
const OWNER_WRITES: u32 = 0o200;

/// The mode to set on disk. A node that cannot read a file's ACL cannot let anybody undo a chmod.
pub(super) fn readable_by_node(mode: u32) -> u32 {
    if mode & OWNER_READS == 0 && !rustix::process::geteuid().is_root() {
        return mode | OWNER_READS;
    }
    mode
}

impl Node {
    /// Changes an attribute. If the mode forbids that, repeats it with the owner's write bit set.
    ///
    /// The file must be new or held, or a chmod in between would be undone. A crash in between
    /// leaves the bit set.
    pub(super) fn with_owner_write(
        &self,
        change: impl Fn() -> Result<(), Errno>,
    ) -> crate::Result<Result<(), Errno>> {
        let first = change();
        if first != Err(Errno::ACCESS) {
            return Ok(first);
        }
        let mode = u32::from(self.statx()?.stx_mode);
        let set_mode = |mode| self.set_owner(None, None, Some(mode));
        // The kernel refuses the chmod if the file is another user's.
        if mode & OWNER_WRITES != 0 || set_mode(mode | OWNER_WRITES).is_err() {
            return Ok(first);
        }
        let second = change();
        set_mode(mode)?;
        Ok(second)
    }
}
