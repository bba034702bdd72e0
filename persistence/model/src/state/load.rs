//! From stored bytes to a state, in two steps: what a record alone says (decoding), and what the
//! state makes of it (tables, indexes). Each record is looked at once, while it is at hand. A
//! caller that has many of them can let the two steps go on at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smb_types::{ClientGuid, Sid, upcase::upcase};

use super::index::Builder;
use super::{RecordKey, State, load_once};
use crate::envelope::{self, DecodeError, Kind};
use crate::id::{FileKey, NodeId, ShareId};
use crate::record::cached_writes::CachedWrites;
use crate::record::handle_state::HandleState;
use crate::record::{
    AdminToken, ClientBlock, Cluster, ClusterKey, Dates, Delegation, Domain, FenceSettings,
    FileState, FlushMark, Group, JoinToken, KernelHandle, Lease, LockPage, Node, NodeFence,
    NodeMounts, Open, PendingDelete, PublicAddress, Session, ShadowSet, Share, ShareOptions,
    ShareSnapshots, User,
};
use crate::record::{incidents::Incidents, journal::JournalRecord, storage::StorageHistory};
use crate::record::{negotiate_offer::NegotiateOffer, removed_share::RemovedShare};
use crate::upgrade::options::StoredOption;

/// A stored record that is decoded, and not yet part of a state.
#[derive(Debug)]
pub struct StoredRecord(Record);

/// Which one.
#[derive(Debug)]
enum Record {
    Cluster(Cluster),
    Node(Node),
    Session(Session),
    Open(Box<Open>),
    File(Box<FileState>),
    Share(Share),
    User(User),
    Group(Group),
    Token(JoinToken),
    PendingDelete(PendingDelete),
    AdminToken(AdminToken),
    Block(ClientBlock),
    Domain(Domain),
    Dates(Dates),
    LockPage(LockPage),
    Delegation(Delegation),
    PublicAddress(PublicAddress),
    Snapshots(ShareSnapshots),
    ShadowSet(ShadowSet),
    FenceSettings(FenceSettings),
    NodeFence(NodeFence),
    NodeMounts(NodeMounts),
    ShareOptions(ShareOptions),
    FlushMark(FlushMark),
    CachedWrites(CachedWrites),
    ClusterKey(ClusterKey),
    ClusterOptions(Vec<StoredOption>),
    ShareVolume(crate::record::ShareVolume),
    KernelHandle(KernelHandle),
    Lease((FileKey, Lease)),
    HandleState(HandleState),
    KeptOffers(BTreeMap<ClientGuid, NegotiateOffer>),
    Keytabs(BTreeMap<NodeId, bool>),
    RemovedShares(Vec<RemovedShare>),
    FormerVolumes(Vec<(String, u64)>),
    Incidents(Incidents),
    StorageHistory(StorageHistory),
    Journal(JournalRecord),
    JournalsBegun(BTreeMap<ShareId, u64>),
    AclStore(crate::record::AclStore),
    LateWriter(crate::record::LateWriter),
    UnfencedNode(crate::record::UnfencedNode),
    NodeWatchdog(crate::record::NodeWatchdog),
    ShareServers(crate::ShareServers),
    Freshness(crate::record::freshness::Freshness),
    FenceLock(crate::record::FenceLock),
    Device(Box<crate::Device>),
}

/// A state in the making.
#[derive(Debug, Default)]
pub struct Loader {
    state: State,
    index: Builder,
    users: BTreeSet<Arc<Sid>>,
    /// Those of split files.
    leases: Vec<(FileKey, Lease)>,
}

impl StoredRecord {
    /// Decodes a record, and checks that the key is its key.
    ///
    /// # Errors
    /// Damage, a record of a newer program, or a key that is not its own.
    pub fn decode(key: &[u8], value: &[u8]) -> Result<Self, DecodeError> {
        Record::decode(key, value).map(Self)
    }
}

impl Record {
    fn decode(key: &[u8], value: &[u8]) -> Result<Self, DecodeError> {
        let record = Self::of_kind(*key.first().ok_or(DecodeError::Key)?, value)?;
        if record.key().to_bytes() == key {
            Ok(record)
        } else {
            Err(DecodeError::Key)
        }
    }

