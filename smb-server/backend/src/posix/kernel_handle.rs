//! Finds an open file again by its kernel file handle.

use std::sync::Arc;

use rustix::{
    fs::{FileType, OFlags},
    io::Errno,
};
use smb_types::CreateAction;

use super::{
    PosixBackend,
    errno::error,
    file_handle::{of, open},
    node::Node,
    shared::Shared,
    stream::StreamFile,
};
use crate::{BackendFile as _, ByKernelHandle, OpenHow, Opened, Result, Want};

impl Shared {
    /// The handle of a file in the form that is stored; None if another node could not open it.
    pub(super) fn kernel_handle(&self, node: &Node, inode: u64) -> Option<Vec<u8>> {
        if node.home.snapshot.is_some() || !self.home.mounts.root.rules.has_portable_handle(inode) {
            return None;
        }
        let (handle, mount) = of(&*node.fd, 0).ok()?;
        // It will be opened on the mount of the root.
        let (_, of_root) = of(&*self.root, 0).ok()?;
        let (kind, bytes) = handle.get(4..)?.split_first_chunk()?;
        let kind = i32::from_ne_bytes(*kind).to_le_bytes();
        (mount == of_root).then(|| [&kind, bytes].concat())
    }
}

impl PosixBackend {
    pub(super) fn open_handle(&self, by: &ByKernelHandle<'_>) -> Result<Opened> {
        let (shared, path) = (&self.shared, by.was_at.as_str());
        if shared.home.mounts.root.rules.handles == super::mount_rules::Handles::Private {
            return Err(by.not_supported());
        }
        let fd = open(&*shared.root, by.handle).map_err(|errno| match errno {
            Errno::STALE | Errno::NOENT | Errno::INVAL => by.not_found(),
            // The call needs CAP_DAC_READ_SEARCH.
            Errno::PERM | Errno::NOTSUP | Errno::NOSYS => by.not_supported(),
            errno => error("open_by_handle_at", path, errno),
        })?;
        let node = shared.node(fd, path, false);
        let stat = node.statx()?;
        // Another process keeps a deleted file open.
        if stat.stx_nlink == 0 {
            return Err(by.not_found());
        }
        if let Some(stream) = by.stream {
            let how = OpenHow::existing(by.want);
            let (file, _) = StreamFile::open(Arc::clone(shared), node, &stat, stream, &how)?;
            return Ok(Opened {
                metadata: file.metadata()?,
                file: Arc::new(file),
                action: CreateAction::Opened,
                path: by.was_at.clone(),
            });
        }
        let Want { read, write } = by.want;
        let (flags, read, write) = match FileType::from_raw_mode(stat.stx_mode.into()) {
            FileType::RegularFile if read && write => (OFlags::RDWR, true, true),
            FileType::RegularFile if write => (OFlags::WRONLY, false, true),
            FileType::RegularFile | FileType::Directory if read || write => {
                (OFlags::RDONLY, true, false)
            }
            _ => return self.opened(node, &stat, by.was_at),
        };
        let (node, stat) = shared.existing_node(node.reopen(flags)?, path, read, write)?;
        self.opened(node, &stat, by.was_at)
    }
}
