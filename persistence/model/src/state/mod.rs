//! The state: all records, the indexes derived from them, and what has changed since the last look.

mod accounts;
mod addresses;
mod configuration;
mod crowd;
mod delegations;
mod hash;
mod index;
mod load;
mod local;
mod locks;
mod marks;
pub(crate) mod negotiate_offer;
mod nesting;
mod pending_breaks;
mod places;
mod profile;
mod read;
mod recent;
mod record_key;
mod snapshots;
mod split_files;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::OnceLock;

use serde::Serialize;
use smb_types::{ClientGuid, Guid};

use crate::envelope::{self, DecodeError, Kind};
use crate::id::{FileKey, NodeId, OpenId, SessionId, ShareId};
use crate::record::cached_writes::CachedWrites;
use crate::record::handle_state::HandleState;
use crate::record::{
    AdminToken, ClientBlock, Cluster, ClusterKey, ClusterOption, Dates, Delegation, DeleteId,
    Domain, FenceSettings, FileState, FlushMark, Group, JoinToken, KernelHandle, Network, Node,
    NodeFence, NodeMounts, Open, PendingDelete, PublicAddress, Session, ShadowSet, Share,
    ShareOptions, ShareSnapshots, User, lock_page::LockPages,
};
use crate::record::{incidents::Incidents, journal::JournalRecord, storage::StorageHistory};
use crate::record::{negotiate_offer::NegotiateOffer, removed_share::RemovedShare};
use crate::upgrade::level;
pub use accounts::Account;
use hash::Table;
use index::Indexes;
pub use load::{Loader, StoredRecord};
use local::LocalLayer;
pub use local::LocalRecords;
use nesting::Nesting;
pub use profile::{LeaseProfile, OpenProfile};
pub use recent::Party;
pub(crate) use record_key::RecordKey;

