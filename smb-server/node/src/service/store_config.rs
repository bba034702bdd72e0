//! What the replicated store needs from a node's configuration and data directory.

use std::sync::Arc;

use holdfast_base::{
    config::Config,
    data::{identity, server_certificates::ServerCertificates},
    exit::Failure,
};
use persistence::StoreConfig;
use persistence_model::NodeAddresses;

/// What `Store::open` wants, for this node.
///
/// # Errors
/// The node has no identity, or its files are damaged.
pub(crate) fn store_config(config: &Config) -> Result<StoreConfig, Failure> {
    store_config_of(config, identity::load(&config.data_dir)?, None)
}

pub(super) fn store_config_of(
    config: &Config,
    identity: persistence::NodeIdentity,
    shown: Option<Arc<ServerCertificates>>,
) -> Result<StoreConfig, Failure> {
    let mut options = StoreConfig::new(identity, records_dir(config), config.listen.raft);
    options.keeper = Some(Arc::new(identity::Files {
        data_dir: config.data_dir.clone(),
        shown,
    }));
    options.name.clone_from(&config.name);
    options.lease = config.lease();
    options.margin = config.lease() / 10;
    // A leader must be replaced before its lease ends.
    let timing = &mut options.timing;
    timing.election_min = (config.lease() / 5).clamp(timing.election_min / 2, timing.election_min);
    timing.election_max = 2 * timing.election_min;
    options.fence = config.fence();
    options.environment.refusal_proves_exit = false;
    Ok(options)
}

/// Where the replication keeps its files.
#[must_use]
pub(crate) fn records_dir(config: &Config) -> std::path::PathBuf {
    config.data_dir.join(identity::RECORDS)
}

/// Where this node is reached.
#[must_use]
pub(crate) fn addresses(config: &Config) -> NodeAddresses {
    let listen = &config.listen;
    NodeAddresses {
        smb: config.smb_addresses().to_vec(),
        witness: listen.witness,
        mapper: listen.mapper,
        admin: listen.admin,
        raft: listen.raft,
    }
}
