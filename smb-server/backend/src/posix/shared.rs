//! What the backend and its open files share: the root, what the file system can do, and what is
//! remembered of it.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::{self, AtFlags, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use smb_types::{FileAttributes, FileTime};

use super::errno::error;
use super::marker;
use super::names::KnownNames;
use super::node::{Home, Node, STATX, creation_of, kind_of};
use super::node_file::NodeFile;
use super::snapshot::OverlayState;
use super::stream::OpenStreams;
use super::symlink::is_symlink;
use super::update_lock::{OuterShare, UpdateLock, UpdateLocks};
use super::volumes::Claim;
use crate::dosattrib::DosAttrib;
use crate::{Capabilities, FileKind, Quotas, Result, Stability, ntacl};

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
    pub(super) descriptors: Descriptors,
    pub(super) capabilities: Capabilities,
    pub(super) file_system: super::async_io::FileSystem,
    /// The file system says what it has in memory, as far as is known.
    pub(super) tells_at_hand: AtomicBool,
    /// For what the file system cannot do with directories.
    pub(super) node_file: NodeFile,
    pub(super) home: Arc<Home>,
    /// Its snapshots that have open files, by volume id.
    pub(super) snapshots: Mutex<BTreeMap<u64, Weak<Self>>>,
    /// The same for its writable layers that started empty.
    pub(super) overlays: Mutex<BTreeMap<u64, Weak<OverlayState>>>,
    /// Of a snapshot: the root of its share.
    pub(super) origin: Option<Arc<OwnedFd>>,
    /// Keeps the quotas in the place of the kernel.
    pub(super) quota_program: Option<Arc<dyn Quotas>>,
    /// The process's file mode creation mask.
    pub(super) umask: u32,
}

/// The process's file mode creation mask, which can only be read there without changing it.
pub(super) fn umask() -> u32 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    line.and_then(|octal| u32::from_str_radix(octal.trim(), 8).ok())
        .unwrap_or(0o022)
}

/// The extended attribute that holds security descriptors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Descriptors {
    Protected,
    Unprotected,
    Unsupported,
}

impl Descriptors {
    pub(super) const fn xattr(self) -> Option<&'static str> {
        match self {
            Self::Protected => Some(ntacl::XATTR_NAME),
            Self::Unprotected => Some(ntacl::XATTR_NAME_UNPRIVILEGED),
            Self::Unsupported => None,
        }
    }

    /// Finds out by setting an attribute of its own at the root and removing it. What is in the
    /// namespace that is not used is never believed: where the server may protect descriptors, a
    /// local user could have put one into the other.
    pub(super) fn probe(root: &OwnedFd) -> Self {
        let may_set = |name: &str| match fs::fsetxattr(root, name, b"1", XattrFlags::empty()) {
            Ok(()) => {
                let _ = fs::fremovexattr(root, name);
                true
            }
            // A read-only file system: what was stored there is read as far as possible.
            Err(Errno::ROFS) => !matches!(
                fs::fgetxattr(root, name, &mut [0; 1]),
                Err(Errno::OPNOTSUPP)
            ),
            Err(_) => false,
        };
        let name = |namespace: &str| {
            format!(
                "{namespace}.holdfast.{}",
                rustix::process::getpid().as_raw_nonzero()
            )
        };
        if may_set(&name("security")) {
            Self::Protected
        } else if may_set(&name("user")) {
            Self::Unprotected
        } else {
            Self::Unsupported
        }
    }
}

/// Larger than what ext4 and XFS keep in the inode of a file that has other attributes too.
const ATTRIBUTE_PROBE: [u8; 1024] = [1; 1024];

