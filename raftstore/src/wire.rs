//! What nodes say to each other. One request, one response; application payloads are opaque.
//!
//! ```text
//! frame:  length u32le (of what follows) | request id u64le | envelope of Hello, HelloReply, Request or Response
//! ```
//! The first frame of a connection is a [`Hello`] (or a [`Join`] from a node that has no
//! certificate yet), answered by its reply.

mod raft;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

pub(crate) use self::raft::{AppendResponse, VoteRequest};
use crate::layout;
use crate::types::{Blob, Command, LeaderId, LogId, SnapshotMeta, TypeConfig, Vote};

/// The newest version that a node announces, unless its application sets `Config::versions`.
pub(crate) const PROTOCOL_NEWEST: u16 = 8;
/// The oldest version that is still understood.
pub(crate) const PROTOCOL_OLDEST: u16 = 1;

/// The first word on a connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Opening {
    Hello {
        oldest: u16,
        newest: u16,
        cluster: u128,
        from: u64,
        to: u64,
    },
    AskToJoin(AskToJoin),
    /// A node that will ask to join: do we reach each other? Nothing is spent.
    TryOut(TryOut),
}

/// What a new node wants to know before it joins.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TryOut {
    /// Of the token: strangers cannot have a member connect anywhere.
    pub(crate) secret: [u8; 32],
    /// Where it listens at this moment.
    pub(crate) address: String,
    /// What it shows there.
    pub(crate) mark: [u8; 16],
}

impl fmt::Debug for TryOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TryOut")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// A node without certificate asks to join, and shows the public half of the key that it made.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AskToJoin {
    pub(crate) secret: [u8; 32],
    pub(crate) node_id: Option<u64>,
    pub(crate) address: String,
    pub(crate) public_key: Vec<u8>,
    /// What the application says of the node.
    pub(crate) about: Vec<u8>,
}

impl fmt::Debug for AskToJoin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AskToJoin")
            .field("node_id", &self.node_id)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// The answer to an opening.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum OpeningReply {
    Welcome {
        version: u16,
    },
    Refused(String),
    Admitted {
        node_id: u64,
        cluster: u128,
        certificate_pem: String,
        authorities_pem: String,
        members: BTreeMap<u64, String>,
    },
    /// The caller was removed from the cluster, for good.
    Removed,
    /// These members reach the new node, and answer at these addresses.
    TriedOut {
        members: BTreeMap<u64, String>,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    Append(#[serde(with = "layout")] AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest),
    PreVote(VoteRequest),
    TransferLeader(#[serde(with = "layout")] TransferLeaderRequest<TypeConfig>),
    SnapshotBegin {
        id: u64,
    },
    SnapshotChunk {
        id: u64,
        offset: u64,
        chunk: Blob,
    },
    SnapshotEnd {
        id: u64,
        bytes: u64,
        #[serde(with = "layout")]
        vote: Vote,
        #[serde(with = "layout")]
        meta: SnapshotMeta,
    },
    Propose {
        #[serde(with = "layout")]
        leader: LeaderId,
        command: Command,
    },
    ReadIndex,
    Membership(MembershipChange),
    Call(Blob),
    /// Is the node in doubt, and how long is its log?
    Standing,
    /// Where does the leader's log end?
    LogEnd,
    /// Waits until this very entry is applied. Another one at its index does not do. The answer is
    /// `Done`, or the index of an earlier entry up to which everything has settled.
    WaitEntry {
        #[serde(with = "layout")]
        entry: LogId,
        timeout: Duration,
    },
    /// Is this very entry in the node's log, or was it?
    Holds(#[serde(with = "layout")] LogId),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Response {
    Append(AppendResponse),
    Vote(#[serde(with = "layout")] VoteResponse<TypeConfig>),
    TransferLeader(#[serde(with = "layout")] TransferLeaderResponse<TypeConfig>),
    Snapshot(#[serde(with = "layout")] SnapshotResponse<TypeConfig>),
    Done,
    Proposed(Proposed),
    Index(u64),
    Call(Blob),
    /// It was not done, for this reason.
    Refused(String),
    /// It was not done because this node does not lead.
    NotLeader,
    Standing {
        /// It lost power, and remembers its vote.
        in_doubt: bool,
        #[serde(with = "layout")]
        last: Option<LogId>,
        /// It takes part in elections.
        votes: bool,
    },
    LogEnd(#[serde(with = "layout")] Option<LogId>),
    Holds(bool),
}

/// What became of a proposal at the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Proposed {
    /// Committed and applied at the leader.
    Committed { index: u64 },
    /// Certainly not in the log of that leadership.
    NotAppended,
    /// It may come to be committed, or not.
    Unknown,
}

/// A change of the membership, executed by the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MembershipChange {
    AddLearner { node_id: u64, address: String },
    Promote { node_id: u64 },
    Remove { node_id: u64 },
    ChangeAddress { node_id: u64, address: String },
    TransferLeader { node_id: u64 },
}

#[cfg(test)]
mod tests;
