//! The services beside SMB at a floating IP. A Windows client asks for the witness at the address
//! of its SMB connection (MS-SWN 3.2.4.1), and an operator for the dashboard by the cluster's name.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use dcerpc_rs::{Forwarder, Listener};
use holdfast_base::config::Config;
use tokio::task::JoinSet;

use crate::bind::bind_ahead;

/// Pause after an accept that failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A service that also answers at this node's floating IPs.
#[derive(Debug)]
pub struct Service {
    name: &'static str,
    port: u16,
    connections: Forwarder,
}

/// The admin API is among them only if clients can reach its fixed address anyway.
pub fn beside_smb(config: &Config, rpc: Option<&RpcPorts>, admin: &Listener) -> Vec<Service> {
    let (Some(rpc), listen) = (rpc, &config.listen) else {
        return Vec::new();
    };
    let mut all = vec![
        ("the endpoint mapper", listen.mapper, &rpc.mapper),
        ("the witness", listen.witness, &rpc.witness),
    ];
    if listen.smb.iter().any(|smb| smb.ip() == listen.admin.ip()) {
        all.push(("the admin API", listen.admin, admin));
    }
    // One that listens at all addresses needs nothing more.
    all.retain(|(_, at, _)| !at.ip().is_unspecified());
    let service = |(name, at, listener): (_, SocketAddr, &Listener)| Service {
        name,
        port: at.port(),
        connections: listener.forwarder(),
    };
    all.into_iter().map(service).collect()
}

/// Listens at an address until the result is dropped. Files are served even if a port is taken.
pub(super) fn open(services: &[Service], address: IpAddr, silence: Duration) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for service in services {
        let at = SocketAddr::new(address, service.port);
        let listener = match bind_ahead(service.name, at, silence) {
            Ok(listener) => listener,
            Err(failure) => {
                tracing::warn!(%failure, "a service cannot listen on a floating IP");
                continue;
            }
        };
        let connections = service.connections.clone();
        tasks.spawn(async move {
            while !connections.is_closed() {
                match listener.accept().await {
                    Ok(accepted) => _ = connections.send(accepted).await,
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                }
            }
        });
    }
    tasks
}

/// The listeners of the RPC services.
pub struct RpcPorts {
    /// The endpoint mapper's listener.
    pub mapper: Listener,
    /// The witness's listener.
    pub witness: Listener,
}
