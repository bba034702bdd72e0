//! Whether a directory takes more names for equal than Windows does (docs/design/files.md, Storage
//! that folds names). Knows no name.

use rustix::{
    fs::{self, OFlags},
    io::Errno,
};

use super::{mount_rules::Folding, node::Node};

/// FS_CASEFOLD_FL of ioctl_iflags(2).
const CASEFOLD: u32 = 0x4000_0000;
/// Set on a directory of Ceph 20 that ignores case or normalises names.
const CHARMAP: &str = "ceph.dir.charmap";

impl Node {
    /// Tells whether this directory may fold names. What cannot be found out counts as yes.
    pub(super) fn may_fold_names(&self) -> bool {
        let Ok(mount) = self.mount() else { return true };
        match Folding::of(&mount.kind) {
            Folding::Never => false,
            Folding::ByFlag => match self.reopen(OFlags::RDONLY).map(fs::ioctl_getflags) {
                Ok(Ok(flags)) => flags.bits() & CASEFOLD != 0,
                // A file system without flags is older than this one.
                Ok(Err(errno)) => errno != Errno::NOTTY,
                Err(_) => true,
            },
            Folding::ByCharmap => !matches!(self.xattr(CHARMAP), Ok(None)),
            Folding::Unknown => true,
        }
    }
}