/// The replicated state. Changed by `apply` only.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(crate) cluster: Option<Cluster>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) sessions: BTreeMap<SessionId, Session>,
    pub(crate) opens: Table<OpenId, Box<Open>>,
    pub(crate) files: Table<FileKey, Box<FileState>>,
    pub(crate) shares: BTreeMap<ShareId, Share>,
    /// By folded name.
    pub(crate) users: BTreeMap<String, User>,
    /// By folded name.
    pub(crate) groups: BTreeMap<String, Group>,
    pub(crate) tokens: BTreeMap<[u8; 32], JoinToken>,
    pub(crate) pending_deletes: BTreeMap<DeleteId, PendingDelete>,
    /// By the hash of the secret.
    pub(crate) admin_tokens: BTreeMap<[u8; 32], AdminToken>,
    pub(crate) blocks: BTreeMap<Network, ClientBlock>,
    pub(crate) domain: Option<Domain>,
    pub(crate) dates: Dates,
    /// By file; that of all files is under None.
    pub(crate) delegations: BTreeMap<Option<FileKey>, Delegation>,
    pub(crate) public_addresses: BTreeMap<IpAddr, PublicAddress>,
    pub(crate) snapshots: BTreeMap<ShareId, ShareSnapshots>,
    pub(crate) shadow_sets: BTreeMap<Guid, ShadowSet>,
    pub(crate) cluster_key: Option<ClusterKey>,
    pub(crate) cluster_options: BTreeSet<ClusterOption>,
    pub(crate) fence_settings: Option<FenceSettings>,
    pub(crate) node_fences: BTreeMap<NodeId, NodeFence>,
    pub(crate) node_mounts: BTreeMap<NodeId, NodeMounts>,
    pub(crate) share_options: BTreeMap<ShareId, ShareOptions>,
    pub(crate) share_volumes: BTreeMap<ShareId, crate::record::ShareVolume>,
    pub(crate) flush_marks: BTreeMap<NodeId, FlushMark>,
    pub(crate) cached_writes: BTreeMap<OpenId, CachedWrites>,
    pub(crate) kernel_handles: BTreeMap<OpenId, KernelHandle>,
    pub(crate) handle_states: BTreeMap<OpenId, HandleState>,
    pub(crate) freshness: BTreeMap<OpenId, crate::record::freshness::Freshness>,
    pub(crate) fence_locks: BTreeMap<OpenId, crate::record::FenceLock>,
    /// The clients that were connected when the NEGOTIATE response changed, with the response that
    /// they keep.
    pub(crate) kept_offers: BTreeMap<ClientGuid, NegotiateOffer>,
    /// Whether each node has a Kerberos keytab of its own, as it has last reported.
    pub(crate) keytabs: BTreeMap<NodeId, bool>,
    /// Removed shares whose lists of snapshots are kept, the oldest first.
    pub(crate) removed_shares: Vec<RemovedShare>,
    /// The path and volume id of each removed share that was the last with its id, latest first.
    pub(crate) former_volumes: Vec<(String, u64)>,
    pub(crate) incidents: Incidents,
    pub(crate) storage_history: StorageHistory,
    pub(crate) journals: BTreeMap<FileKey, JournalRecord>,
    /// How many failover journals each share has had.
    pub(crate) journals_begun: BTreeMap<ShareId, u64>,
    pub(crate) acl_stores: BTreeMap<Guid, crate::record::AclStore>,
    pub(crate) late_writers: BTreeMap<(NodeId, FileKey), crate::record::LateWriter>,
    pub(crate) unfenced: BTreeMap<NodeId, crate::record::UnfencedNode>,
    pub(crate) watchdogs: BTreeMap<NodeId, crate::record::NodeWatchdog>,
    pub(crate) share_servers: BTreeMap<ShareId, crate::ShareServers>,
    pub(crate) devices: BTreeMap<String, crate::Device>,
    /// The files that were last stored with their leases apart: see `split_files.rs`.
    stored_split: BTreeSet<FileKey>,
    /// Locks that do not fit into the records of their opens: see `locks.rs`.
    lock_pages: Table<OpenId, Box<LockPages>>,
    /// How many they are.
    locks_in_pages: usize,
    pub(crate) index: Indexes,
    /// Opens that are in the tables above and no record.
    local: LocalLayer,
    /// Which shares contain each other; computed when first needed.
    nesting: OnceLock<Nesting>,
    recent: recent::Recent,
    /// Format level of the cluster: see [`Self::level`].
    level: Level,
    dirty: BTreeSet<RecordKey>,
    /// What the present command has changed: see [`Self::check_changed`].
    #[cfg(debug_assertions)]
    changed_now: Vec<RecordKey>,
    /// Records looked at or changed; tests count with it that no command's work grows with what it
    /// has nothing to do with.
    #[cfg(test)]
    pub(crate) visits: std::cell::Cell<usize>,
}

/// Format level that a new state is at: the newest.
#[derive(Clone, Copy, Debug)]
struct Level(u16);

impl Default for Level {
    fn default() -> Self {
        Self(level::NEWEST)
    }
}

/// Two states are equal when their records are; indexes follow from records.
impl PartialEq for State {
    fn eq(&self, o: &Self) -> bool {
        self.cluster == o.cluster
            && self.nodes == o.nodes
            && self.sessions == o.sessions
            && self.opens == o.opens
            && self.files == o.files
            && self.shares == o.shares
            && self.users == o.users
            && self.groups == o.groups
            && self.tokens == o.tokens
            && self.pending_deletes == o.pending_deletes
            && self.admin_tokens == o.admin_tokens
            && self.blocks == o.blocks
            && self.domain == o.domain
            && self.dates == o.dates
            && self.delegations == o.delegations
            && self.public_addresses == o.public_addresses
            && self.snapshots == o.snapshots
            && self.shadow_sets == o.shadow_sets
            && self.cluster_key == o.cluster_key
            && self.cluster_options == o.cluster_options
            && self.fence_settings == o.fence_settings
            && self.node_fences == o.node_fences
            && self.node_mounts == o.node_mounts
            && self.share_options == o.share_options
            && self.share_volumes == o.share_volumes
            && self.flush_marks == o.flush_marks
            && self.cached_writes == o.cached_writes
            && self.kernel_handles == o.kernel_handles
            && self.handle_states == o.handle_states
            && self.freshness == o.freshness
            && self.fence_locks == o.fence_locks
            && self.kept_offers == o.kept_offers
            && self.keytabs == o.keytabs
            && self.removed_shares == o.removed_shares
            && self.former_volumes == o.former_volumes
            && self.incidents == o.incidents
            && self.storage_history == o.storage_history
            && self.journals_begun == o.journals_begun
            && self.acl_stores == o.acl_stores
            && self.late_writers == o.late_writers
            && self.unfenced == o.unfenced
            && self.watchdogs == o.watchdogs
            && self.share_servers == o.share_servers
            && self.devices == o.devices
            && self.journals == o.journals
            && self.lock_pages == o.lock_pages
    }
}

