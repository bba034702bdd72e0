//! A directory of any Linux file system as the file system under a share: local, or mounted on
//! every node.
//!
//! It keeps one descriptor, the root; everything else is found below it. It remembers nothing but
//! which names large directories lack (`names`) and, on CephFS, attributes (`attribute_cache`),
//! because other nodes change the same directory.
//! Changes that read before they write (attributes, streams, appended bytes) are kept apart by
//! locks of a file of its own (`hold`).

mod acl_store;
mod async_io;
mod attribute_cache;
mod backend;
mod blocked_files;
mod capabilities;
mod ceph;
mod ceph_cache;
mod ceph_client;
mod ceph_daemon;
mod ceph_read;
mod ceph_space;
mod change_queue;
mod change_time;
mod coherence;
pub(crate) mod errno;
mod file;
mod file_handle;
mod folding;
mod give_name;
mod gluster;
mod journal_check;
mod kernel_handle;
mod kernel_lease;
mod large;
mod lease;
mod leftovers;
mod lock_holder;
pub(crate) mod mapped_names;
mod marker;
mod marker_owner;
mod mount_identity;
mod mount_rules;
mod mounts;
mod name_cache;
mod name_changes;
mod names;
mod namespaces;
mod nfs_direct;
mod node;
mod node_cache;
mod node_file;
mod observer;
mod open;
mod open_guard;
mod open_streams;
mod own;
mod owner_write;
mod page_cache;
mod permissions;
mod program;
mod quota;
mod rename;
mod replace;
mod reserved_names;
mod resolve;
mod rewrite;
mod root_id;
mod share_mounts;
mod share_setup;
mod shared;
mod snapshot;
mod sparse_copy;
mod stale_handles;
mod stat;
mod stream;
mod striping;
mod symlink;
mod sync_errors;
mod tree;
mod unreadable_acl;
mod unstriped;
mod update_lock;
mod visibility;
mod volumes;
mod way;

