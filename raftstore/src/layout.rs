//! The byte layout of Raft's values, on disk and between nodes.
//!
//! openraft is built without serde, so a new version of it cannot change a byte. Each of its values
//! is converted to a type of this module, or of `wire::raft`, whose fields are the format. Mark a
//! field with `#[serde(with = "layout")]`, or use [`encode`] and [`decode`] for a whole value.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use openraft::EntryPayload;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec::{self, DecodeError, EncodeError, Kind};
use crate::types::{self, Command, Node};

/// A value of openraft that is stored or sent.
pub(crate) trait Layout: Sized {
    /// The type that defines its bytes.
    type Fields: Serialize + DeserializeOwned;

    fn to_fields(&self) -> Self::Fields;

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError>;
}

/// Encodes a value in an envelope.
pub(crate) fn encode<T: Layout>(kind: Kind, value: &T) -> Result<Vec<u8>, EncodeError> {
    codec::encode(kind, &value.to_fields())
}

/// Decodes a value from an envelope.
pub(crate) fn decode<T: Layout>(kind: Kind, bytes: &[u8]) -> Result<T, DecodeError> {
    T::from_fields(codec::decode(kind, bytes)?)
}

pub(crate) fn serialize<T: Layout, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.to_fields().serialize(to)
}

pub(crate) fn deserialize<'de, T: Layout, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::from_fields(T::Fields::deserialize(from)?).map_err(D::Error::custom)
}

impl<T: Layout> Layout for Option<T> {
    type Fields = Option<T::Fields>;

    fn to_fields(&self) -> Self::Fields {
        self.as_ref().map(T::to_fields)
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        fields.map(T::from_fields).transpose()
    }
}

impl<T: Layout> Layout for Vec<T> {
    type Fields = Vec<T::Fields>;

    fn to_fields(&self) -> Self::Fields {
        self.iter().map(T::to_fields).collect()
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        fields.into_iter().map(T::from_fields).collect()
    }
}

impl<T: Layout> Layout for VecDeque<T> {
    type Fields = Vec<T::Fields>;

    fn to_fields(&self) -> Self::Fields {
        self.iter().map(T::to_fields).collect()
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        fields.into_iter().map(T::from_fields).collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LeaderId {
    term: u64,
    node_id: u64,
}

impl Layout for types::LeaderId {
    type Fields = LeaderId;

    fn to_fields(&self) -> Self::Fields {
        LeaderId {
            term: self.term,
            node_id: self.node_id,
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            term: fields.term,
            node_id: fields.node_id,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogId {
    leader_id: LeaderId,
    index: u64,
}

impl Layout for types::LogId {
    type Fields = LogId;

    fn to_fields(&self) -> Self::Fields {
        LogId {
            leader_id: self.leader_id.to_fields(),
            index: self.index,
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            leader_id: Layout::from_fields(fields.leader_id)?,
            index: fields.index,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Vote {
    leader_id: LeaderId,
    committed: bool,
}

impl Layout for types::Vote {
    type Fields = Vote;

    fn to_fields(&self) -> Self::Fields {
        Vote {
            leader_id: self.leader_id.to_fields(),
            committed: self.committed,
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            leader_id: Layout::from_fields(fields.leader_id)?,
            committed: fields.committed,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Membership {
    /// One set, or the old and the new set during a change.
    voters: Vec<BTreeSet<u64>>,
    /// The addresses of voters and learners.
    addresses: BTreeMap<u64, String>,
}

impl Layout for types::Membership {
    type Fields = Membership;

    fn to_fields(&self) -> Self::Fields {
        let addresses = self.nodes().map(|(id, node)| (*id, node.addr.clone()));
        Membership {
            voters: self.get_joint_config().clone(),
            addresses: addresses.collect(),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        let Membership { voters, addresses } = fields;
        let nodes = addresses.into_iter().map(|(id, addr)| (id, Node { addr }));
        Self::new(voters, nodes.collect::<BTreeMap<_, _>>())
            .map_err(|err| DecodeError::Content(err.to_string()))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

impl Layout for types::StoredMembership {
    type Fields = StoredMembership;

    fn to_fields(&self) -> Self::Fields {
        StoredMembership {
            log_id: self.log_id().to_fields(),
            membership: self.membership().to_fields(),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self::new(
            Layout::from_fields(fields.log_id)?,
            Layout::from_fields(fields.membership)?,
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotMeta {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
    /// Always empty.
    reserved: String,
}

impl Layout for types::SnapshotMeta {
    type Fields = SnapshotMeta;

    fn to_fields(&self) -> Self::Fields {
        SnapshotMeta {
            last_log_id: self.last_log_id.to_fields(),
            last_membership: self.last_membership.to_fields(),
            reserved: String::new(),
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        Ok(Self {
            last_log_id: Layout::from_fields(fields.last_log_id)?,
            last_membership: Layout::from_fields(fields.last_membership)?,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    log_id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Command(Command),
    Membership(Membership),
}

impl Layout for types::Entry {
    type Fields = Entry;

    fn to_fields(&self) -> Self::Fields {
        let payload = match &self.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(command) => Payload::Command(command.clone()),
            EntryPayload::Membership(members) => Payload::Membership(members.to_fields()),
        };
        Entry {
            log_id: self.log_id.to_fields(),
            payload,
        }
    }

    fn from_fields(fields: Self::Fields) -> Result<Self, DecodeError> {
        let payload = match fields.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(command) => EntryPayload::Normal(command),
            Payload::Membership(members) => EntryPayload::Membership(Layout::from_fields(members)?),
        };
        Ok(Self {
            log_id: Layout::from_fields(fields.log_id)?,
            payload,
        })
    }
}
