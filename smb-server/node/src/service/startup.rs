//! What a node needs from its machine before it starts: its files, addresses and ports. At boot
//! they may come late, so a service waits for them and says what for.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, sync::Arc, time::Duration};

use dcerpc_rs::Listener;
use holdfast_base::{
    config::Config,
    data::{identity, server_certificates::ServerCertificates},
    exit::{Failure, NO_INPUT, NO_PERMISSION},
    process::service_manager,
};
use holdfast_domain::kerberos::{self, Keytab};
use holdfast_network::{
    addresses::beside::RpcPorts,
    bind::{bind, try_address},
};
use persistence::NodeIdentity;
use tokio::net::TcpListener;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Everything is there, and the ports are taken.
pub(crate) struct Prepared {
    pub(crate) config: Arc<Config>,
    pub(crate) keytab: Option<Keytab>,
    pub(crate) identity: NodeIdentity,
    pub(crate) shown: Arc<ServerCertificates>,
    pub(crate) ports: Ports,
    pub(crate) admin_port: Listener,
}

/// The listeners for clients.
pub(crate) struct Ports {
    pub(crate) smb: BTreeMap<SocketAddr, TcpListener>,
    /// None: the node only votes.
    pub(crate) rpc: Option<RpcPorts>,
}

/// Why a node does not start.
enum Obstacle {
    /// The machine may provide it later.
    NotYet(Failure),
    Lasting(Failure),
}

fn of_file(failure: Failure) -> Obstacle {
    match failure.code {
        NO_INPUT => Obstacle::NotYet(failure),
        _ => Obstacle::Lasting(failure),
    }
}

fn of_port(failure: Failure) -> Obstacle {
    match failure.code {
        NO_PERMISSION => Obstacle::Lasting(failure),
        _ => Obstacle::NotYet(failure),
    }
}

/// Prepares the node of a configuration. While it waits, a corrected file takes effect.
pub(crate) async fn prepare(
    file: &Path,
    mut config: Config,
    waits: bool,
) -> Result<Prepared, Failure> {
    let mut reported = None;
    loop {
        let failure = match attempt(&config, waits).await {
            Ok(prepared) => return Ok(prepared),
            Err(Obstacle::NotYet(failure)) if waits => failure,
            Err(Obstacle::NotYet(failure) | Obstacle::Lasting(failure)) => return Err(failure),
        };
        if reported.as_ref() != Some(&failure) {
            tracing::warn!("waiting to start: {failure}");
            service_manager::waiting_for(&failure.message);
            reported = Some(failure);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        config = Config::read(file).unwrap_or(config);
    }
}

/// Takes all ports before anything is started: a collision must not cost the cluster an election.
async fn attempt(config: &Config, waits: bool) -> Result<Prepared, Obstacle> {
    check_is_set_up(&config.data_dir).map_err(of_file)?;
    let keytab = kerberos::keytab(config).map_err(of_file)?;
    let identity = identity::load(&config.data_dir).map_err(of_file)?;
    let shown = ServerCertificates::new(&identity, config.admin.as_ref()).map_err(of_file)?;
    let (listen, silence) = (&config.listen, config.silence.of_connection());
    if waits {
        try_address("the other nodes", listen.raft).map_err(of_port)?;
    }
    let take =
        async |service: &str, address| bind(service, address, silence).await.map_err(of_port);
    let mut ports = Ports {
        smb: BTreeMap::new(),
        rpc: None,
    };
    for address in config.smb_addresses() {
        ports.smb.insert(*address, take("SMB", *address).await?);
    }
    if !config.voter_only {
        ports.rpc = Some(RpcPorts {
            mapper: take("the endpoint mapper", listen.mapper).await?.into(),
            witness: take("the witness", listen.witness).await?.into(),
        });
    }
    Ok(Prepared {
        admin_port: take("the admin API", listen.admin).await?.into(),
        config: Arc::new(config.clone()),
        keytab,
        identity,
        shown,
        ports,
    })
}

fn check_is_set_up(data_dir: &Path) -> Result<(), Failure> {
    if data_dir.is_dir() {
        return Ok(());
    }
    let dir = data_dir.display();
    let message = format!(
        "the data directory {dir} does not exist; mount it, or run `holdfast setup`, `holdfast init` or `holdfast join` first"
    );
    Err(Failure::new(NO_INPUT, message))
}
