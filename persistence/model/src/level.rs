//! The format level from which each behaviour applies. A cluster reaches a level when all its nodes
//! know it. Level 1 is version 0.1.0, levels 2 to 5 are 0.2.0, level 6 is 0.3.0, and level 7 is
//! 0.4.0.

/// The proposer checks who may replace the opens of an application instance.
pub const APP_INSTANCES: u16 = 2;
/// A node that joins is checked for conflicts with the other nodes.
pub const CHECKED_NODES: u16 = 2;
/// Join tokens have check digits.
pub const CHECKED_TOKENS: u16 = 2;
/// The records relate log time to calendar dates.
pub const DATES: u16 = 2;
/// A share can get another directory.
pub const MOVED_SHARES: u16 = 2;
/// Byte-range locks are stored in pages.
pub const PAGES: u16 = 2;
/// Pending deletes leave a node whose mount is read-only.
pub const READ_ONLY_DELETES: u16 = 2;
/// A reclaim leaves an SMB lease alone if another of its opens is connected.
pub const RECLAIMED_LEASES: u16 = 2;
/// All nodes know where files are that were set aside.
pub const SET_ASIDE: u16 = 2;

/// Files are delegated to nodes.
pub const DELEGATIONS: u16 = 3;

/// No node gets a file while another one has all files, and that one gives names.
pub const COVERED: u16 = 4;
/// The records hold floating IPs.
pub const FLOATING_IPS: u16 = 4;

/// All nodes read large values.
pub const LARGE: u16 = 5;
/// No node takes a reparse point for an empty file.
pub const REPARSE_POINTS: u16 = 5;
/// The records hold share snapshots and shadow copies.
pub const SNAPSHOTS: u16 = 5;

/// Flushes are numbered and delegations expire. Below it this version decides nothing locally.
pub const FLUSH: u16 = 6;
/// Retention does not count snapshots that are dated in the future.
pub const FUTURE_SNAPSHOTS: u16 = 6;
/// See [`State::holds_names`](crate::State::holds_names).
pub const HELD_NAMES: u16 = 6;
/// Options, fences, the cluster key, flushes, waiting reclaims and renamed streams have commands.
pub const OPTIONS_AND_FENCES: u16 = 6;
/// All nodes read writable layers and clones.
pub const WRITABLE: u16 = 6;

/// A persistent or resilient handle is reclaimed by any name.
pub const ANY_NAME: u16 = 7;
/// The records know about cached writes.
pub const CACHED_WRITES: u16 = 7;
/// Several changes of the configuration are one command.
pub const CONFIGURE: u16 = 7;
/// A POSIX rename tells directories apart that differ only in case.
pub const EXACT_NAMES: u16 = 7;
/// A node announces the creation of a name as I/O in progress.
pub const GUARDED_CREATES: u16 = 7;
/// The announcement of an interrupted rename is passed on.
pub const INTERRUPTED_RENAMES: u16 = 7;
/// Connected clients keep their NEGOTIATE response.
pub const KEPT_OFFERS: u16 = 7;
/// The records hold kernel file handles.
pub const KERNEL_HANDLE: u16 = 7;
/// A previous session may finish its rename.
pub const LAST_RENAME: u16 = 7;
/// All nodes read writable layers that start empty.
pub const LAZY_LAYER: u16 = 7;
/// A disconnected open is protected by all locks under its lease.
pub const LOCKS_OF_LEASE: u16 = 7;
/// Nodes record the addresses of their CephFS mounts.
pub const MOUNT_ADDRESSES: u16 = 7;
/// The hard links of a file are told apart across nested shares.
pub const NESTED_LINKS: u16 = 7;
/// Named pipes can be closed to QUIC clients.
pub const QUIC_PIPES: u16 = 7;
/// A removed share's list of snapshots is kept.
pub const REMOVED_SHARES: u16 = 7;
/// The reservation of a new stream holds its key and its file's name.
pub const RESERVED_STREAMS: u16 = 7;
/// One command sets a share's settings and options.
pub const SHARE_DEFINITION: u16 = 7;
/// No member is of a release with a longer default node lease.
pub const SHORT_LEASE: u16 = 7;
/// A file is not renamed or written while a CREATE changes it.
pub const STEADY_CREATES: u16 = 7;
/// A share can be thick provisioned.
pub const THICK_PROVISIONING: u16 = 7;
/// Markers name their cluster, and shares have a record of that.
pub const VOLUME_OWNER: u16 = 7;
/// AbortOpen also takes back an open with delete-on-close.
pub const WITHDRAWN_OPENS: u16 = 7;

/// Nodes propose only entries that they can decode, and skip none.
pub const CHECKED_ENTRIES: u16 = 8;
/// A cluster can encrypt the sessions that support it, and sign the others.
pub const DESIRED_ENCRYPTION: u16 = 8;
/// The Raft log decides volume ids.
pub const VOLUME_IDS: u16 = 8;
/// Crashes and lost handles are recorded, and a node can stay drained across restarts.
pub const INCIDENTS: u16 = 8;
/// Storage is configured in the records, evictions are kept, and share outages stop timeouts.
pub const STORAGE: u16 = 8;
/// Files can have failover journals.
pub const JOURNALS: u16 = 8;
/// The leases of a file with many opens are stored apart, and a rename asks them all at once.
pub const CROWDS: u16 = 8;
/// A disconnected persistent open that only reads lets other readers in.
pub const ABSENT_READERS: u16 = 8;
/// The records hold what requests have set on an open after its CREATE.
pub const HANDLE_STATE: u16 = 8;
/// A file is not overwritten while one of its streams is open.
pub const OVERWRITTEN_STREAMS: u16 = 8;
/// No rename gives an open a path that is too long for its reclaim.
pub const RECLAIMABLE_PATHS: u16 = 8;
/// On a share with POSIX extensions, hard links that differ only in case are different names.
pub const EXACT_LINKS: u16 = 8;
/// The rename of a directory waits while an open file beneath it is being renamed.
pub const LEAVING_CHILDREN: u16 = 8;