    fn of_kind(kind: u8, value: &[u8]) -> Result<Self, DecodeError> {
        let known = Kind::RECORDS.into_iter().find(|it| *it as u8 == kind);
        let kind = known.ok_or(DecodeError::Key)?;
        Ok(match kind {
            Kind::Cluster => Self::Cluster(envelope::decode(kind, value)?),
            Kind::Node => Self::Node(envelope::decode(kind, value)?),
            Kind::Session => Self::Session(envelope::decode(kind, value)?),
            Kind::Open => Self::Open(envelope::decode(kind, value)?),
            Kind::File => Self::File(envelope::decode(kind, value)?),
            Kind::Share => Self::Share(envelope::decode(kind, value)?),
            Kind::User => Self::User(envelope::decode(kind, value)?),
            Kind::Token => Self::Token(envelope::decode(kind, value)?),
            Kind::PendingDelete => Self::PendingDelete(envelope::decode(kind, value)?),
            Kind::Group => Self::Group(envelope::decode(kind, value)?),
            Kind::AdminToken => Self::AdminToken(envelope::decode(kind, value)?),
            Kind::Block => Self::Block(envelope::decode(kind, value)?),
            Kind::Domain => Self::Domain(envelope::decode(kind, value)?),
            Kind::Dates => Self::Dates(envelope::decode(kind, value)?),
            Kind::LockPage => Self::LockPage(decode_lock_page(value)?),
            Kind::Delegation => Self::Delegation(envelope::decode(kind, value)?),
            Kind::PublicAddress => Self::PublicAddress(envelope::decode(kind, value)?),
            Kind::Snapshots => Self::Snapshots(envelope::decode(kind, value)?),
            Kind::ShadowSet => Self::ShadowSet(envelope::decode(kind, value)?),
            Kind::FenceSettings => Self::FenceSettings(envelope::decode(kind, value)?),
            Kind::NodeFence => Self::NodeFence(envelope::decode(kind, value)?),
            Kind::ShareOptions => Self::ShareOptions(envelope::decode(kind, value)?),
            Kind::FlushMark => Self::FlushMark(envelope::decode(kind, value)?),
            Kind::ClusterKey => Self::ClusterKey(envelope::decode(kind, value)?),
            Kind::ClusterOptions => Self::ClusterOptions(envelope::decode(kind, value)?),
            Kind::NodeMounts => Self::NodeMounts(envelope::decode(kind, value)?),
            Kind::CachedWrites => Self::CachedWrites(envelope::decode(kind, value)?),
            Kind::ShareVolume => Self::ShareVolume(envelope::decode(kind, value)?),
            Kind::KernelHandle => Self::KernelHandle(envelope::decode(kind, value)?),
            Kind::Lease => Self::Lease(envelope::decode(kind, value)?),
            Kind::HandleState => Self::HandleState(envelope::decode(kind, value)?),
            Kind::KeptOffers => Self::KeptOffers(envelope::decode(kind, value)?),
            Kind::Keytabs => Self::Keytabs(envelope::decode(kind, value)?),
            Kind::RemovedShares => Self::RemovedShares(envelope::decode(kind, value)?),
            Kind::FormerVolumes => Self::FormerVolumes(envelope::decode(kind, value)?),
            Kind::Incidents => Self::Incidents(envelope::decode(kind, value)?),
            Kind::StorageHistory => Self::StorageHistory(envelope::decode(kind, value)?),
            Kind::Journal => Self::Journal(envelope::decode(kind, value)?),
            Kind::ShareServers => Self::ShareServers(envelope::decode(kind, value)?),
            Kind::AclStore => Self::AclStore(envelope::decode(kind, value)?),
            Kind::LateWriter => Self::LateWriter(envelope::decode(kind, value)?),
            Kind::NodeWatchdog => Self::NodeWatchdog(envelope::decode(kind, value)?),
            Kind::UnfencedNode => Self::UnfencedNode(envelope::decode(kind, value)?),
            Kind::Freshness => Self::Freshness(envelope::decode(kind, value)?),
            Kind::FenceLock => Self::FenceLock(envelope::decode(kind, value)?),
            Kind::Device => Self::Device(envelope::decode(kind, value)?),
            Kind::JournalsBegun => Self::JournalsBegun(envelope::decode(kind, value)?),
            Kind::Command | Kind::Applied => return Err(DecodeError::Key),
        })
    }

