//! What the backend and its open files share: the root, what the file system can do, and what is
//! remembered of it.

use std::{
    any::Any,
    collections::BTreeMap,
    os::fd::OwnedFd,
    sync::{Arc, OnceLock, Weak, atomic::AtomicBool},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, AtFlags, Mode, OFlags, Statx, XattrFlags},
    io::Errno,
};
use smb_types::{FileAttributes, FileTime};

use super::{
    capabilities::Probed,
    errno::error,
    gluster::Graph,
    names::KnownNames,
    node::{Home, Node},
    node_file::NodeFile,
    open_streams::OpenStreams,
    own,
    share_mounts::ShareMount,
    stat::{STATX, cached_statx, creation_of, is_symlink, kind_of},
    update_lock::{OuterShare, UpdateLock, UpdateLocks},
    volumes::Claim,
};
use crate::{DescriptorStore, FileKind, Quotas, Result, Stability, dosattrib::DosAttrib};

/// What the backend and its open files share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) root: Arc<OwnedFd>,
    /// Binds the share's volume id; None for directories opened without a share.
    pub(super) _claim: Option<Claim>,
    pub(super) holds: UpdateLocks,
    /// Which names large directories have.
    pub(super) names: KnownNames,
    /// Where the open streams are stored now.
    pub(super) streams: OpenStreams,
    pub(super) descriptors: DescriptorStore,
    /// The snapshots that keep their descriptors elsewhere, by volume id.
    pub(super) snapshot_descriptors: BTreeMap<u64, DescriptorStore>,
    pub(super) capabilities: Probed,
    /// The file system says what it has in memory, as far as is known.
    pub(super) tells_at_hand: AtomicBool,
    /// For what the file system cannot do with directories.
    pub(super) node_file: NodeFile,
    pub(super) home: Arc<Home>,
    /// Its snapshots that have open files, by volume id.
    pub(super) snapshots: Mutex<BTreeMap<u64, Weak<Self>>>,
    /// The same for its writable layers that started empty.
    /// The type belongs to `snapshot`, which is built on this file.
    pub(super) overlays: Mutex<BTreeMap<u64, Weak<dyn Any + Send + Sync>>>,
    /// Of a snapshot: the root of its share.
    pub(super) origin: Option<Arc<OwnedFd>>,
    /// Keeps the quotas in the place of the kernel.
    pub(super) quota_program: Option<Arc<dyn Quotas>>,
    /// The process's file mode creation mask.
    pub(super) umask: u32,
}

/// The process's file mode creation mask, which can only be read there without changing it.
pub fn umask() -> u32 {
    static AT_START: std::sync::OnceLock<u32> = std::sync::OnceLock::new();
    *AT_START.get_or_init(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("Umask:"));
        line.and_then(|octal| u32::from_str_radix(octal.trim(), 8).ok())
            .unwrap_or(0o022)
    })
}

/// The size of an ordinary security descriptor. Large inodes hold it, and then no block may be
/// subtracted: a sparse file with one block of data would look empty.
const DESCRIPTOR_PROBE: [u8; 252] = [1; 252];

/// How many bytes a file's blocks grow by when it gets a descriptor: where attributes lie in a
/// block of their own, the block is counted among the file's, and a client would see space that its
/// data do not take. 0 where that cannot be found out.
pub(super) fn attribute_bytes(root: &OwnedFd, descriptors: DescriptorStore) -> u64 {
    let grown = || -> Result<u64, Errno> {
        let xattr = descriptors.xattr().ok_or(Errno::NOTSUP)?;
        let unnamed = own::unnamed_file(root)?;
        let blocks =
            || fs::statx(&unnamed, "", AtFlags::EMPTY_PATH, STATX).map(|stat| stat.stx_blocks);
        let before = blocks()?;
        let set = |name, value| fs::fsetxattr(&unnamed, name, value, XattrFlags::empty());
        let dos = DosAttrib::default().encode();
        set(crate::dosattrib::XATTR_NAME, dos.as_slice())?;
        set(xattr, &DESCRIPTOR_PROBE)?;
        Ok(blocks()?.saturating_sub(before).saturating_mul(512))
    };
    grown().unwrap_or(0)
}

impl Shared {
    /// A descriptor for metadata and listings, but not for data. `path`: for messages.
    pub(super) fn node(&self, fd: OwnedFd, path: &str, readable: bool) -> Node {
        Node {
            fd: Arc::new(fd),
            is_path_only: !readable,
            path: path.to_owned(),
            readable,
            writable: false,
            home: Arc::clone(&self.home),
            mount: OnceLock::new(),
            is_renewed: Default::default(),
        }
    }

    /// A descriptor for the data of a file that was just created, and the file's attributes.
    pub(super) fn new_node(&self, fd: OwnedFd, path: &str) -> Result<(Node, Statx)> {
        let node = Node {
            writable: true,
            ..self.node(fd, path, true)
        };
        prepare(node, false)
    }

    /// A descriptor for the data of a file that another node may have written, and its attributes.
    pub(super) fn existing_node(
        &self,
        fd: OwnedFd,
        path: &str,
        readable: bool,
        writable: bool,
    ) -> Result<(Node, Statx)> {
        let has_data = readable || writable;
        let node = Node {
            readable,
            writable,
            ..self.node(fd, path, has_data)
        };
        prepare(node, has_data)
    }