/// How many bytes a file's blocks grow by when it gets a descriptor: where attributes lie in a
/// block of their own, the block is counted among the file's, and a client would see space that its
/// data do not take. 0 where that cannot be found out.
pub(super) fn attribute_bytes(root: &OwnedFd, descriptors: Descriptors) -> u64 {
    let grown = || -> Result<u64, Errno> {
        let xattr = descriptors.xattr().ok_or(Errno::NOTSUP)?;
        let namespace = xattr
            .split_once('.')
            .map_or(xattr, |(namespace, _)| namespace);
        let unnamed = marker::unnamed_file(root)?;
        let blocks =
            || fs::statx(&unnamed, "", AtFlags::EMPTY_PATH, STATX).map(|stat| stat.stx_blocks);
        let before = blocks()?;
        fs::fsetxattr(
            &unnamed,
            format!("{namespace}.holdfast.probe"),
            &ATTRIBUTE_PROBE,
            XattrFlags::empty(),
        )?;
        Ok(blocks()?.saturating_sub(before).saturating_mul(512))
    };
    grown().unwrap_or(0)
}

impl Shared {
    /// A descriptor of a file below the root. `path`: for messages.
    /// For the data of a file that is not new, call [`Self::existing_node`].
    pub(super) fn node(&self, fd: OwnedFd, path: &str, readable: bool, writable: bool) -> Node {
        let node = Node {
            fd: Arc::new(fd),
            is_path_only: !readable && !writable,
            path: path.to_owned(),
            readable,
            writable,
            home: Arc::clone(&self.home),
        };
        self.home.page_cache.prepare(&node);
        node
    }

    /// Like [`Self::node`], for a file that another node may have written.
    pub(super) fn existing_node(
        &self,
        fd: OwnedFd,
        path: &str,
        readable: bool,
        writable: bool,
    ) -> Result<Node> {
        let node = self.node(fd, path, readable, writable);
        if !node.is_path_only {
            let recovered = self.home.page_cache.wait_for_size_recovery(&node.fd);
            recovered.map_err(|errno| node.error("statx", errno))?;
        }
        Ok(node)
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
        }
    }

    /// Waits until no other thread or node changes the file.
    pub(super) fn hold(&self, node: &Node) -> Result<UpdateLock<'_>> {
        self.holds.hold(&self.root, &self.outer_shares(), node)
    }

    /// The other shares through which clients reach all of these files.
    pub(super) fn outer_shares(&self) -> Arc<[OuterShare]> {
        self.holds.outer_shares(|| match self.origin {
            Some(_) => Vec::new(),
            None => self.home.large.shares_above(),
        })
    }

    /// Puts the names of a directory on disk, and its attributes; its descriptor may be O_PATH.
    pub(super) fn sync_directory(&self, directory: &OwnedFd, path: &str) -> Result<()> {
        if !self.capabilities.directory_sync {
            return self.node_file.sync(&self.root);
        }
        let fd = fs::openat(
            directory,
            ".",
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )
        .map_err(|e| error("open", path, e))?;
        fs::fsync(fd).map_err(|e| error("fsync", path, e))
    }

    /// Puts a file's metadata on disk where the caller wants it there.
    pub(super) fn sync_node(&self, node: &Node, stability: Stability) -> Result<()> {
        if stability == Stability::Cached {
            return Ok(());
        }
        if !self.capabilities.directory_sync && kind_of(&node.statx()?) == FileKind::Directory {
            return self.node_file.sync(&self.root);
        }
        match node.reopen(OFlags::RDONLY) {
            // A symbolic link cannot be opened to be synced.
            Err(_) if is_symlink(&node.statx()?) => self.node_file.sync(&self.root),
            // The client behind a kernel lease may give it up only after this request.
            Err(error) if error.is_in_use() && supports_syncfs(&self.root) => {
                fs::syncfs(&self.root).map_err(|e| node.error("syncfs", e))
            }
            file => fs::fsync(file?).map_err(|e| node.error("fsync", e)),
        }
    }
}

/// FUSE reports success without passing `syncfs` on to its file system.
fn supports_syncfs(root: &OwnedFd) -> bool {
    use nix::sys::statfs::{FUSE_SUPER_MAGIC, fstatfs};
    fstatfs(root).is_ok_and(|it| it.filesystem_type() != FUSE_SUPER_MAGIC)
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
    let stored = node.dosattrib();
    let mut attributes = stored.attributes.unwrap_or_default();
    let mut creation = stored.creation.unwrap_or_else(|| creation_of(&stat));
    change(&mut attributes, &mut creation);
    node.set_dosattrib(DosAttrib {
        attributes: Some(attributes),
        creation: Some(creation),
        change: None,
    })
}
