//! The format level from which each behaviour applies. A cluster reaches a level when all its nodes
//! know it. Level 1 is version 0.1.0, levels 2 to 5 are 0.2.0, level 6 is 0.3.0, level 7 is 0.4.0,
//! and level 8 is 0.5.0.
//!
//! The old rules stay, because a node that replays the Raft log must decide as the release that
//! wrote it.

/// The level of a cluster that has agreed on nothing yet.
pub const FIRST: u16 = 1;
/// The level of the last release. Older nodes are refused, and an older cluster serves no client.
pub const LAST_RELEASE: u16 = 8;
/// The level of this version.
pub const NEWEST: u16 = 9;

/// The proposer checks who may replace the opens of an application instance.
pub(crate) const APP_INSTANCES: u16 = 2;
/// A node that joins is checked for conflicts with the other nodes.
pub(crate) const CHECKED_NODES: u16 = 2;
/// The records relate log time to calendar dates.
pub(crate) const DATES: u16 = 2;
/// A share can get another directory.
pub(crate) const MOVED_SHARES: u16 = 2;
/// Byte-range locks are stored in pages.
pub(crate) const PAGES: u16 = 2;
/// Pending deletes leave a node whose mount is read-only.
pub(crate) const READ_ONLY_DELETES: u16 = 2;
/// A reclaim leaves an SMB lease alone if another of its opens is connected.
pub(crate) const RECLAIMED_LEASES: u16 = 2;

/// Files are delegated to nodes.
pub(crate) const DELEGATIONS: u16 = 3;

/// No node gets a file while another one has all files, and that one gives names.
pub(crate) const COVERED: u16 = 4;
/// The records hold floating IPs.
pub(crate) const FLOATING_IPS: u16 = 4;

/// The records hold share snapshots and shadow copies.
pub(crate) const SNAPSHOTS: u16 = 5;

/// Flushes are numbered and delegations expire. Below it this version decides nothing locally.
pub(crate) const FLUSH: u16 = 6;
/// Retention does not count snapshots that are dated in the future.
pub(crate) const FUTURE_SNAPSHOTS: u16 = 6;
/// See `State::holds_names`.
pub(crate) const HELD_NAMES: u16 = 6;
/// Options, fences, the cluster key, flushes, waiting reclaims and renamed streams have commands.
pub(crate) const OPTIONS_AND_FENCES: u16 = 6;

/// A persistent or resilient handle is reclaimed by any name.
pub(crate) const ANY_NAME: u16 = 7;
/// The records know about cached writes.
pub(crate) const CACHED_WRITES: u16 = 7;
/// Several changes of the configuration are one command.
pub(crate) const CONFIGURE: u16 = 7;
/// A POSIX rename tells directories apart that differ only in case.
pub(crate) const EXACT_NAMES: u16 = 7;
/// A node announces the creation of a name as I/O in progress.
pub(crate) const GUARDED_CREATES: u16 = 7;
/// The announcement of an interrupted rename is passed on.
pub(crate) const INTERRUPTED_RENAMES: u16 = 7;
/// Connected clients keep their NEGOTIATE response.
pub(crate) const KEPT_OFFERS: u16 = 7;
/// The records hold kernel file handles.
pub(crate) const KERNEL_HANDLE: u16 = 7;
/// A previous session may finish its rename.
pub(crate) const LAST_RENAME: u16 = 7;
/// A disconnected open is protected by all locks under its lease.
pub(crate) const LOCKS_OF_LEASE: u16 = 7;
/// Nodes record the addresses of their CephFS mounts.
pub(crate) const MOUNT_ADDRESSES: u16 = 7;
/// The hard links of a file are told apart across nested shares.
pub(crate) const NESTED_LINKS: u16 = 7;
/// Named pipes can be closed to QUIC clients.
pub(crate) const QUIC_PIPES: u16 = 7;
/// A removed share's list of snapshots is kept.
pub(crate) const REMOVED_SHARES: u16 = 7;
/// The reservation of a new stream holds its key and its file's name.
pub(crate) const RESERVED_STREAMS: u16 = 7;
/// One command sets a share's settings and options.
pub(crate) const SHARE_DEFINITION: u16 = 7;
/// A file is not renamed or written while a CREATE changes it.
pub(crate) const STEADY_CREATES: u16 = 7;
/// A share can be thick provisioned.
pub(crate) const THICK_PROVISIONING: u16 = 7;
/// Markers name their cluster, and shares have a record of that.
pub(crate) const VOLUME_OWNER: u16 = 7;
/// AbortOpen also takes back an open with delete-on-close.
pub(crate) const WITHDRAWN_OPENS: u16 = 7;

