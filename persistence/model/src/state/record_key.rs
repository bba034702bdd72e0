//! The key of each record, and its stored bytes.

use std::net::IpAddr;

use smb_types::Guid;

use crate::envelope::Kind;
use crate::id::{FileKey, LeaseId, NodeId, OpenId, SessionId, ShareId};
use crate::record::{DeleteId, Network};

/// A record's place in the tables.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum RecordKey {
    Cluster,
    Node(NodeId),
    Session(SessionId),
    Open(OpenId),
    File(FileKey),
    Share(ShareId),
    User(String),
    Group(String),
    Token([u8; 32]),
    PendingDelete(DeleteId),
    AdminToken([u8; 32]),
    Block(Network),
    Domain,
    Dates,
    LockPage(OpenId, u32),
    Delegation(Option<FileKey>),
    PublicAddress(IpAddr),
    Snapshots(ShareId),
    ShadowSet(Guid),
    FenceSettings,
    NodeFence(NodeId),
    ShareOptions(ShareId),
    FlushMark(NodeId),
    ClusterKey,
    ClusterOptions,
    NodeMounts(NodeId),
    CachedWrites(OpenId),
    ShareVolume(ShareId),
    KernelHandle(OpenId),
    Lease(FileKey, LeaseId),
    HandleState(OpenId),
    KeptOffers,
    Keytabs,
    RemovedShares,
    FormerVolumes,
    Incidents,
    StorageHistory,
    Journal(FileKey),
    JournalsBegun,
    AclStore(Guid),
    LateWriter(NodeId, FileKey),
    UnfencedNode(NodeId),
    NodeWatchdog(NodeId),
    ShareServers(ShareId),
    Freshness(OpenId),
    FenceLock(OpenId),
    Device(String),
}

fn file_key(kind: Kind, key: &FileKey) -> Vec<u8> {
    let numbers = [key.volume, key.inode, key.generation, key.stream];
    let bytes = numbers.into_iter().flat_map(u64::to_be_bytes);
    std::iter::once(kind as u8).chain(bytes).collect()
}

/// IPv4 before IPv6, as addresses sort.
fn address_key(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => [&[4], &v4.octets()[..]].concat(),
        IpAddr::V6(v6) => [&[6], &v6.octets()[..]].concat(),
    }
}

impl RecordKey {
    /// Kind, then the id big-endian, so that keys sort as ids do.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let with = |kind: Kind, rest: &[u8]| [&[kind as u8], rest].concat();
        match self {
            Self::Cluster => vec![Kind::Cluster as u8],
            Self::Node(k) => with(Kind::Node, &k.0.to_be_bytes()),
            Self::Session(k) => with(Kind::Session, &k.0.to_be_bytes()),
            Self::Open(k) => with(Kind::Open, &k.0.to_be_bytes()),
            Self::File(k) => file_key(Kind::File, k),
            Self::Lease(k, id) => {
                [&file_key(Kind::Lease, k)[..], &id.client_guid.0, &id.key.0].concat()
            }
            Self::HandleState(k) => with(Kind::HandleState, &k.0.to_be_bytes()),
            Self::Share(k) => with(Kind::Share, &k.0.to_be_bytes()),
            Self::User(k) => with(Kind::User, k.as_bytes()),
            Self::Group(k) => with(Kind::Group, k.as_bytes()),
            Self::Token(k) => with(Kind::Token, k),
            Self::PendingDelete(k) => [
                file_key(Kind::PendingDelete, &k.file),
                k.link.to_be_bytes().to_vec(),
            ]
            .concat(),
            Self::AdminToken(k) => with(Kind::AdminToken, k),
            Self::Domain => vec![Kind::Domain as u8],
            Self::Dates => vec![Kind::Dates as u8],
            Self::Delegation(None) => vec![Kind::Delegation as u8],
            Self::Delegation(Some(k)) => file_key(Kind::Delegation, k),
            Self::LockPage(open, number) => with(
                Kind::LockPage,
                &[&open.0.to_be_bytes()[..], &number.to_be_bytes()].concat(),
            ),
            Self::Snapshots(k) => with(Kind::Snapshots, &k.0.to_be_bytes()),
            Self::ShadowSet(k) => with(Kind::ShadowSet, &k.0),
            Self::ShareServers(k) => with(Kind::ShareServers, &k.0.to_be_bytes()),
            Self::AclStore(k) => with(Kind::AclStore, &k.0),
            Self::LateWriter(node, file) => {
                let mut key = file_key(Kind::LateWriter, file);
                key.splice(1..1, node.0.to_be_bytes());
                key
            }
            Self::NodeWatchdog(k) => with(Kind::NodeWatchdog, &k.0.to_be_bytes()),
            Self::UnfencedNode(k) => with(Kind::UnfencedNode, &k.0.to_be_bytes()),
            Self::Freshness(k) => with(Kind::Freshness, &k.0.to_be_bytes()),
            Self::FenceLock(k) => with(Kind::FenceLock, &k.0.to_be_bytes()),
            Self::Device(k) => with(Kind::Device, k.as_bytes()),
            Self::KeptOffers => vec![Kind::KeptOffers as u8],
            Self::Keytabs => vec![Kind::Keytabs as u8],
            Self::RemovedShares => vec![Kind::RemovedShares as u8],
            Self::FormerVolumes => vec![Kind::FormerVolumes as u8],
            Self::Incidents => vec![Kind::Incidents as u8],
            Self::StorageHistory => vec![Kind::StorageHistory as u8],
            Self::JournalsBegun => vec![Kind::JournalsBegun as u8],
            Self::Journal(k) => file_key(Kind::Journal, k),
            Self::ClusterKey => vec![Kind::ClusterKey as u8],
            Self::ClusterOptions => vec![Kind::ClusterOptions as u8],
            Self::FenceSettings => vec![Kind::FenceSettings as u8],
            Self::NodeMounts(k) => with(Kind::NodeMounts, &k.0.to_be_bytes()),
            Self::NodeFence(k) => with(Kind::NodeFence, &k.0.to_be_bytes()),
            Self::ShareOptions(k) => with(Kind::ShareOptions, &k.0.to_be_bytes()),
            Self::ShareVolume(k) => with(Kind::ShareVolume, &k.0.to_be_bytes()),
            Self::FlushMark(k) => with(Kind::FlushMark, &k.0.to_be_bytes()),
            Self::CachedWrites(k) => with(Kind::CachedWrites, &k.0.to_be_bytes()),
            Self::KernelHandle(k) => with(Kind::KernelHandle, &k.0.to_be_bytes()),
            Self::PublicAddress(address) => with(Kind::PublicAddress, &address_key(*address)),
            Self::Block(Network { address, prefix }) => with(
                Kind::Block,
                &[address_key(*address), vec![*prefix]].concat(),
            ),
        }
    }
}
