//! The records: plain data, one file per record. They hold facts and small questions about
//! themselves, never rules between two records.

mod acl_store;
pub mod admin_token;
pub mod block;
pub mod cached_writes;
pub mod cluster;
pub mod cluster_key;
pub mod cluster_options;
pub mod dates;
pub mod delegation;
pub mod delete;
pub(crate) mod device;
pub mod domain;
pub mod fence;
pub mod file;
pub(crate) mod freshness;
pub mod group;
pub mod handle_state;
pub(crate) mod incidents;
pub(crate) mod journal;
pub mod kernel_handle;
mod late_writer;
pub mod lease;
pub mod lock;
pub mod lock_page;
pub(crate) mod negotiate_offer;
pub mod node;
pub mod open;
pub mod open_set;
pub mod public_address;
pub(crate) mod removed_share;
pub mod session;
pub mod shadow_set;
pub mod share;
pub mod share_options;
pub mod share_servers;
pub mod share_volume;
pub mod small_list;
pub mod snapshots;
pub(crate) mod storage;
pub mod token;
pub mod user;

pub use acl_store::{AclPlace, AclStore};
pub use admin_token::{AdminRole, AdminToken};
pub use block::ClientBlock;
pub use cached_writes::{CachedWrites, WriteCache, WriteState};
pub use cluster::{Cluster, ClusterSettings};
pub use cluster_key::ClusterKey;
pub use cluster_options::{ClusterOption, QuicKeys};
pub use dates::{DateMark, Dates};
pub use delegation::{Delegation, FlushMark, Grip, Holder};
pub use delete::{DeleteId, PendingDelete};
pub use domain::Domain;
pub use fence::{
    CEPH_FENCE, CephSession, FENCE_REASON_BYTES_MAX, FenceSettings, MountAddress, NodeFence,
    NodeMounts, NodeStorage, NodeWatchdog,
};
pub use file::{FileState, Link};
pub use group::Group;
pub use kernel_handle::KernelHandle;
pub use late_writer::{FenceLock, LateWriter, UnfencedNode};
pub use lease::{Lease, Leases};
pub use lock::{ByteRangeLock, LockSequence, LockSequences};
pub use lock_page::{LockPage, StackedLock};
pub use node::{Node, NodeAddresses, NodeState};
pub use open::{AppInstance, Away, Durability, Open, OpenState, Oplock, Owner};
pub use open_set::OpenSet;
pub use public_address::{AddressFinding, AddressHolder, PublicAddress};
pub use session::Session;
pub use shadow_set::{ShadowCopy, ShadowSet, ShadowStatus};
pub use share::{
    Coherence, Network, OnBreakTimeout, Share, SharePlacement, ShareSettings, ShareTrouble, Volume,
};
pub use share_options::{Audited, OfflineCaching, ShareOption, ShareOptions};
pub use share_volume::{ShareVolume, VolumeOwnership, VolumeRefusal};
pub use small_list::SmallList;
pub use snapshots::{
    CEPHFS_SNAPSHOTS_KEPT, Retention, ShareSnapshots, Snapshot, SnapshotContent, SnapshotMethod,
    SnapshotOrigin, SnapshotState,
};
pub use token::JoinToken;
pub use user::{LogonFailures, UnixUser, User};
