//! What a node does before it takes part: listen, open its directory, look whether another process
//! has its vote.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;
use tokio::sync::oneshot;

use super::pending_proposals::PendingProposals;
use crate::clock::LogClock;
use crate::config::Config;
use crate::environment::boot;
use crate::environment::net::Listener;
use crate::error::StartError;
use crate::machine::Machine;
use crate::storage::log::{self, LogStore};
use crate::storage::state::StateStore;
use crate::storage::{Database, DirectoryIdentity, Opening, refill};
use crate::transport::peers::Peers;

/// Longest wait for an answer at the address that this node had before.
const TWIN_MAX: Duration = Duration::from_millis(1000);

/// The node's port, and the address that it has.
pub(super) async fn listen(config: &Config) -> Result<(Box<dyn Listener>, SocketAddr), StartError> {
    let address = config.listen;
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => StartError::AddressInUse { address },
        _ => StartError::Listen { address, source },
    };
    let network = &config.environment.network;
    let listener = network.listen(address).await.map_err(failed)?;
    let local_addr = listener.local_addr().map_err(failed)?;
    Ok((listener, local_addr))
}

/// What a directory is opened to.
pub(super) type Opened = (LogStore, oneshot::Receiver<()>, StateStore);

pub(super) async fn open(
    config: &Config,
    machine: Arc<dyn Machine>,
    clock: Arc<LogClock>,
    pending_proposals: Arc<PendingProposals>,
) -> Result<Opened, StartError> {
    let boot_id = config
        .boot_id
        .clone()
        .unwrap_or_else(|| boot::surroundings(&config.data_dir.join(log::FOLDER)));
    let opened = open_as_it_is(
        config,
        boot_id.clone(),
        machine.clone(),
        clock.clone(),
        pending_proposals.clone(),
    )
    .await;
    match opened {
        Err(err) if config.refill && err.is_mended_by_refill() => {
            tracing::warn!(%err, "moving the remaining data aside and resynchronizing from the \
                other nodes");
            refill(config, boot_id.clone()).await?;
            open_as_it_is(config, boot_id, machine, clock, pending_proposals).await
        }
        opened => opened,
    }
}

async fn refill(config: &Config, boot_id: String) -> Result<(), StartError> {
    let (dir, disk) = (config.data_dir.clone(), config.environment.disk.clone());
    let node = DirectoryIdentity {
        cluster: config.identity.cluster.as_u128(),
        node_id: config.identity.node_id,
    };
    let path = dir.clone();
    let refilled = config
        .environment
        .block(move || refill::refill(disk.as_ref(), &dir, node, &boot_id))
        .await;
    let kept_in = refilled.map_err(|source| StartError::DataDir { path, source })?;
    tracing::warn!(kept_in = %kept_in.display(), "the old data was kept: remove it when the node \
        has caught up");
    Ok(())
}

pub(super) async fn open_as_it_is(
    config: &Config,
    boot_id: String,
    machine: Arc<dyn Machine>,
    clock: Arc<LogClock>,
    pending_proposals: Arc<PendingProposals>,
) -> Result<Opened, StartError> {
    let (dir, identity, environment) = (
        config.data_dir.clone(),
        config.identity.clone(),
        config.environment.clone(),
    );
    let (member_mark, segment_bytes) = (config.member_mark.clone(), config.limits.log_file_bytes);
    let here = environment.clone();
    let (database, contents, state) = here
        .block(move || {
            let (cluster, node_id) = (identity.cluster, identity.node_id);
            let opening = Opening {
                dir: &dir,
                member_mark,
                cluster,
                node_id,
                boot_id,
                segment_bytes,
                environment,
            };
            let (database, contents) = Database::open(opening)?;
            let state = StateStore::open(
                database.clone(),
                machine,
                clock.clone(),
                pending_proposals,
                &contents,
            )?;
            Ok::<_, StartError>((database, contents, (state, clock)))
        })
        .await?;
    let (state, clock) = state;
    // Here, because in a simulation it starts a task.
    let (log, ended) = LogStore::open(database, clock, contents)?;
    Ok((log, ended, state))
}

pub(super) fn raft_config(config: &Config) -> Result<openraft::Config, StartError> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let (timing, limits) = (config.timing, config.limits);
    let raft = openraft::Config {
        cluster_name: config.identity.cluster.to_string(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        install_snapshot_timeout: 600_000,
        max_payload_entries: 256,
        replication_lag_threshold: limits.snapshot_entries.saturating_mul(2),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: limits.log_entries_kept,
        purge_batch_size: 256,
        enable_pre_vote: Some(true),
        // A restarted leader has lost its lease, and its followers may have elected another.
        enable_leader_restore: Some(false),
        broadcast_submitted_on_append: Some(true),
        // A node that lost power may have lost what it acknowledged from memory; it is sent again.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    raft.validate()
        .map_err(|err| StartError::Config(err.to_string()))
}

/// A node that its cluster knows at another address may still run there: two of them would have one
/// vote each where there is one.
pub(super) async fn refuse_twin(
    config: &Config,
    state: &StateStore,
    peers: &Peers,
    local_addr: SocketAddr,
) -> Result<(), StartError> {
    let node = config.identity.node_id;
    let advertised = config
        .advertise
        .clone()
        .unwrap_or_else(|| local_addr.to_string());
    match state.members().get(&node) {
        Some(address)
            if *address != advertised && peers.is_served_by(node, address, TWIN_MAX).await =>
        {
            Err(StartError::RunsElsewhere {
                path: config.data_dir.clone(),
                node,
                address: address.clone(),
            })
        }
        _ => Ok(()),
    }
}
