//! The file system under the shares: posix directory, memory, fault injection.
//!
//! It offers what SMB needs of a file system – names compared without case, alternate data streams,
//! extended attributes, DOS attributes, security descriptors, stable writes – over a directory that
//! every node of the cluster can mount. It knows nothing of sessions, opens, leases, share modes or
//! locks, and keeps nothing about handles on disk.
//!
//! All calls block; async callers wrap them in `block_in_place`. Only [`AsyncIo`] does not wait for
//! the storage.
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod api;
mod async_io;
mod change_mark;
mod dir_cursor;
mod disposition;
mod dosattrib;
mod error;
mod extras;
mod faulty;
mod gate;
mod key;
mod memory;
mod meta;
mod name_list;
mod ntacl;
mod own_file;
mod parallel;
mod parallel_copy;
mod path;
mod piecewise;
mod posix;
mod security;
mod time_slice;
mod unix_record;
mod xname;

pub mod journal;
pub mod name;

pub use crate::api::{
    AtHand, CreateArgs, DirEntry, Ea, Entry, MustBe, Overwrite, Range, StreamInfo, Want,
};
pub use crate::posix::PosixBackend;
pub use api::{
    Backend, BackendFile, ByKernelHandle, ListStage, OpenHow, Opened, SortedNames, Stability,
    SyncFailures, Walk, WritePath,
};
pub use async_io::{AsyncIo, Completion, FinalCheck, OnCompletion, PreparedTransfer, Transfer};
pub use change_mark::{ChangeMark, MarkedChange};
pub use dir_cursor::DirCursor;
pub use error::{BackendError, Result};
pub use extras::{FileExtras, Label, Quota, Quotas, RangeMode};
pub use faulty::{Fault, FaultyBackend, Op, When};
pub use gate::Gate;
pub use key::FileKey;
pub use memory::MemoryBackend;
pub use meta::{FileKind, Metadata, SetBasic, StorageProbe, VolumeInfo};
pub use name_list::NameList;
pub use own_file::{OwnFile, UntrustedFile};
pub use parallel::{allows_further_threads, forbid_further_threads};
pub use path::{PATH_BYTES_MAX, PathError, RelPath};
pub use posix::OpenGuard;
pub use posix::set_name_cache_bytes;
pub use posix::{AclPass, AclSample, AclSupport, AclTally, UserAcls, convert_acls, sample_acls};
pub use posix::{
    CephClient, CephMount, CoherenceCheck, JournalFlusher, KernelLease, LargeValues, MountPoints,
    NameChange, NamePeers, Observed, Observer, OutsideChange, OutsideKind, ProgramRunner,
    RemovedShares, RootId, RootStatus, ShareWriters, Sight, SnapshotJob, SnapshotMade,
    SnapshotProgress, SnapshotTool, WriteRefusal, change_for_check, check_large_values,
    ensure_marker, forget_unmounted, free_released_values, has_released_values, has_retired_values,
    inspect_root, is_same_directory, is_same_volume, look_for_check, probe_storage_at,
    recent_name_changes, replace_marker, reserved_name_above, run_programs_with, set_share_roots,
    volume_of_marker, wait_for_mount_of, waits_for_program, write_refusal,
};
pub use posix::{
    CephDaemon, CephLayout, CephPool, CephSpace, ceph_snapshot_directory, set_managed_layout,
};
pub use posix::{ChangeQueue, ChangeWaiter, QueuedChange, WatchId, is_striped_writer};
pub use posix::{
    DirectoryStriping, Rewrite, ShareMount, Striping, namespaces_in, stripe_directory,
};
pub use posix::{
    FileSystem, WaitForRecovery, expect_blocked, forget_blocked, set_former_share_roots,
};
pub use posix::{FuseLimits, Marker, VisibilityFile, VolumeOwner, VolumeStatus, inspect_volume};
pub use posix::{MountIdentity, is_server_user, mounted_on, umask, untrusted_files};
pub use security::{
    DescriptorStore, ModeLimit, NewPermissions, PosixEntry, PosixWho, Security, StoredDescriptor,
    UNFINISHED_MODE, UnixBasis, UnixOwner,
};
pub use smb_types::file_system::Capabilities;
pub use time_slice::use_short_time_slices;
pub use xname::STREAM_BYTES_MAX;
