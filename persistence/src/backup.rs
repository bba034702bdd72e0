//! Backups of the records, and a new cluster that begins with one.
//!
//! The file is raftstore's; this room knows which entries are records, and what of them a new
//! cluster may go on with.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use persistence_model::{LeftBehind, LogTime, NodeId, RestoreOptions, State};
use raftstore::backup::{BackupError, BackupHead, BackupReader, BackupSize};
use raftstore::{Origin, RaftStore};

use crate::cluster::config_record::{CLUSTER_CONFIG_KEY, ClusterConfig};
use crate::config::StoreConfig;
use crate::error::OpenError;
use crate::replica::state_machine::{StateMachine, is_own_key};
use crate::store::Store;

/// A backup that was read to its end and found good.
pub struct Backup {
    /// What it says of itself.
    pub head: BackupHead,
    /// How much it holds.
    pub size: BackupSize,
    /// Its records.
    pub state: State,
}

impl Backup {
    /// Reads a backup and checks all of it: bytes, order, records, and that the records agree with
    /// each other. `progress` is told how far it is.
    ///
    /// # Errors
    /// It is no backup, a newer one, cut off or damaged.
    pub fn read(
        input: impl Read,
        mut progress: impl FnMut(&BackupHead, BackupSize),
    ) -> Result<Self, BackupError> {
        let mut reader = BackupReader::new(input)?;
        let mut records = Vec::new();
        while let Some(piece) = reader.piece()? {
            records.extend(piece.into_iter().filter(|(key, _)| !is_own_key(key)));
            progress(reader.head(), reader.size());
        }
        let senseless = |because: String| {
            BackupError::Refused(format!(
                "its database cannot be decoded: {because}; was it written by a newer version?"
            ))
        };
        let state = State::load(records).map_err(|error| senseless(error.to_string()))?;
        state
            .check_invariants()
            .map_err(|error| senseless(error.to_string()))?;
        Ok(Self {
            head: reader.head().clone(),
            size: reader.size(),
            state,
        })
    }
}

impl Store {
    /// Writes a backup that holds everything that was acknowledged anywhere before the call.
    /// Clients are served meanwhile.
    ///
    /// # Errors
    /// No leader, the disk, or `out`.
    pub async fn backup<W: Write + Send + 'static>(
        &self,
        notes: BTreeMap<String, String>,
        out: W,
    ) -> Result<(W, BackupHead, BackupSize), BackupError> {
        let count = |state: &State| {
            let small = state.nodes().count()
                + state.shares().count()
                + state.users().count()
                + state.pending_deletes().count();
            small + state.session_count() + state.open_count() + state.file_count()
        };
        let entries_about = u64::try_from(self.with_state(count)).unwrap_or(u64::MAX);
        self.raft().export(entries_about, notes, out).await
    }
}

/// Makes `records` the records of the first node of a new cluster, which begins with a backup. The
/// node does not serve yet.
///
/// # Errors
/// The directory is not empty, or the disk.
pub async fn restore(
    config: &StoreConfig,
    records: &Path,
    backup: Backup,
    options: &RestoreOptions,
) -> Result<LeftBehind, OpenError> {
    let refused = |because: String| {
        OpenError::Config(format!(
            "cannot create a cluster from the backup: {because}"
        ))
    };
    let now = LogTime(backup.head.time_ms);
    let (mut state, left) = backup
        .state
        .restored(now, options)
        .map_err(|error| refused(error.to_string()))?;
    let mut raft = raftstore::Config::new(config.identity.clone(), records, config.listen);
    // The directory gets its name when it is complete: the first start there leaves the mark.
    raft.member_mark = None;
    raft.advertise.clone_from(&config.advertise);
    raft.limits = config.limits;
    raft.versions = config.versions;
    raft.environment = config.environment.clone();
    let clock = config.environment.clock.clone();
    let replica = Arc::new(StateMachine::new(
        NodeId(config.identity.node_id),
        config.versions.newest,
        clock,
    ));
    let store = RaftStore::start(raft, replica.clone()).await?;
    let origin = Origin {
        index: backup.head.index,
        time_ms: backup.head.time_ms,
    };
    // No other member has to be heard, so the new cluster begins at the newest level.
    let cluster_config = ClusterConfig {
        level: config.versions.newest,
        ..ClusterConfig::default()
    };
    state.set_level(cluster_config.level);
    let mut records = state.all_records();
    records.push((CLUSTER_CONFIG_KEY.to_vec(), cluster_config.encode()));
    let begun = store.begin_from(origin, records).await;
    store.shutdown().await;
    begun.map_err(|error| refused(error.to_string()))?;
    assert!(
        replica.with_state(|loaded| *loaded == state),
        "the node holds what it was given"
    );
    Ok(left)
}