/// Nodes propose only entries that they can decode, and skip none.
pub(crate) const CHECKED_ENTRIES: u16 = 8;
/// A cluster can encrypt the sessions that support it, and sign the others.
pub(crate) const DESIRED_ENCRYPTION: u16 = 8;
/// The Raft log decides volume ids.
pub(crate) const VOLUME_IDS: u16 = 8;
/// Crashes and lost handles are recorded, and a node can stay drained across restarts.
pub(crate) const INCIDENTS: u16 = 8;
/// Storage is configured in the records, evictions are kept, and share outages stop timeouts.
pub(crate) const STORAGE: u16 = 8;
/// Files can have failover journals.
pub(crate) const JOURNALS: u16 = 8;
/// The leases of a file with many opens are stored apart, and a rename asks them all at once.
pub(crate) const CROWDS: u16 = 8;
/// A disconnected persistent open that only reads lets other readers in.
pub(crate) const ABSENT_READERS: u16 = 8;
/// The records hold what requests have set on an open after its CREATE.
pub(crate) const HANDLE_STATE: u16 = 8;
/// A file is not overwritten while one of its streams is open.
pub(crate) const OVERWRITTEN_STREAMS: u16 = 8;
/// No rename gives an open a path that is too long for its reclaim.
pub(crate) const RECLAIMABLE_PATHS: u16 = 8;
/// On a share with POSIX extensions, hard links that differ only in case are different names.
pub(crate) const EXACT_LINKS: u16 = 8;
/// The rename of a directory waits while an open file beneath it is being renamed.
pub(crate) const LEAVING_CHILDREN: u16 = 8;

/// Run-time state has records and commands of its own, and is no longer stored as options.
pub(crate) const OWN_RECORDS: u16 = 9;
/// Links to directories are followed only on shares that ask for it.
pub(crate) const FOLDER_LINKS: u16 = 9;
/// The records hold where the ACLs of each share are.
pub(crate) const ACL_STORES: u16 = 9;
/// The files that an unfenced node may still change are recorded and blocked.
pub(crate) const BLOCKED_FILES: u16 = 9;
/// Two nodes serve a share only if their mounts are coherent.
pub(crate) const SHARE_SERVERS: u16 = 9;
/// The records hold which caches are stale, and when the files of some opens last changed.
pub(crate) const FRESHNESS: u16 = 9;
/// A request with an old FileId reclaims its persistent handle.
pub(crate) const OLD_FILE_IDS: u16 = 9;
/// The timeout of a directory's persistent handle is no incident.
pub(crate) const FORGOTTEN_DIRECTORIES: u16 = 9;
/// The byte-range locks of a share can be advisory.
pub(crate) const ADVISORY_LOCKS: u16 = 9;
/// Managed storage follows its monitors, and can be replaced.
pub(crate) const STORAGE_MOVES: u16 = 9;
/// The names of a folder, and ranges of inode numbers, can be delegated.
pub(crate) const FOLDER_DELEGATIONS: u16 = 9;
/// The reservation of a new stream records that the stream was missing.
pub(crate) const CLAIMED_STREAMS: u16 = 9;
/// A lock with a lock sequence can be local.
pub(crate) const LOCAL_LOCK_SEQUENCES: u16 = 9;
/// A storage can be a device with one owner.
pub(crate) const DEVICES: u16 = 9;
/// Only a file's own open streams keep it from leaving a share, whatever path others have recorded.
pub(crate) const MOVED_STREAMS: u16 = 9;