    fn key(&self) -> RecordKey {
        match self {
            Self::Cluster(_) => RecordKey::Cluster,
            Self::Node(r) => RecordKey::Node(r.id),
            Self::Session(r) => RecordKey::Session(r.id),
            Self::Open(r) => RecordKey::Open(r.id),
            Self::File(r) => RecordKey::File(r.key),
            Self::Share(r) => RecordKey::Share(r.id),
            Self::User(r) => RecordKey::User(upcase(&r.name)),
            Self::Group(r) => RecordKey::Group(upcase(&r.name)),
            Self::Token(r) => RecordKey::Token(r.hash),
            Self::PendingDelete(r) => RecordKey::PendingDelete(r.id()),
            Self::AdminToken(r) => RecordKey::AdminToken(r.hash),
            Self::Block(r) => RecordKey::Block(r.network),
            Self::Domain(_) => RecordKey::Domain,
            Self::Dates(_) => RecordKey::Dates,
            Self::LockPage(r) => RecordKey::LockPage(r.open, r.number),
            Self::Delegation(r) => RecordKey::Delegation(r.file),
            Self::PublicAddress(r) => RecordKey::PublicAddress(r.address),
            Self::Snapshots(r) => RecordKey::Snapshots(r.share),
            Self::ShadowSet(r) => RecordKey::ShadowSet(r.id),
            Self::ClusterKey(_) => RecordKey::ClusterKey,
            Self::ClusterOptions(_) => RecordKey::ClusterOptions,
            Self::FenceSettings(_) => RecordKey::FenceSettings,
            Self::NodeMounts(r) => RecordKey::NodeMounts(r.node),
            Self::NodeFence(r) => RecordKey::NodeFence(r.node),
            Self::ShareOptions(r) => RecordKey::ShareOptions(r.share),
            Self::ShareVolume(r) => RecordKey::ShareVolume(r.share),
            Self::FlushMark(r) => RecordKey::FlushMark(r.node),
            Self::CachedWrites(r) => RecordKey::CachedWrites(r.open),
            Self::KernelHandle(r) => RecordKey::KernelHandle(r.open),
            Self::Lease((file, lease)) => RecordKey::Lease(*file, lease.id),
            Self::HandleState(r) => RecordKey::HandleState(r.open),
            Self::KeptOffers(_) => RecordKey::KeptOffers,
            Self::Keytabs(_) => RecordKey::Keytabs,
            Self::RemovedShares(_) => RecordKey::RemovedShares,
            Self::FormerVolumes(_) => RecordKey::FormerVolumes,
            Self::Incidents(_) => RecordKey::Incidents,
            Self::StorageHistory(_) => RecordKey::StorageHistory,
            Self::ShareServers(r) => RecordKey::ShareServers(r.share),
            Self::AclStore(r) => RecordKey::AclStore(r.marker),
            Self::LateWriter(r) => RecordKey::LateWriter(r.node, r.file),
            Self::NodeWatchdog(r) => RecordKey::NodeWatchdog(r.node),
            Self::UnfencedNode(r) => RecordKey::UnfencedNode(r.node),
            Self::Freshness(r) => RecordKey::Freshness(r.open),
            Self::FenceLock(r) => RecordKey::FenceLock(r.open),
            Self::Device(r) => RecordKey::Device(r.name.clone()),
            Self::JournalsBegun(_) => RecordKey::JournalsBegun,
            Self::Journal(r) => RecordKey::Journal(r.file),
        }
    }
}

impl Loader {
    /// Takes a record. Opens before their files cost least, and so does an ascending order of keys.
    ///
    /// # Errors
    /// It has been taken before: the entries gathered for the indexes could not be taken back.
    pub fn take(&mut self, record: StoredRecord) -> Result<(), DecodeError> {
        self.insert(record.0).then_some(()).ok_or(DecodeError::Key)
    }