impl State {
    /// A state without a cluster: accepts ClusterInit only.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Format level that the cluster has agreed on. A command that every released program knows is
    /// decided differently from a level on, never at once: during a rolling upgrade programs of
    /// both versions apply the same log.
    pub(crate) fn level(&self) -> u16 {
        self.level.0
    }

    /// Whether opens wait for names that are being changed, share modes span the streams of a file,
    /// and renames follow into nested shares.
    pub(crate) fn holds_names(&self) -> bool {
        self.level() >= level::HELD_NAMES
    }

    /// The cluster has agreed on a format level. It is no record: it comes from the cluster
    /// configuration beside them.
    pub fn set_level(&mut self, level: u16) {
        self.dirty.extend(self.migrated_by(level));
        self.level = Level(level);
    }

    /// The records changed since the last call, as key and value; None: the record is gone.
    /// Ascending by key.
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mut changes = std::mem::take(&mut self.dirty);
        self.with_lease_records(&mut changes);
        self.with_options_record(&mut changes);
        changes
            .iter()
            .map(|k| (k.to_bytes(), self.encode_record(k)))
            .collect()
    }

    /// All records, as key and value, ascending by key: a snapshot.
    #[must_use]
    pub fn all_records(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let keys = (self.cluster.iter().map(|_| RecordKey::Cluster))
            .chain(self.nodes.keys().map(|k| RecordKey::Node(*k)))
            .chain(self.sessions.keys().map(|k| RecordKey::Session(*k)))
            .chain(
                (self.opens.values())
                    .filter(|o| !self.is_local(o.id))
                    .map(|o| RecordKey::Open(o.id)),
            )
            .chain(
                (self.files.values())
                    .filter(|f| !f.opens.first().is_some_and(|id| self.is_local(id)))
                    .map(|f| RecordKey::File(f.key)),
            )
            .chain(self.shares.keys().map(|k| RecordKey::Share(*k)))
            .chain(self.users.keys().map(|k| RecordKey::User(k.clone())))
            .chain(self.tokens.keys().map(|k| RecordKey::Token(*k)))
            .chain(
                self.pending_deletes
                    .keys()
                    .map(|k| RecordKey::PendingDelete(*k)),
            )
            .chain(self.groups.keys().map(|k| RecordKey::Group(k.clone())))
            .chain(self.admin_tokens.keys().map(|k| RecordKey::AdminToken(*k)))
            .chain(self.blocks.keys().map(|k| RecordKey::Block(*k)))
            .chain(self.domain.iter().map(|_| RecordKey::Domain))
            .chain([RecordKey::Dates])
            .chain(self.lock_page_keys())
            .chain(self.delegations.keys().map(|k| RecordKey::Delegation(*k)))
            .chain(
                self.public_addresses
                    .keys()
                    .map(|k| RecordKey::PublicAddress(*k)),
            )
            .chain(self.snapshots.keys().map(|k| RecordKey::Snapshots(*k)))
            .chain(self.shadow_sets.keys().map(|k| RecordKey::ShadowSet(*k)))
            .chain([RecordKey::FenceSettings])
            .chain(self.node_fences.keys().map(|k| RecordKey::NodeFence(*k)))
            .chain(
                self.share_options
                    .keys()
                    .map(|k| RecordKey::ShareOptions(*k)),
            )
            .chain(self.flush_marks.keys().map(|k| RecordKey::FlushMark(*k)))
            .chain([RecordKey::ClusterKey, RecordKey::ClusterOptions])
            .chain(self.node_mounts.keys().map(|k| RecordKey::NodeMounts(*k)))
            .chain(keys(&self.cached_writes, RecordKey::CachedWrites))
            .chain(
                self.share_volumes
                    .keys()
                    .map(|k| RecordKey::ShareVolume(*k)),
            )
            .chain(keys(&self.kernel_handles, RecordKey::KernelHandle))
            .chain(self.lease_keys())
            .chain(keys(&self.handle_states, RecordKey::HandleState))
            .chain(self.record_keys_of_run_time_state());
        keys.filter(|k| !self.is_stored_in_options(k))
            .filter_map(|k| self.encode_record(&k).map(|v| (k.to_bytes(), v)))
            .collect()
    }

    /// The keys of the kinds from `KeptOffers` to `Device`, ascending.
    pub(crate) fn record_keys_of_run_time_state(&self) -> impl Iterator<Item = RecordKey> {
        let single = [
            RecordKey::KeptOffers,
            RecordKey::Keytabs,
            RecordKey::RemovedShares,
            RecordKey::FormerVolumes,
            RecordKey::Incidents,
            RecordKey::StorageHistory,
        ];
        let journals = keys(&self.journals, RecordKey::Journal);
        (single.into_iter().chain(journals))
            .chain([RecordKey::JournalsBegun])
            .chain(keys(&self.acl_stores, RecordKey::AclStore))
            .chain((self.late_writers.keys()).map(|k| RecordKey::LateWriter(k.0, k.1)))
            .chain(keys(&self.unfenced, RecordKey::UnfencedNode))
            .chain(keys(&self.watchdogs, RecordKey::NodeWatchdog))
            .chain(keys(&self.share_servers, RecordKey::ShareServers))
            .chain(keys(&self.freshness, RecordKey::Freshness))
            .chain(keys(&self.fence_locks, RecordKey::FenceLock))
            .chain(self.devices.keys().cloned().map(RecordKey::Device))
    }

    /// Rebuilds the state from the records that `take_changes` or `all_records` gave, each once, in
    /// any order (ascending by key costs least).
    pub fn load(
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<Self, DecodeError> {
        let mut loader = Loader::default();
        records
            .into_iter()
            .try_for_each(|(key, value)| loader.take(StoredRecord::decode(&key, &value)?))?;
        Ok(loader.finish())
    }

    pub(crate) fn touch(&mut self, key: RecordKey) {
        if matches!(key, RecordKey::Share(_) | RecordKey::ShadowSet(_)) {
            self.nesting.take();
        }
        #[cfg(debug_assertions)]
        self.changed_now.push(key.clone());
        self.dirty.insert(key);
    }

    /// The records that were changed since the last call.
    #[cfg(debug_assertions)]
    pub(crate) fn take_changed_now(&mut self) -> Vec<RecordKey> {
        std::mem::take(&mut self.changed_now)
    }

    /// Counts a record that is looked at or changed; nothing outside of this crate's own tests.
    #[inline]
    pub(crate) fn visit(&self) {
        #[cfg(test)]
        self.visits.set(self.visits.get() + 1);
    }

    fn encode_record(&self, key: &RecordKey) -> Option<Vec<u8>> {
        use RecordKey as K;
        match key {
            K::Cluster => encode(Kind::Cluster, self.cluster.as_ref()),
            K::Node(k) => encode(Kind::Node, self.nodes.get(k)),
            K::Session(k) => encode(Kind::Session, self.sessions.get(k)),
            K::Open(k) => encode(Kind::Open, self.opens.get(k)),
            K::File(k) => self.encode_file(k),
            K::Lease(file, id) => self.encode_lease(file, id),
            K::HandleState(k) => self.encode_handle_state(*k),
            K::Share(k) => encode(Kind::Share, self.shares.get(k)),
            K::User(k) => encode(Kind::User, self.users.get(k)),
            K::Token(k) => encode(Kind::Token, self.tokens.get(k)),
            K::Group(k) => encode(Kind::Group, self.groups.get(k)),
            K::PendingDelete(k) => encode(Kind::PendingDelete, self.pending_deletes.get(k)),
            K::AdminToken(k) => encode(Kind::AdminToken, self.admin_tokens.get(k)),
            K::Block(k) => encode(Kind::Block, self.blocks.get(k)),
            K::Domain => encode(Kind::Domain, self.domain.as_ref()),
            K::Dates => encode(Kind::Dates, Some(&self.dates).filter(|it| !it.is_empty())),
            K::LockPage(open, number) => encode(Kind::LockPage, self.lock_page(*open, *number)),
            K::Delegation(k) => encode(Kind::Delegation, self.delegations.get(k)),
            K::PublicAddress(k) => encode(Kind::PublicAddress, self.public_addresses.get(k)),
            K::Snapshots(k) => encode(Kind::Snapshots, self.snapshots.get(k)),
            K::ShadowSet(k) => encode(Kind::ShadowSet, self.shadow_sets.get(k)),
            K::ShareVolume(k) => encode(Kind::ShareVolume, self.share_volumes.get(k)),
            K::ClusterKey => encode(Kind::ClusterKey, self.cluster_key.as_ref()),
            K::ClusterOptions => self.encode_options(),
            K::FenceSettings => encode(Kind::FenceSettings, self.fence_settings.as_ref()),
            K::NodeMounts(k) => encode(Kind::NodeMounts, self.node_mounts.get(k)),
            K::NodeFence(k) => encode(Kind::NodeFence, self.node_fences.get(k)),
            K::ShareOptions(k) => encode(Kind::ShareOptions, self.share_options.get(k)),
            K::FlushMark(k) => encode(Kind::FlushMark, self.flush_marks.get(k)),
            K::CachedWrites(k) => encode(Kind::CachedWrites, self.cached_writes.get(k)),
            K::KernelHandle(k) => encode(Kind::KernelHandle, self.kernel_handles.get(k)),
            K::KeptOffers => encode_unless_empty(Kind::KeptOffers, &self.kept_offers),
            K::Keytabs => encode_unless_empty(Kind::Keytabs, &self.keytabs),
            K::RemovedShares => encode_unless_empty(Kind::RemovedShares, &self.removed_shares),
            K::FormerVolumes => encode_unless_empty(Kind::FormerVolumes, &self.former_volumes),
            K::Incidents => encode_unless_empty(Kind::Incidents, &self.incidents),
            K::StorageHistory => encode_unless_empty(Kind::StorageHistory, &self.storage_history),
            K::JournalsBegun => encode_unless_empty(Kind::JournalsBegun, &self.journals_begun),
            K::ShareServers(k) => encode(Kind::ShareServers, self.share_servers.get(k)),
            K::AclStore(k) => encode(Kind::AclStore, self.acl_stores.get(k)),
            K::LateWriter(n, f) => encode(Kind::LateWriter, self.late_writers.get(&(*n, *f))),
            K::NodeWatchdog(k) => encode(Kind::NodeWatchdog, self.watchdogs.get(k)),
            K::UnfencedNode(k) => encode(Kind::UnfencedNode, self.unfenced.get(k)),
            K::Freshness(k) => encode(Kind::Freshness, self.freshness.get(k)),
            K::FenceLock(k) => encode(Kind::FenceLock, self.fence_locks.get(k)),
            K::Device(k) => encode(Kind::Device, self.devices.get(k)),
            K::Journal(k) => encode(Kind::Journal, self.journals.get(k)),
        }
    }
}

fn encode<T: Serialize>(kind: Kind, record: Option<&T>) -> Option<Vec<u8>> {
    record.map(|record| envelope::encode(kind, record))
}

fn encode_unless_empty<T: Serialize + Default + PartialEq>(kind: Kind, all: &T) -> Option<Vec<u8>> {
    encode(kind, Some(all).filter(|all| **all != T::default()))
}

/// Loads a record that is not stored while it is empty. False: it was loaded before.
pub(crate) fn load_once<T: Default + PartialEq>(place: &mut T, record: T) -> bool {
    std::mem::replace(place, record) == T::default()
}

fn keys<K: Copy, V>(
    table: &BTreeMap<K, V>,
    key: fn(K) -> RecordKey,
) -> impl Iterator<Item = RecordKey> {
    table.keys().copied().map(key)
}
