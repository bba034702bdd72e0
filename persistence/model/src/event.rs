//! What nodes have to know of a command that another node proposed. Every node sees every event and
//! picks what concerns it.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use smb_types::{LeaseState, OplockLevel};

use crate::id::{FileKey, Incarnation, LeaseId, NodeId, OpenId, SessionId, ShareId};
use crate::record::{Network, PendingDelete, ShareTrouble};

/// What became of a client that a break did not reach, or that did not answer it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BreakFailure {
    /// It acknowledged the break on none of its channels: its sessions ended as with their
    /// connections.
    Unreachable,
    /// It took the break and did not answer in time: it may cache nothing, and keeps its handles.
    Downgraded,
    /// It took the break and did not answer in time: its handles are closed.
    Revoked,
}

/// Something that happened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Event {
    /// A node has begun a new incarnation.
    NodeUp {
        /// Which.
        node: NodeId,
        /// Which incarnation.
        incarnation: Incarnation,
    },
    /// A node's incarnation has ended.
    NodeDown {
        /// Which.
        node: NodeId,
        /// Which incarnation.
        incarnation: Incarnation,
    },
    /// A node asks its clients to move, or has stopped asking.
    NodeDraining {
        /// Which.
        node: NodeId,
        /// Draining.
        on: bool,
    },
    /// Tell the client that its lease is to shrink.
    LeaseBreak {
        /// Which lease.
        lease: LeaseId,
        /// Which file.
        file: FileKey,
        /// The nodes that have opens of this lease; one of them has a connection.
        nodes: Vec<NodeId>,
        /// Before.
        current: LeaseState,
        /// After.
        new: LeaseState,
        /// NewEpoch.
        epoch: u16,
        /// The client must acknowledge; otherwise the lease has shrunk already.
        ack_required: bool,
    },
    /// Tell the client that its oplock is to shrink.
    OplockBreak {
        /// Which open.
        open: OpenId,
        /// Where it lives.
        node: NodeId,
        /// Its session.
        session: SessionId,
        /// New level.
        level: OplockLevel,
        /// The client must acknowledge; otherwise the oplock has shrunk already.
        ack_required: bool,
    },
    /// Something changed that a waiting CREATE, LOCK, rename or I/O may have waited for.
    FileChanged {
        /// Which file.
        file: FileKey,
    },
    /// An open that lived on this node was closed or taken by another one: forget it, end its
    /// pending requests.
    OpenTaken {
        /// Which open.
        open: OpenId,
        /// Where it lived.
        node: NodeId,
        /// That node's incarnation.
        incarnation: Incarnation,
    },
    /// Disconnected opens ran out of time.
    OpensExpired {
        /// Which.
        opens: Vec<OpenId>,
    },
    /// A session was ended by its client's new one, or with its node.
    SessionEnded {
        /// Which.
        session: SessionId,
        /// Where it lived.
        node: NodeId,
    },
    /// The named node has to remove a file, then DeleteDone.
    DeleteDue {
        /// What and who.
        delete: PendingDelete,
    },
    /// A share was added, changed or removed.
    ShareChanged {
        /// Which.
        share: ShareId,
    },
    /// A user was added, changed or removed.
    UserChanged {
        /// Which.
        name: String,
    },
    /// A group was added, changed or removed, or has other members.
    GroupChanged {
        /// Which.
        name: String,
    },
    /// A disconnected open has found its client again.
    OpenReclaimed {
        /// Which.
        open: OpenId,
        /// Where it lives now.
        node: NodeId,
    },
    /// An asymmetric share has another owner.
    ShareMoved {
        /// Which.
        share: ShareId,
        /// The new owner.
        owner: NodeId,
    },
    /// Clients are not served from these addresses any more.
    ClientsBlocked {
        /// The addresses.
        network: Network,
    },
    /// Clients reach a living node at other addresses than before.
    NodeAddresses {
        /// Which.
        node: NodeId,
    },
    /// A break did not come to an end with its client.
    BreakFailed {
        /// What became of the client's opens.
        failure: BreakFailure,
        /// The node that serves the client, or served it last.
        node: NodeId,
        /// Which file.
        file: FileKey,
        /// Its share.
        share: ShareId,
        /// Its path in the share.
        path: String,
        /// The user.
        user: String,
        /// The client's address and port.
        client: String,
    },
    /// A node does not serve a share as it should, or does so again.
    ShareTrouble {
        /// Which share.
        share: ShareId,
        /// Which node.
        node: NodeId,
        /// The trouble there; None: it has cleared.
        trouble: Option<ShareTrouble>,
    },
    /// The cluster's settings are others.
    SettingsChanged,
    /// The cluster is in another domain, or in none, or has other keys there.
    DomainChanged,
    /// A public address has another holder or is to get one, or was added or removed.
    PublicAddress {
        /// Which.
        address: IpAddr,
        /// The node that has it, or takes it now.
        holder: Option<NodeId>,
        /// It has it already.
        is_there: bool,
        /// The node that gets it once the holder has released it.
        next: Option<NodeId>,
    },
    /// A node has lost a public address: connections that its clients have to it lead nowhere.
    ClientsLeft {
        /// Which.
        node: NodeId,
        /// Addresses and ports of its clients.
        clients: Vec<SocketAddr>,
    },
    /// Writes that were acknowledged through a durable open may be lost, so it is not reclaimed.
    WritesLost {
        /// Which open.
        open: OpenId,
        /// The node that had the writes in its cache.
        node: NodeId,
        /// The file's share.
        share: ShareId,
        /// The file's path in the share.
        path: String,
        /// The user.
        user: String,
        /// The client's address and port.
        client: String,
    },
    /// An open has ended in the middle of a rename. Another open of the file has the announcement
    /// now, and its node must report which name exists.
    RenameInterrupted {
        /// The other open.
        open: OpenId,
        /// Its node.
        node: NodeId,
    },
    /// A handle was closed while its client was disconnected, or because its node has ended. From
    /// level 8.
    HandleLost(Box<LostHandle>),
    /// The files that an unfenced node may still change are blocked, or are free again. From level
    /// 9.
    FilesBlocked {
        /// The node.
        node: NodeId,
        /// They are blocked.
        on: bool,
    },
    /// A failover storage was added, changed or removed, or its ownership has another phase. From
    /// level 9.
    StorageChanged {
        /// Its name.
        name: String,
        /// Its owner.
        owner: Option<NodeId>,
    },
}

/// A handle that its client can no longer reclaim.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostHandle {
    /// The open.
    pub open: OpenId,
    /// The file's share.
    pub share: ShareId,
    /// The file's path in the share.
    pub path: std::sync::Arc<str>,
    /// The client, and when and where it was disconnected.
    pub client: crate::Away,
    /// It was a persistent handle.
    pub is_persistent: bool,
    /// Why it was closed.
    pub cause: LossCause,
    /// Its file, if it could write to it. The storage may still be recovering that file.
    pub written_file: Option<FileKey>,
}

/// Why a handle was lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LossCause {
    /// Its client did not reconnect in time.
    Expired,
    /// It could not outlive its node.
    NodeEnded,
    /// An operator or another open has closed it.
    Closed,
}

impl std::fmt::Display for LossCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Expired => "its client did not reconnect in time",
            Self::NodeEnded => "it was not persistent, and ended with its node",
            Self::Closed => "an operator or another open closed it before its client reconnected",
        })
    }
}
