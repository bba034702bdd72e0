//! Gives an entry of the snapshot its copy in the layer.
//!
//! The copy is built in a temporary directory, synced, and published by renaming that directory. A
//! published directory is never empty, so only one node's rename succeeds, and no lock is needed.
//! A crash leaves at most a temporary directory, which is removed with the layer.

use std::{
    ffi::CString,
    fs::File,
    os::fd::{AsFd as _, OwnedFd},
    sync::Arc,
};

use rustix::{
    fs::{self, AtFlags, Mode, OFlags},
    io::Errno,
};

use super::{
    super::{Layer, map_name},
    CHANGED, COPY, NAME, ORIGIN, Overlay,
    lookup::{Item, directory_of},
};
use crate::{
    FileKind, RelPath, Result,
    own_file::random_name,
    posix::{
        errno::error,
        mapped_names::path_on_disk,
        snapshot::copies::{copy_metadata, stat_of},
        sparse_copy,
        stat::{STATX, creation_of},
        tree,
    },
};

const NEW_FILE: OFlags = OFlags::WRONLY.union(OFlags::CREATE).union(OFlags::EXCL);

impl Overlay {
    /// The item in the layer, where it may be changed.
    pub(super) fn copy_up(&self, item: &Arc<Item>) -> Result<Arc<Item>> {
        let Some(origin) = &item.origin else {
            return Ok(Arc::clone(item));
        };
        let failed = |errno| error("copying to a layer", origin.as_str(), errno);
        let changed = tree::directory(&self.upper.shared.root, CHANGED).map_err(failed)?;
        if item.at.is_none() && self.copy_of(origin)?.is_none() {
            let new = format!("new-{}", random_name());
            fs::mkdirat(&changed, &new, Mode::RWXU).map_err(failed)?;
            let built = (tree::directory(&changed, &new).map_err(failed))
                .and_then(|directory| self.build(item, origin, &directory));
            let renamed =
                built.map(|()| fs::renameat(&changed, &new, &changed, directory_of(origin)));
            if !matches!(renamed, Ok(Ok(()))) {
                // What cannot be removed now is removed with the layer.
                _ = self.discard(&changed, &new);
            }
            match renamed? {
                Ok(()) | Err(Errno::NOTEMPTY | Errno::EXIST) => {}
                Err(errno) => return Err(failed(errno)),
            }
        }
        // Also for another node's copy: that node may have died before this step.
        self.upper
            .shared
            .sync_directory(&changed, origin.as_str())?;
        self.copy_of(origin)?.ok_or_else(|| failed(Errno::IO))
    }

    fn layer(&self) -> &Layer {
        let layer = self.upper.shared.home.layer.as_ref();
        layer.expect("the upper backend is a layer")
    }

    /// Fills a temporary directory with the copy and its name, and syncs them.
    fn build(&self, item: &Item, origin: &RelPath, directory: &OwnedFd) -> Result<()> {
        let failed = |errno| error("copying to a layer", origin.as_str(), errno);
        let make_directory = |name| {
            fs::mkdirat(directory, name, Mode::RWXU).and_then(|()| tree::directory(directory, name))
        };
        let placeholder = if item.is_link() {
            fs::readlinkat(&item.node.fd, "", Vec::new())
                .and_then(|target| fs::symlinkat(target, directory, COPY))
                .and_then(|()| tree::open(directory, NAME, NEW_FILE).map(Some))
        } else if item.kind() == FileKind::Directory {
            self.furnish(item, origin, make_directory(COPY).map_err(failed)?)?;
            make_directory(NAME).map(Some)
        } else {
            let from = item.node.reopen(OFlags::RDONLY)?.into();
            let copy = self.copy_data(&from, origin, directory).map_err(failed)?;
            self.furnish(item, origin, copy.into())?;
            fs::linkat(directory, COPY, directory, NAME, AtFlags::empty()).map(|()| None)
        };
        if let Some(placeholder) = placeholder.map_err(failed)? {
            let node = self.upper.shared.node(placeholder, origin.as_str(), true);
            node.set_xattr(ORIGIN, origin.as_str().as_bytes())?;
            tree::sync(&node.fd).map_err(failed)?;
        }
        self.upper.shared.sync_directory(directory, origin.as_str())
    }

    /// Creates the copy of a file: with a block map if it is large, and otherwise with its data.
    fn copy_data(&self, from: &File, origin: &RelPath, directory: &OwnedFd) -> Result<File, Errno> {
        let to = File::from(tree::open(directory, COPY, NEW_FILE)?);
        let path = path_on_disk(self.lower.shared.root.as_fd(), origin.as_str());
        let path = [CString::new(path).map_err(|_| Errno::INVAL)?];
        if (self.layer()).stand_in(&stat_of(&to)?, &path, stat_of(from)?.stx_size)? {
            tree::sync(&self.layer().maps)?;
        } else {
            sparse_copy::copy(from, &to, &mut |_| Ok(()))?;
        }
        Ok(to)
    }

    /// Gives a copy the attributes, owner and times of the original, and syncs it.
    fn furnish(&self, item: &Item, origin: &RelPath, copy: OwnedFd) -> Result<()> {
        let (stat, node) = (
            &item.stat,
            self.upper.shared.node(copy, origin.as_str(), true),
        );
        let failed = |errno| node.error("copying to a layer", errno);
        let from = item.node.reopen(OFlags::RDONLY)?;
        copy_metadata(from, &node.fd, stat, false).map_err(failed)?;
        let copied_mode = u32::from(node.statx()?.stx_mode);
        // A server that is not root sets attributes only where it may write.
        node.set_owner(None, None, Some(0o700))?;
        node.set_fixed_xattr(ORIGIN, origin.as_str().as_bytes())?;
        let mut dos = node.known_dosattrib()?;
        if dos.creation.is_none() {
            dos.creation = Some(creation_of(stat));
            node.set_dosattrib(dos)?;
        }
        let bits = if item.kind() == FileKind::Directory {
            0o3777
        } else {
            0o1777
        };
        let mode = u32::from(stat.stx_mode) & bits;
        // Without the right to give files away, the copy stays as `copy_metadata` made it.
        (node.set_owner(Some(stat.stx_uid), Some(stat.stx_gid), Some(mode)))
            .or_else(|_| node.set_owner(None, None, Some(copied_mode)))?;
        tree::sync(&node.fd).map_err(failed)
    }

    /// Removes a copy that was not published. Its block map goes first, because the next file may
    /// get the same inode.
    fn discard(&self, changed: &OwnedFd, new: &str) -> Result<(), Errno> {
        let copy = fs::statx(
            changed,
            format!("{new}/{COPY}"),
            AtFlags::SYMLINK_NOFOLLOW,
            STATX,
        );
        if let Some(stat) = tree::found(copy)? {
            tree::remove(&self.layer().maps, map_name(&stat).as_str())?;
        }
        tree::remove(changed, new)
    }
}
