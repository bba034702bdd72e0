//! A node of the cluster and its present incarnation.

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, Serialize};

use super::ShareTrouble;
use crate::id::{Incarnation, LogTime, NodeId, ShareId};

/// Where a node can be reached.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// SMB listeners; the only addresses that are offered for multichannel.
    pub smb: Vec<SocketAddr>,
    /// Witness service.
    pub witness: SocketAddr,
    /// Endpoint mapper.
    pub mapper: SocketAddr,
    /// Operator's HTTP.
    pub admin: SocketAddr,
    /// Node-to-node transport.
    pub raft: SocketAddr,
}

/// What the cluster believes of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum NodeState {
    /// Serves clients.
    Up,
    /// Serves the clients it has while they are asked to move.
    Draining,
    /// This incarnation is dead; its handles may be taken over.
    Down,
}

/// A node; stays in the table when it is down.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Node {
    /// Its id.
    pub id: NodeId,
    /// Its present (or last) incarnation.
    pub incarnation: Incarnation,
    /// For people.
    pub name: String,
    /// Where to reach it.
    pub addresses: NodeAddresses,
    /// Up, draining or down.
    pub state: NodeState,
    /// Differs after a reboot.
    pub boot_id: String,
    /// When `state` was entered.
    pub since: LogTime,
    /// The shares that this incarnation does not serve as it should.
    pub troubles: BTreeMap<ShareId, ShareTrouble>,
}

impl Node {
    /// Tells whether its handles still count as attached.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.state != NodeState::Down
    }

    /// Tells whether it only votes: it has no address for clients, and serves no share.
    #[must_use]
    pub fn is_voter_only(&self) -> bool {
        self.addresses.smb.is_empty()
    }

    /// Tells whether clients of a share can use it there: the node lives, and sees the share's
    /// files.
    #[must_use]
    pub fn serves(&self, share: ShareId) -> bool {
        self.is_live()
            && self
                .troubles
                .get(&share)
                .is_none_or(|trouble| trouble.is_served())
    }
}
