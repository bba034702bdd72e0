//! The `ClusterOptions` record up to level 8, which held seven kinds of run-time state beside the
//! operator's options.

use std::collections::BTreeMap;

use serde::de::SeqAccess;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smb_types::ClientGuid;

use crate::id::{NodeId, ShareId};
use crate::numbered::{self, Numbered, numbered_enum};
use crate::record::ClusterOption;
use crate::record::incidents::Incidents;
use crate::record::journal::JournalRecord;
use crate::record::negotiate_offer::NegotiateOffer;
use crate::record::removed_share::RemovedShare;
use crate::record::storage::StorageHistory;

numbered_enum! {
    /// Run-time state that was stored as an option. `ClusterOption` leaves these numbers out.
    #[derive(Debug)]
    pub(crate) enum RunTimeOption {
        KeptOffers(BTreeMap<ClientGuid, NegotiateOffer>) = 17,
        Keytabs(BTreeMap<NodeId, bool>) = 18,
        RemovedShares(Vec<RemovedShare>) = 19,
        FormerVolumes(Vec<(String, u64)>) = 20,
        Incidents(Box<Incidents>) = 22,
        StorageHistory(Box<StorageHistory>) = 25,
        Journals(Journals) = 26,
    }
}

/// All failover journals in the order of their files, and how many each share has had.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Journals {
    pub(super) all: Vec<JournalRecord>,
    pub(super) begun: BTreeMap<ShareId, u64>,
}

/// One element of the record. The record lists them in the order of their numbers.
#[derive(Debug)]
pub(crate) enum StoredOption {
    Setting(ClusterOption),
    RunTime(RunTimeOption),
}

impl Numbered for StoredOption {
    fn number(&self) -> u32 {
        match self {
            Self::Setting(option) => option.number(),
            Self::RunTime(option) => option.number(),
        }
    }

    fn read<'de, A: SeqAccess<'de>>(number: u32, rest: &mut A) -> Result<Option<Self>, A::Error> {
        Ok(match RunTimeOption::read(number, rest)? {
            Some(option) => Some(Self::RunTime(option)),
            None => ClusterOption::read(number, rest)?.map(Self::Setting),
        })
    }
}

impl Serialize for StoredOption {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Setting(option) => option.serialize(out),
            Self::RunTime(option) => option.serialize(out),
        }
    }
}

impl<'de> Deserialize<'de> for StoredOption {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        numbered::deserialize(input)
    }
}