    /// The root, through the descriptor that is open anyway. `readable`: to be listed, too.
    pub(super) fn root_node(&self, readable: bool) -> Node {
        Node {
            fd: Arc::clone(&self.root),
            is_path_only: false,
            path: String::new(),
            readable,
            writable: false,
            home: Arc::clone(&self.home),
            mount: OnceLock::new(),
            is_renewed: Default::default(),
        }
    }

    /// Waits until no other thread or node changes the file.
    pub(super) fn hold(&self, node: &Node) -> Result<UpdateLock<'_>> {
        let held = self.holds.hold(&self.root, &self.outer_shares(), node)?;
        node.is_renewed.reset();
        Ok(held)
    }

    /// The other shares through which clients reach all of these files.
    pub(super) fn outer_shares(&self) -> Arc<[OuterShare]> {
        self.holds.outer_shares(|| match self.origin {
            Some(_) => Vec::new(),
            None => self.home.large.shares_above(),
        })
    }

    /// Tells whether a sync of a directory has an effect on a mount.
    pub(super) fn syncs_directories(&self, mount: &ShareMount) -> bool {
        if mount.is_inner() {
            mount.rules.directory_sync
        } else {
            self.capabilities.directory_sync
        }
    }

    /// Syncs the journal of a mount, by syncing this node's own file there.
    fn sync_journal(&self, mount: &ShareMount) -> Result<()> {
        let graph = || Graph::at(&mount.kind, mount.mount_point());
        match mount.node_file() {
            Some(file) => file.sync(&*mount.directory()?, graph),
            None => self.node_file.sync(&self.root, graph),
        }?;
        match mount.rules.hides_journal_abort {
            true => mount.check_journal(mount.directory()?, ""),
            false => Ok(()),
        }
    }

    /// Puts the names of a directory on disk, and its attributes; its descriptor may be O_PATH.
    pub(super) fn sync_directory(&self, directory: &OwnedFd, path: &str) -> Result<()> {
        let mount = self.home.mounts.of_descriptor(directory)?;
        if !self.syncs_directories(&mount) {
            return self.sync_journal(&mount);
        }
        let fd = fs::openat(
            directory,
            ".",
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )
        .map_err(|e| error("open", path, e))?;
        fs::fsync(&fd).map_err(|e| error("fsync", path, e))?;
        mount.check_journal(fd, path)
    }

    /// Puts a file's metadata on disk where the caller wants it there.
    pub(super) fn sync_node(&self, node: &Node, stability: Stability) -> Result<()> {
        if stability == Stability::Cached {
            return Ok(());
        }
        let mount = node.mount()?;
        if !self.syncs_directories(mount) && kind_of(&node.statx()?) == FileKind::Directory {
            return self.sync_journal(mount);
        }
        match node.reopen(OFlags::RDONLY) {
            // A symbolic link cannot be opened to be synced.
            Err(_) if is_symlink(&node.statx()?) => self.sync_journal(mount),
            // The client behind a kernel lease may give it up only after this request.
            // FUSE reports success without passing `syncfs` on.
            Err(error) if error.is_in_use() && !mount.rules.is_fuse => {
                fs::syncfs(mount.directory()?).map_err(|e| node.error("syncfs", e))?;
                mount.check_journal(&node.fd, &node.path)
            }
            file => {
                let file = file?;
                fs::fsync(&file).map_err(|e| node.error("fsync", e))?;
                mount.check_journal(file, &node.path)
            }
        }
    }
}

/// Prepares a descriptor as its mount demands. Every descriptor for a client's data passes here.
/// Gives the attributes that the kernel has cached.
pub(super) fn apply_rules(node: &Node, may_be_recovering: bool) -> Result<Statx> {
    let cached = cached_statx(&node.fd).map_err(|e| node.error("statx", e))?;
    let cache = node.mount_at(&cached)?.page_cache;
    cache.prepare(node).map_err(|e| node.error("fcntl", e))?;
    if may_be_recovering {
        let recovered = cache.wait_for_size_recovery(&node.fd);
        recovered.map_err(|e| node.error("statx", e))?;
    }
    Ok(cached)
}

/// [`apply_rules`], and the current attributes.
fn prepare(node: Node, may_be_recovering: bool) -> Result<(Node, Statx)> {
    let cached = apply_rules(&node, may_be_recovering)?;
    let is_local = node.mount_at(&cached)?.is_local();
    let stat = if is_local { cached } else { node.statx()? };
    Ok((node, stat))
}

/// The attributes and the creation time that `user.DOSATTRIB` keeps, changed under the file's lock.
pub(super) fn change_dosattrib(
    shared: &Shared,
    node: &Node,
    change: impl FnOnce(&mut FileAttributes, &mut FileTime),
) -> Result<()> {
    let _held = shared.hold(node)?;
    let stat = node.statx()?;
    // Linux keeps no user attributes on a symbolic link.
    if is_symlink(&stat) {
        return Ok(());
    }
    let stored = node.known_dosattrib()?;
    let mut attributes = stored.attributes.unwrap_or_default();
    let mut creation = stored.creation.unwrap_or_else(|| creation_of(&stat));
    change(&mut attributes, &mut creation);
    node.set_dosattrib(DosAttrib {
        attributes: Some(attributes),
        creation: Some(creation),
        change: None,
        creator: stored.creator,
    })
}