use std::{
    os::fd::{AsFd, OwnedFd},
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use rustix::{
    fs::{self, AtFlags, Mode, OFlags},
    io::Errno,
};
use smb_types::Guid;

use self::{
    attribute_cache::AttributeCache,
    errno::{error, walk_error},
    file::PosixFile,
    names::KnownNames,
    node::{Home, Node},
    node_file::NodeFile,
    open_streams::OpenStreams,
    resolve::{open_beneath, respell, spell},
    shared::{Shared, attribute_bytes},
    stat::{STATX, creation_of, kind_of},
    stream::StreamFile,
    update_lock::UpdateLocks,
    volumes::Claim,
};
pub use self::{
    ceph_daemon::CephDaemon,
    ceph_space::{CephPool, CephSpace},
    snapshot::cephfs::ceph_snapshot_directory,
    striping::{CephLayout, set_managed_layout},
};
use crate::{
    Backend, BackendError, BackendFile, Capabilities, CreateArgs, DescriptorStore, Entry, FileKey,
    FileKind, Metadata, MustBe, OpenHow, Opened, RelPath, Result, Security, Stability, StreamInfo,
    VolumeInfo, Walk, api::still_there, meta::cluster_of, security::is_unfinished,
};
pub use acl_store::{
    AclPass, AclSample, AclSupport, AclTally, UserAcls, convert_acls, sample_acls,
};
pub use backend::PosixBackend;
pub use blocked_files::{WaitForRecovery, expect_blocked, forget_blocked};
pub use program::{ProgramRunner, run_programs_with};

pub use coherence::{CoherenceCheck, Sight, change_for_check, look_for_check};

pub use self::ceph_client::CephClient;
pub use self::root_id::RootId;
pub use self::snapshot::{ShareWriters, SnapshotJob, SnapshotMade, SnapshotProgress, SnapshotTool};
pub use async_io::FuseLimits;
pub use ceph::CephMount;
pub use change_queue::{ChangeQueue, ChangeWaiter, QueuedChange, WatchId};
pub use file::is_striped_writer;
pub use kernel_lease::KernelLease;
pub use large::{
    LargeValues, RemovedShares, check_large_values, free_released_values, has_released_values,
    has_retired_values,
};
pub use lease::waits_for_program;
pub use marker::{
    Marker, RootStatus, VolumeStatus, ensure_marker, inspect_root, inspect_volume,
    is_same_directory, is_same_volume, replace_marker, volume_of_marker,
};
pub use marker_owner::VolumeOwner;
pub use mount_identity::MountIdentity;
pub use mounts::{MountPoints, mounted_on};
pub use name_cache::set_name_cache_bytes;
pub use name_changes::{NameChange, NamePeers, recent_name_changes};
pub use namespaces::namespaces_in;
pub use node_file::{
    JournalFlusher, WriteRefusal, probe_storage_at, wait_for_mount_of, write_refusal,
};
pub use observer::{Observed, Observer, OutsideChange, OutsideKind};
pub use open_guard::OpenGuard;
pub use own::{is_server_user, untrusted_files};
pub use reserved_names::reserved_name_above;
pub use rewrite::Rewrite;
pub use share_mounts::ShareMount;
pub use shared::umask;
pub use striping::{DirectoryStriping, Striping, stripe_directory};
pub use visibility::VisibilityFile;
pub use volumes::{FileSystem, forget_unmounted, set_former_share_roots, set_share_roots};

/// How often a lookup starts again because another node has changed the spelling of the name.
const SPELLING_TRIES: usize = 64;

impl PosixBackend {
    /// Opens a directory without checking its marker.
    pub fn open_root(directory: &Path) -> Result<Self> {
        Self::over(marker::open(directory)?, None, directory)
    }

    /// Opens the root of a share after checking its marker through the same descriptor: later
    /// mounts and unmounts at this path cannot redirect reads or writes.
    ///
    /// # Errors
    /// `MarkerMissing` or `MarkerMismatch` if another directory is at this path; `Io` if its file
    /// system is in use with another volume id.
    pub fn open_share(directory: &Path, expected: Guid, volume: u64) -> Result<Self> {
        let root = marker::open(directory)?;
        let path = || directory.display().to_string();
        match marker::read(&root)? {
            None => return Err(BackendError::MarkerMissing { path: path() }),
            Some(found) if found != expected => {
                return Err(BackendError::MarkerMismatch { path: path() });
            }
            Some(_) => {}
        }
        let claim = Claim::new(&marker::stat(&root)?, volume).ok_or_else(|| BackendError::Io {
            op: "open",
            path: path(),
            source: std::io::Error::other("its file system has another volume id"),
        })?;
        Self::over(root, Some((claim, volume)), directory)
    }

    /// Needs Linux 5.6 (`openat2`).
    fn over(root: OwnedFd, claim: Option<(Claim, u64)>, directory: &Path) -> Result<Self> {
        let shown = directory.display().to_string();
        open_beneath(
            root.as_fd(),
            "",
            OFlags::PATH | OFlags::DIRECTORY,
            Mode::empty(),
        )
        .map_err(|e| error("openat2", &shown, e))?;
        let (root, (claim, volume)) = (Arc::new(root), claim.unzip());
        let mounts = share_mounts::ShareMounts::of_share(&root)?;
        let capabilities = capabilities::Probed::new(&root, &mounts.root.kind)?;
        let descriptors = AclSupport::at(&root)?.best();
        let attribute_bytes = attribute_bytes(&root, descriptors);
        let mut names = KnownNames::new();
        let streams = OpenStreams::default();
        let holds = UpdateLocks::new();
        let large = large::LargeStore {
            unattached: Default::default(),
            root: Arc::clone(&root),
            volume,
            supplement: None,
            below: None,
            search: Default::default(),
        };
        names.mounts = Some(Arc::clone(&mounts));
        let device = stat::device_of(&root);
        let attributes = AttributeCache::new(device.filter(|_| mounts.root.page_cache.is_ceph()));
        let shared = Shared {
            root,
            _claim: claim,
            holds,
            names,
            streams,
            descriptors,
            snapshot_descriptors: Default::default(),
            capabilities,
            tells_at_hand: AtomicBool::new(true),
            node_file: NodeFile::default(),
            home: Arc::new(Home {
                attribute_bytes,
                large,
                attributes,
                mounts,
                snapshot: None,
                layer: None,
            }),
            snapshots: Default::default(),
            overlays: Default::default(),
            origin: None,
            quota_program: None,
            umask: umask(),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Is used by this node of a cluster. On shared storage the server's own files are opened now:
    /// later a dead machine's rights could make that wait.
    #[must_use]
    pub fn for_node(self, node: u64) -> Self {
        let mut shared = Arc::into_inner(self.shared).expect("nothing is open yet");
        let keep = shared.capabilities.shared;
        shared.node_file = NodeFile::new(&shared.root, node, keep);
        if keep {
            shared.holds.keep_open(&shared.root);
        }
        shared.outer_shares();
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Exchanges the changes of large directories with the other nodes.
    #[must_use]
    pub fn with_name_peers(self, peers: Arc<dyn NamePeers>) -> Self {
        let mut shared = Arc::into_inner(self.shared).expect("nothing is open yet");
        shared.names.share_with(peers, shared.capabilities.shared);
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Goes without what the file system can do beyond the least.
    #[must_use]
    pub fn with_least_capabilities(self) -> Self {
        let shared = Arc::into_inner(self.shared).expect("nothing is open yet");
        let capabilities = shared.capabilities.least().into();
        Self {
            shared: Arc::new(Shared {
                capabilities,
                ..shared
            }),
        }
    }

    fn open_path(&self, path: &RelPath, flags: OFlags) -> Result<OwnedFd, Errno> {
        resolve::open_path(self.shared.root.as_fd(), path, flags)
    }

    /// The path as spelled on disk; `NotFound` when the last component is missing.
    fn spelled(&self, path: &RelPath) -> Result<RelPath> {
        spell(self.shared.root.as_fd(), &self.shared.names, path)?.found(path)
    }

    /// Opens a descriptor for names and attributes, in whatever spelling.
    fn node(&self, path: &RelPath) -> Result<(Node, RelPath)> {
        if path.is_root() {
            return Ok((self.shared.root_node(false), path.clone()));
        }
        let mut spelled = path.clone();
        for tries in 0..SPELLING_TRIES {
            match self.open_path(&spelled, OFlags::PATH) {
                Ok(fd) => {
                    return Ok((self.shared.node(fd, spelled.as_str(), false), spelled));
                }
                // A dangling link.
                Err(Errno::NOENT) if tries > 0 && Attempt(self).has_symlink(&spelled) => break,
                Err(Errno::NOENT) => {}
                Err(e) => return Err(walk_error("openat2", path.as_str(), e)),
            }
            spelled = respell(self.shared.root.as_fd(), &self.shared.names, path)?.found(path)?;
        }
        Err(walk_error("openat2", path.as_str(), Errno::NOENT))
    }

    /// The parent's descriptor and the last component as spelled on disk.
    fn parent_of(&self, path: &RelPath) -> Result<(OwnedFd, String)> {
        let denied = || BackendError::AccessDenied {
            path: path.as_str().to_owned(),
        };
        let parent = path.parent().ok_or_else(denied)?;
        let name = path.file_name().ok_or_else(denied)?.to_owned();
        match self.open_path(&parent, OFlags::PATH | OFlags::DIRECTORY) {
            Ok(fd) => Ok((fd, name)),
            Err(Errno::NOENT) => Err(BackendError::ParentNotFound {
                path: path.as_str().to_owned(),
            }),
            Err(e) => Err(walk_error("openat2", path.as_str(), e)),
        }
    }
}

/// One attempt at a call: what the kernel remembers of other nodes' files may turn out to be old
/// (`again`).
#[derive(Clone, Copy, Debug)]
struct Attempt<'a>(&'a PosixBackend);

impl std::ops::Deref for Attempt<'_> {
    type Target = PosixBackend;

    fn deref(&self) -> &PosixBackend {
        self.0
    }
}

impl Backend for Attempt<'_> {
    fn volume(&self) -> Result<VolumeInfo> {
        let vfs = fs::fstatvfs(&self.shared.root).map_err(|e| error("statvfs", "", e))?;
        let stat = fs::statx(&self.shared.root, "", AtFlags::EMPTY_PATH, STATX)
            .map_err(|e| error("statx", "", e))?;
        let id = self.shared.root_node(false).key_of(&stat).volume;
        let bytes = |blocks: u64| blocks.saturating_mul(vfs.f_frsize);
        let of_mount = (bytes(vfs.f_blocks), bytes(vfs.f_bavail));
        let root = self.shared.origin.as_ref().unwrap_or(&self.shared.root);
        let (total_bytes, available_bytes) =
            self.shared.home.mounts.root.limit_space(root, of_mount);
        Ok(VolumeInfo {
            total_bytes,
            free_bytes: bytes(vfs.f_bfree).saturating_sub(of_mount.1 - available_bytes),
            available_bytes,
            serial: u32::try_from((id >> 32) ^ (id & 0xffff_ffff)).expect("32 bits"),
            id,
            creation: creation_of(&stat),
            cluster_bytes: cluster_of(vfs.f_frsize),
            sector_bytes: 512,
            name_units_max: u32::try_from(vfs.f_namemax).unwrap_or(255).min(255),
            read_only: vfs.f_flag.contains(fs::StatVfsMountFlags::RDONLY),
            root: Some(RootId::of(root)?),
        })
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::clone(&self.shared.capabilities)
    }

    fn descriptor_store(&self) -> DescriptorStore {
        self.shared.descriptors
    }

    fn security(&self, path: &RelPath) -> Result<Security> {
        self.node(path)?.0.security(self.shared.descriptors.xattr())
    }

    fn security_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>> {
        self.directories_on_the_way(path)
    }

    fn walk(&self, path: &RelPath) -> Result<Walk> {
        self.walk_straight(path)
    }

    fn lookup(&self, path: &RelPath) -> Result<Entry> {
        let (node, path) = self.node(path)?;
        Ok(Entry {
            metadata: node.metadata()?,
            path,
        })
    }

    fn key_at(&self, path: &RelPath) -> Result<FileKey> {
        let (node, _) = self.node(path)?;
        Ok(node.key_of(&node.statx()?))
    }

    fn look_again(&self, path: &RelPath, file: &dyn BackendFile) -> Result<Option<Metadata>> {
        let known = file.as_any().downcast_ref::<PosixFile>();
        match known.and_then(|known| self.seen_again(path, known)) {
            Some(metadata) => Ok(Some(metadata)),
            None => still_there(self.lookup(path), file),
        }
    }

    fn open(&self, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        self.open_or_create(path, how)
    }

    fn finish_creation(&self, path: &RelPath, expected: FileKey, with: &CreateArgs) -> Result<()> {
        let (node, path) = self.node(path)?;
        let stat = node.statx()?;
        if node.key_of(&stat) != expected {
            return Err(BackendError::KeyMismatch {
                path: path.as_str().to_owned(),
            });
        }
        if !is_unfinished(u32::from(stat.stx_mode) & 0o7777) {
            return Ok(());
        }
        self.furnish(
            &PosixFile::new(self.shared.clone(), node, &stat)?,
            &stat,
            with,
        )
    }

    fn open_stream(&self, path: &RelPath, stream: &str, how: &OpenHow) -> Result<Opened> {
        let (node, path) = self.node(path)?;
        if how.must_be == MustBe::Directory {
            return Err(BackendError::NotADirectory {
                path: format!("{path}:{stream}"),
            });
        }
        let stat = node.statx()?;
        let (file, action) = StreamFile::open(self.shared.clone(), node, &stat, stream, how)?;
        let metadata = file.metadata()?;
        Ok(Opened {
            file: Arc::new(file),
            action,
            metadata,
            path,
        })
    }

    fn streams(&self, path: &RelPath) -> Result<Vec<StreamInfo>> {
        self.node(path)?.0.streams()
    }

    fn remove_stream(
        &self,
        path: &RelPath,
        stream: &str,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        let (node, _) = self.node(path)?;
        let missing = || BackendError::NotFound {
            path: format!("{path}:{stream}"),
        };
        {
            let stat = node.statx()?;
            if expected.is_some_and(|key| key.base() != node.key_of(&stat)) {
                return Err(BackendError::KeyMismatch {
                    path: format!("{path}:{stream}"),
                });
            }
            let _held = self.shared.hold(&node)?;
            let (xattr, _) = node.find_stream(stream)?.ok_or_else(missing)?;
            if !node.remove_value(&xattr)? {
                return Err(missing());
            }
        }
        self.shared.sync_node(&node, stability)
    }

    fn rename_stream(&self, path: &RelPath, from: &str, to: &str, replace: bool) -> Result<()> {
        let (node, _) = self.node(path)?;
        let _held = self.shared.hold(&node)?;
        let missing = || BackendError::NotFound {
            path: format!("{path}:{from}"),
        };
        let (old, _) = node.find_stream(from)?.ok_or_else(missing)?;
        let taken = node.find_stream(to)?.map(|(x, _)| x).filter(|x| *x != old);
        if taken.is_some() && !replace {
            return Err(BackendError::Exists {
                path: format!("{path}:{to}"),
            });
        }
        let new = node.name_stream(to)?;
        if new == old {
            return Ok(());
        }
        node.rename_value(&old, &new)?;
        if let Some(other) = taken.filter(|x| *x != new) {
            node.remove_value(&other)?;
        }
        self.shared
            .streams
            .renamed(node.key_of(&node.statx()?), &old, &new);
        Ok(())
    }

    fn rename(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        self.give_other_name(from, to, replace, stability)
    }

    fn link(
        &self,
        from: &RelPath,
        to: &RelPath,
        replace: bool,
        stability: Stability,
    ) -> Result<()> {
        self.give_further_name(from, to, replace, stability)
    }

    fn unlink(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.remove(path, expected, FileKind::File, stability)
    }

    fn remove_dir(
        &self,
        path: &RelPath,
        expected: Option<FileKey>,
        stability: Stability,
    ) -> Result<()> {
        self.remove(path, expected, FileKind::Directory, stability)
    }

    fn is_dir_empty(&self, path: &RelPath) -> Result<bool> {
        let (node, path) = self.node(path)?;
        if kind_of(&node.statx()?) != FileKind::Directory {
            return Err(BackendError::NotADirectory {
                path: path.as_str().to_owned(),
            });
        }
        Ok(node.leftovers()?.is_some())
    }

    fn has_symlink(&self, path: &RelPath) -> bool {
        let opened = resolve::open_straight(self.shared.root.as_fd(), path.as_str());
        matches!(opened, Err(Errno::LOOP))
    }

    fn resolve_links(&self, path: &RelPath) -> Result<RelPath> {
        if !self.has_symlink(path) {
            return Ok(path.clone());
        }
        self.path_behind_links(path)
    }

    fn remove_without_following(&self, path: &RelPath) -> Result<()> {
        self.remove_straight(path)
    }

    fn sync_dir(&self, path: &RelPath) -> Result<()> {
        let (node, _) = self.node(path)?;
        self.shared.sync_directory(&node.fd, path.as_str())
    }
}
