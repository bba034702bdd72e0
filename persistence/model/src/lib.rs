//! The replicated records, their commands and their invariants: the only place where two clients'
//! requests are weighed against each other.
//!
//! `State::apply` is a deterministic function of the state, a time and a command; every node runs
//! it on the same log and gets the same state, outcome and events. Knows nothing of sockets, disks,
//! clocks, Raft or wire layouts.
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a failing test may panic"))]

mod apply;
mod arbiter;
pub mod class;
pub mod codec;
pub mod command;
#[cfg(test)]
mod cost;
pub mod delegation;
mod effects;
mod envelope;
pub mod event;
pub mod id;
mod invariant;
mod numbered;
pub mod outcome;
pub mod record;
mod restore;
pub mod state;
pub mod upgrade;

pub use class::Class;
pub use command::cached_writes::WritesReport;
pub use command::configure::ConfigCommand;
pub use command::incident::IncidentCommand;
pub use command::share_definition::{ShareConfig, ShareDefinition};
pub use command::storage::StorageCommand;
pub use command::storage::device::DeviceCommand;
pub use command::storage::journal::{JOURNALS_MAX, JournalCommand};
pub use command::volume::{AclCommand, AclStep, ServeCommand, VolumeCommand};
pub use command::{
    AddressCommand, Barrier, BreakTarget, Command, DisconnectReason, FenceCommand, Flush,
    Footprint, IoKind, OpenRequest, ReclaimKind, ReclaimLease, ReclaimRequest, Releases,
    RequestedDurability, RequestedLease, RequestedOplock, SCHEDULED_MAX, SNAPSHOTS_MAX,
    ShadowCommand, SnapshotCommand, Subject, is_account_name,
};
pub use delegation::{LocalRule, Permit, WithLocks};
pub use event::{BreakFailure, Event};
pub use event::{LossCause, LostHandle};
pub use id::{
    FileKey, Incarnation, LeaseId, LogTime, NameClaim, NodeId, OpenId, SessionId, ShareId,
    fold_path,
};
pub use invariant::BrokenInvariant;
pub use outcome::{Applied, DurableGrant, Grant, LeaseGrant, Outcome, Rejection};
pub use record::block::client_ip;
pub use record::cached_writes::{CachedWrites, WriteCache, WriteState};
pub use record::device::{Device, DeviceConfig, DeviceFileSystem, DeviceSource, FileSystemKind};
pub use record::handle_state::{HandleState, Listing, ListingPosition};
pub use record::incidents::{Crashes, Incidents, OutOfService};
pub use record::journal::{JournalHolder, JournalRecord};
pub use record::kernel_handle::KernelHandle;
pub use record::negotiate_offer::NegotiateOffer;
pub use record::share_servers::{CoherenceFault, MountKey, ShareServer, ShareServers};
pub use record::share_volume::{ShareVolume, VolumeOwnership, VolumeRefusal};
pub use record::storage::{CephKey, Eviction, ManagedStorage, StorageHistory};
pub use record::{AclPlace, AclStore, FenceLock, LateWriter, NodeWatchdog, UnfencedNode};
pub use record::{
    AddressFinding, AddressHolder, AdminRole, AdminToken, AppInstance, Audited, Away,
    ByteRangeLock, CEPH_FENCE, CEPHFS_SNAPSHOTS_KEPT, CephSession, ClientBlock, Cluster,
    ClusterKey, ClusterOption, ClusterSettings, Coherence, DateMark, Dates, Delegation, DeleteId,
    Domain, Durability, FENCE_REASON_BYTES_MAX, FenceSettings, FileState, FlushMark, Grip, Group,
    Holder, JoinToken, Lease, Leases, Link, LockPage, LockSequence, LockSequences, LogonFailures,
    MountAddress, Network, Node, NodeAddresses, NodeFence, NodeMounts, NodeState, NodeStorage,
    OfflineCaching, OnBreakTimeout, Open, OpenSet, OpenState, Oplock, Owner, PendingDelete,
    PublicAddress, QuicKeys, Retention, Session, ShadowCopy, ShadowSet, ShadowStatus, Share,
    ShareOption, ShareOptions, SharePlacement, ShareSettings, ShareSnapshots, ShareTrouble,
    SmallList, Snapshot, SnapshotContent, SnapshotMethod, SnapshotOrigin, SnapshotState,
    StackedLock, UnixUser, User, Volume,
};
pub use record::{fence::InvalidFence, share::InvalidNetwork};
pub use restore::{LeftBehind, RestoreError, RestoreOptions};
pub use state::{Account, Loader, LocalRecords, State, StoredRecord};
pub use state::{LeaseProfile, OpenProfile, Party};
pub use {arbiter::blocked::LocalChange, command::late_writer::LATE_WRITERS_AT_ONCE};
pub use {
    arbiter::stale_caches::BeforeChange,
    command::{ChangeOf, FreshnessCommand},
};
