//! Keeps an open CephFS file from being written while it is striped.

use super::super::{
    stat::cached_statx,
    unstriped::{is_striped, leave_stripes},
};
use super::PosixFile;
use crate::{BackendFile, FileKind, Result};

/// Tells whether a file is striped, and is open for writing. Blocks.
///
/// # Errors
/// Its layout cannot be read.
pub fn is_striped_writer(file: &dyn BackendFile) -> Result<bool> {
    let posix = file.as_any().downcast_ref::<PosixFile>();
    let Some(file) = posix.filter(|it| it.node.writable && it.is_ceph_file()) else {
        return Ok(false);
    };
    let (known, node) = (&file.mount.unstriped, &file.node);
    let stat = cached_statx(&node.fd).map_err(|e| node.error("statx", e))?;
    if known.has_file(&stat) {
        return Ok(false);
    }
    let is_striped = is_striped(&node.fd).map_err(|e| node.error("getxattr", e))?;
    if !is_striped {
        known.add_file(&stat);
    }
    Ok(is_striped)
}

impl PosixFile {
    fn is_ceph_file(&self) -> bool {
        self.mount.page_cache.is_ceph() && self.kind() == FileKind::File
    }

    /// Takes the stripes from a new, empty file that has inherited them.
    pub(in crate::posix) fn leave_stripes(&self) -> Result<()> {
        let (known, path) = (&self.mount.unstriped, &self.node.path);
        let directory = &path[..path.rfind(['/', '\\']).unwrap_or(0)];
        if !self.is_ceph_file() || known.has_directory(directory) {
            return Ok(());
        }
        let was_striped = leave_stripes(&self.node.fd);
        if !was_striped.map_err(|e| self.node.error("setting the layout", e))? {
            known.add_directory(directory);
        }
        Ok(())
    }
}
