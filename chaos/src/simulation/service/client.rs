//! Clients on machines of their own: those of the workload, and one with a task of its own.

mod appender;
mod counter;
mod disk;
mod watcher;

use std::net::SocketAddr;
use std::time::Duration;

use raftstore::environment::Random;
use smb_types::Guid;
use turmoil::net::TcpStream;

use super::super::network::host_name;
use super::super::world::{End, digest};
use super::node::{SHARE, SMB_PORT, USER};
use super::{Service, WORKERS};
use crate::client::connection::{Incoming, Outgoing};
use crate::client::{ClientError, ClientIdentity, Dialer, Endpoint};

/// Number of the first client in the simulation's tables of links.
const FIRST: u64 = 1000;
/// How long a client waits for a silent node.
const REQUEST_LIMIT: Duration = Duration::from_millis(1000);
/// Timeout of the handles that are not the workload's.
const HANDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs a client until the simulation has seen enough.
pub(super) async fn run(service: Service, number: u64) -> turmoil::Result {
    service.founded().await;
    let client = Client::new(service.clone(), number);
    if service.has_journals && number <= WORKERS {
        client.write_disk().await;
    } else if service.has_journals {
        client.read_disks().await;
    } else if number <= WORKERS {
        let nodes = client.nodes.iter().map(|node| node.smb).collect();
        super::workload::run(&service, number, client.identity, nodes).await;
    } else if service.has_appender() {
        client.append().await;
    } else if service.has_rewrites() {
        client.count().await;
    } else {
        client.watch().await;
    }
    service.with(|state| state.ended += 1);
    std::future::pending().await
}

struct Client {
    service: Service,
    number: u64,
    random: Random,
    identity: ClientIdentity,
    nodes: Vec<Endpoint>,
}

impl Client {
    fn new(service: Service, number: u64) -> Self {
        let seed = digest(service.shared.seed, &[b'm', number.to_le_bytes()[0]]);
        let (dialing, from) = (service.clone(), FIRST + number);
        let dialer = Dialer::new(move |address| dial(dialing.clone(), from, address));
        let identity = ClientIdentity {
            client_guid: Guid([number.to_le_bytes()[0]; 16]),
            request_limit: REQUEST_LIMIT,
            dialer,
            // LZ77 and Pattern_V1, or LZ4: long paths are compressed.
            compression: [vec![2, 4], vec![], vec![5]][usize::from(number.to_le_bytes()[0]) % 3]
                .clone(),
            ..ClientIdentity::new(USER.0, USER.1)
        };
        let nodes = service
            .shared
            .with(|world| world.hosts.keys().copied().collect::<Vec<_>>());
        let endpoint = |id: u64| Endpoint {
            id,
            smb: SocketAddr::new(turmoil::lookup(host_name(id)), SMB_PORT),
            mapper: None,
        };
        Self {
            random: Random::new(seed),
            identity,
            nodes: nodes.into_iter().map(endpoint).collect(),
            service,
            number,
        }
    }

    fn goes_on(&self) -> bool {
        self.service.shared.with(|world| world.clients_go_on)
    }

    fn any_node(&mut self) -> SocketAddr {
        let node = self.random.below(self.nodes.len() as u64);
        self.nodes[usize::try_from(node).unwrap_or(0)].smb
    }

    async fn pause(&mut self, most_ms: u64) {
        tokio::time::sleep(Duration::from_millis(1 + self.random.below(most_ms))).await;
    }

    fn broke(&self, what: &str, error: &ClientError) {
        let text = format!("client {}: {what}: {error}", self.number);
        self.service.shared.with(|world| world.broke(text));
    }
}

/// Connects to a node, as far as the simulation lets it.
async fn dial(
    service: Service,
    from: u64,
    address: SocketAddr,
) -> std::io::Result<(Incoming, Outgoing)> {
    let refusal = service.shared.with(|world| {
        let nodes: Vec<u64> = world.hosts.keys().copied().collect();
        let node = nodes
            .into_iter()
            .find(|node| turmoil::lookup(host_name(*node)) == address.ip());
        node.and_then(|node| world.refusal(from, node))
    });
    match refusal {
        Some(End::PowerLost) => return std::future::pending().await,
        Some(End::Killed) => return Err(std::io::ErrorKind::ConnectionRefused.into()),
        None => {}
    }
    let stream = service.wires.client(TcpStream::connect(address).await?)?;
    if service.uses_direct(from - FIRST) {
        return super::direct::connect(stream).await;
    }
    let (incoming, outgoing) = tokio::io::split(stream);
    Ok((Box::new(incoming), Box::new(outgoing)))
}
