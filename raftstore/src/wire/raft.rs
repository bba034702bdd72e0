//! The layout of Raft's messages, and their conversion to and from openraft's.

use openraft::raft::{self, AppendError, AppendResult, TransferLeaderError};
use serde::{Deserialize, Serialize};

use crate::codec::DecodeError;
use crate::layout::{self, Entry, Layout, LogId, Vote};
use crate::types::{self, TypeConfig};

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    vote: Vote,
    prev_log_id: Option<LogId>,
    entries: Vec<Entry>,
    leader_commit: Option<LogId>,
}

impl Layout for raft::AppendEntriesRequest<TypeConfig> {
    type Fields = AppendRequest;

    fn to_fields(&self) -> Self::Fields {
        AppendRequest {
            vote: self.vote.to_fields(),
            prev_log_id: self.prev_log_id.to_fields(),
            entries: self.entries.to_fields(),
            leader_commit: self.leader_commit.to_fields(),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: Layout::from_fields(fields.vote)?,
            prev_log_id: Layout::from_fields(fields.prev_log_id)?,
            entries: Layout::from_fields(fields.entries)?,
            leader_commit: Layout::from_fields(fields.leader_commit)?,
        })
    }
}

/// What a follower has done with an append request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// The entries up to this one are stored. No version sends it.
    PartialSuccess(#[serde(with = "layout")] Option<types::LogId>),
    /// The follower lacks the entry before those of the request.
    Conflict,
    HigherVote(#[serde(with = "layout")] types::Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            // Without the hint, the leader finds the last common entry by binary search.
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// The result of a request with the entries after `prev`, up to `last`. `None` if this
    /// response is impossible for that request.
    pub(crate) fn into_result(
        self,
        prev: Option<types::LogId>,
        last: Option<types::LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        match self {
            Self::Success => Some(Ok(last)),
            Self::PartialSuccess(stored) => (prev..=last).contains(&stored).then_some(Ok(stored)),
            Self::Conflict => prev.map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    #[serde(with = "layout")]
    pub(crate) vote: types::Vote,
    #[serde(with = "layout")]
    pub(crate) last_log_id: Option<types::LogId>,
    /// The voter need not wait for its leader's lease: that leader has handed over, or is dead.
    pub(crate) overrides_lease: bool,
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            overrides_lease: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteRequest {
    /// The request for a voter whose vote is `own`. openraft overrides only the lease of the
    /// leader that a request names. Overriding any lease is safe here, because no read relies on
    /// a leader lease.
    pub(crate) fn for_voter(self, own: types::Vote) -> raft::VoteRequest<TypeConfig> {
        raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.overrides_lease.then_some(own),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    vote: Vote,
    vote_granted: bool,
    last_log_id: Option<LogId>,
}

impl Layout for raft::VoteResponse<TypeConfig> {
    type Fields = VoteResponse;

    fn to_fields(&self) -> Self::Fields {
        VoteResponse {
            vote: self.vote.to_fields(),
            vote_granted: self.vote_granted,
            last_log_id: self.last_log_id.to_fields(),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: Layout::from_fields(fields.vote)?,
            vote_granted: fields.vote_granted,
            last_log_id: Layout::from_fields(fields.last_log_id)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotResponse {
    vote: Vote,
}

impl Layout for raft::SnapshotResponse<TypeConfig> {
    type Fields = SnapshotResponse;

    fn to_fields(&self) -> Self::Fields {
        SnapshotResponse {
            vote: self.vote.to_fields(),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: Layout::from_fields(fields.vote)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    from: Vote,
    to: u64,
    last_log_id: Option<LogId>,
}

impl Layout for raft::TransferLeaderRequest<TypeConfig> {
    type Fields = TransferRequest;

    fn to_fields(&self) -> Self::Fields {
        TransferRequest {
            from: self.from_leader().to_fields(),
            to: *self.to_node_id(),
            last_log_id: self.last_log_id().map(Layout::to_fields),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self::new(
            Layout::from_fields(fields.from)?,
            fields.to,
            Layout::from_fields(fields.last_log_id)?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged {
        expected: Vote,
        actual: Vote,
    },
    LogNotFlushed {
        expected: Option<LogId>,
        actual: Option<LogId>,
    },
}

impl Layout for raft::TransferLeaderResponse<TypeConfig> {
    type Fields = Result<(), TransferRefusal>;

    fn to_fields(&self) -> Self::Fields {
        let Err(refusal) = self else { return Ok(()) };
        Err(match refusal {
            TransferLeaderError::VoteChanged { expected, actual } => TransferRefusal::VoteChanged {
                expected: expected.to_fields(),
                actual: actual.to_fields(),
            },
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRefusal::LogNotFlushed {
                    expected: expected.to_fields(),
                    actual: actual.to_fields(),
                }
            }
        })
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        let Err(refusal) = fields else {
            return Ok(Ok(()));
        };
        Ok(Err(match refusal {
            TransferRefusal::VoteChanged { expected, actual } => TransferLeaderError::VoteChanged {
                expected: Layout::from_fields(expected)?,
                actual: Layout::from_fields(actual)?,
            },
            TransferRefusal::LogNotFlushed { expected, actual } => {
                TransferLeaderError::LogNotFlushed {
                    expected: Layout::from_fields(expected)?,
                    actual: Layout::from_fields(actual)?,
                }
            }
        }))
    }
}
