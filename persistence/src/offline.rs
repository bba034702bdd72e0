//! The records of a node that does not run. The state database is only a cache of the Raft log, so
//! every command that needs the records gets them from [`read`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;

use persistence_model::NodeId;
use raftstore::environment::Clock;
pub use raftstore::offline::*;

use crate::cluster::config_record::{CLUSTER_CONFIG_KEY, ClusterConfig};
use crate::replica::authority::AUTHORITY_KEY;
use crate::replica::log_entry::describe_key;
use crate::replica::state_machine::StateMachine;

/// Applies a stopped node's whole Raft log in memory, and returns the records after it, with the
/// entries whose commit is unknown. Changes nothing in `records`.
///
/// # Errors
/// The directory is missing or in use, or none of its files yields a state.
pub fn read(records: &Path) -> Result<Replayed, OfflineError> {
    replay(records, &machine())
}

/// The certificates of the CAs that the cluster trusts. It lists none before its first CA is
/// replaced.
#[must_use]
pub fn trusted_authorities(state: &Replayed) -> Vec<String> {
    let stored = state.values.get(CLUSTER_CONFIG_KEY);
    let config = stored.and_then(|it| ClusterConfig::decode(it, crate::VERSIONS.newest).ok());
    config.map(|config| config.authorities).unwrap_or_default()
}

/// The result of [`compare_with_log`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// The entries that were applied. They begin at 0 unless the Raft log was purged.
    pub entries: RangeInclusive<u64>,
    /// The number of records in the state database.
    pub records: usize,
    /// The kind and key of each record that differs, or that only one side has.
    pub differences: Vec<String>,
}

/// Applies a stopped node's Raft log from its first entry to an empty state, and compares the result
/// with the node's state database. Both are compared as loaded, so in today's form of each record.
///
/// # Errors
/// As [`read`]; or the state database or the Raft log is corrupt.
pub fn compare_with_log(records: &Path) -> Result<Comparison, OfflineError> {
    let (stored, replayed) = (machine(), machine());
    let entries = replay_from_start(records, &stored, &replayed)?;
    let (stored, replayed) = (values(&stored), values(&replayed));
    let keys: BTreeSet<&Vec<u8>> = stored.keys().chain(replayed.keys()).collect();
    let differences = keys
        .into_iter()
        .filter(|key| stored.get(*key) != replayed.get(*key))
        .map(|key| format!("{} {}", describe_key(key), key.escape_ascii()));
    Ok(Comparison {
        entries,
        records: stored.len(),
        differences: differences.collect(),
    })
}

/// The replica of no node: 0 is never a member's id.
fn machine() -> StateMachine {
    StateMachine::new(NodeId(0), crate::config::VERSIONS.newest, Clock::default())
}

fn values(machine: &StateMachine) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut values = BTreeMap::from_iter(machine.with_state(|state| state.all_records()));
    let config = machine.cluster_config().encode();
    values.insert(CLUSTER_CONFIG_KEY.to_vec(), config);
    if let Some(authority) = machine.authority() {
        values.insert(AUTHORITY_KEY.to_vec(), authority.encode());
    }
    values
}