    /// False: it is there already.
    fn insert(&mut self, record: Record) -> bool {
        let state = &mut self.state;
        match record {
            Record::Cluster(r) => state.cluster.replace(r).is_none(),
            Record::Node(r) => state.nodes.insert(r.id, r).is_none(),
            Record::Session(mut r) => {
                r.user = one_sid(&mut self.users, r.user);
                self.index.session(&r);
                state.sessions.insert(r.id, r).is_none()
            }
            Record::Open(mut r) => {
                r.user = one_sid(&mut self.users, r.user);
                self.index.open(&r);
                state.opens.insert(r.id, r).is_none()
            }
            Record::File(r) => self.insert_file(r),
            Record::Share(r) => state.shares.insert(r.id, r).is_none(),
            Record::User(r) => {
                self.index.user(&r);
                state.users.insert(upcase(&r.name), r).is_none()
            }
            Record::Group(r) => {
                self.index.group(&r);
                state.groups.insert(upcase(&r.name), r).is_none()
            }
            Record::Token(r) => state.tokens.insert(r.hash, r).is_none(),
            Record::PendingDelete(r) => state.pending_deletes.insert(r.id(), r).is_none(),
            Record::AdminToken(r) => state.admin_tokens.insert(r.hash, r).is_none(),
            Record::Block(r) => state.blocks.insert(r.network, r).is_none(),
            Record::Domain(r) => state.domain.replace(r).is_none(),
            Record::Dates(r) => std::mem::replace(&mut state.dates, r).is_empty(),
            Record::LockPage(r) => state.load_lock_page(r),
            Record::Delegation(r) => {
                self.index.delegation(&r);
                state.delegations.insert(r.file, r).is_none()
            }
            Record::PublicAddress(r) => state.public_addresses.insert(r.address, r).is_none(),
            Record::Snapshots(r) => state.snapshots.insert(r.share, r).is_none(),
            Record::ShadowSet(r) => state.shadow_sets.insert(r.id, r).is_none(),
            Record::ClusterKey(r) => state.cluster_key.replace(r).is_none(),
            Record::ClusterOptions(r) => state.load_options(r),
            Record::FenceSettings(r) => state.fence_settings.replace(r).is_none(),
            Record::NodeMounts(r) => state.node_mounts.insert(r.node, r).is_none(),
            Record::NodeFence(r) => state.node_fences.insert(r.node, r).is_none(),
            Record::ShareOptions(r) => state.share_options.insert(r.share, r).is_none(),
            Record::ShareVolume(r) => state.share_volumes.insert(r.share, r).is_none(),
            Record::FlushMark(r) => state.flush_marks.insert(r.node, r).is_none(),
            Record::CachedWrites(r) => state.cached_writes.insert(r.open, r).is_none(),
            Record::KernelHandle(r) => state.kernel_handles.insert(r.open, r).is_none(),
            Record::HandleState(r) => state.handle_states.insert(r.open, r).is_none(),
            Record::KeptOffers(r) => load_once(&mut state.kept_offers, r),
            Record::Keytabs(r) => load_once(&mut state.keytabs, r),
            Record::RemovedShares(r) => load_once(&mut state.removed_shares, r),
            Record::FormerVolumes(r) => load_once(&mut state.former_volumes, r),
            Record::Incidents(r) => load_once(&mut state.incidents, r),
            Record::StorageHistory(r) => load_once(&mut state.storage_history, r),
            Record::ShareServers(r) => state.share_servers.insert(r.share, r).is_none(),
            Record::AclStore(r) => state.acl_stores.insert(r.marker, r).is_none(),
            Record::LateWriter(r) => state.late_writers.insert((r.node, r.file), r).is_none(),
            Record::NodeWatchdog(r) => state.watchdogs.insert(r.node, r).is_none(),
            Record::UnfencedNode(r) => state.unfenced.insert(r.node, r).is_none(),
            Record::Freshness(r) => state.freshness.insert(r.open, r).is_none(),
            Record::FenceLock(r) => state.fence_locks.insert(r.open, r).is_none(),
            Record::Device(r) => state.devices.insert(r.name.clone(), *r).is_none(),
            Record::JournalsBegun(r) => load_once(&mut state.journals_begun, r),
            Record::Journal(r) => state.journals.insert(r.file, r).is_none(),
            Record::Lease(r) => self.insert_lease(r),
        }
    }

    fn insert_lease(&mut self, lease: (FileKey, Lease)) -> bool {
        self.leases.push(lease);
        true
    }

    fn insert_file(&mut self, mut file: Box<FileState>) -> bool {
        share_paths(&self.state, &mut file);
        self.index.file(&file);
        if file.opens.is_empty() {
            self.state.stored_split.insert(file.key);
        }
        self.state.files.insert(file.key, file).is_none()
    }

    /// Builds the indexes.
    #[must_use]
    pub fn finish(mut self) -> State {
        let mut state = self.state;
        state.join_split_files(self.leases);
        let split = state.stored_split.iter();
        (split.filter_map(|key| state.files.get(key))).for_each(|file| self.index.file(file));
        state.index = self.index.finish(&state);
        state
    }
}

/// The same SID in the same place: a user has many opens.
fn one_sid(users: &mut BTreeSet<Arc<Sid>>, sid: Arc<Sid>) -> Arc<Sid> {
    match users.get(&sid) {
        Some(known) => Arc::clone(known),
        None => {
            users.insert(Arc::clone(&sid));
            sid
        }
    }
}

/// As when it was granted: one path for a lease and its opens. (Opens come first in the order of
/// keys.)
fn share_paths(state: &State, file: &mut FileState) {
    for lease in file.leases.values_mut() {
        let open = lease.opens.first().and_then(|id| state.opens.get(&id));
        if let Some(open) = open.filter(|o| o.path == lease.path) {
            lease.path = Arc::clone(&open.path);
        }
    }
}

fn decode_lock_page(value: &[u8]) -> Result<LockPage, DecodeError> {
    let page: LockPage = envelope::decode(Kind::LockPage, value)?;
    if !page.is_in_order() {
        return Err(DecodeError::Payload("locks are not in their place".into()));
    }
    Ok(page)
}
