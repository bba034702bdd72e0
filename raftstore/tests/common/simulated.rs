//! Nodes on simulated disks and a network in memory, in one thread with simulated time: seconds
//! pass in milliseconds, and a seed decides everything random.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use raftstore::environment::net::{Listener, Stream};
use raftstore::environment::runtime::seed_thread;
use raftstore::environment::{Clock, Environment, Network, Random, SimulatedDisk};
use raftstore::pki::NodeIdentity;
use raftstore::{Config, Faults, RaftStore, StartError};
use tokio::sync::{Notify, mpsc};
use uuid::Uuid;

use super::Map;

/// Connections that wait to be accepted.
const BACKLOG: usize = 64;
/// Bytes under way on a connection.
const PIPE_BYTES: usize = 1 << 20;

/// The listener at each address.
#[derive(Clone, Debug, Default)]
pub struct Ports(Arc<Mutex<BTreeMap<String, mpsc::Sender<Stream>>>>);

/// The network as one node sees it. No connection is made over a link of which one direction is
/// cut: its handshake needs both.
#[derive(Debug)]
struct MemoryNetwork {
    ports: Ports,
    faults: Faults,
    freeze: Arc<Notify>,
    node: u64,
}

impl Network for MemoryNetwork {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (to, port) = (
            node_at(&address),
            self.ports.0.lock().unwrap().get(&address).cloned(),
        );
        if self.faults.is_cut(self.node, to) || self.faults.is_cut(to, self.node) {
            return std::future::pending().boxed();
        }
        let freeze = self.freeze.clone();
        async move {
            let (near, mut one) = tokio::io::duplex(PIPE_BYTES);
            let (mut other, far) = tokio::io::duplex(PIPE_BYTES);
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = freeze.notified() => std::future::pending().await,
                    _ = tokio::io::copy_bidirectional(&mut one, &mut other) => {}
                }
            });
            let refused = |_| io::Error::from(io::ErrorKind::ConnectionRefused);
            port.ok_or(io::ErrorKind::ConnectionRefused)?
                .send(Box::new(far))
                .await
                .map_err(refused)?;
            Ok(Box::new(near) as Stream)
        }
        .boxed()
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (give, take) = mpsc::channel(BACKLOG);
        self.ports
            .0
            .lock()
            .unwrap()
            .insert(address.to_string(), give);
        async move {
            Ok(Box::new(Port {
                address,
                queue: tokio::sync::Mutex::new(take),
            }) as Box<dyn Listener>)
        }
        .boxed()
    }

    fn is_trusted(&self) -> bool {
        true
    }
}

struct Port {
    address: SocketAddr,
    queue: tokio::sync::Mutex<mpsc::Receiver<Stream>>,
}

impl Listener for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<Stream>> {
        async move {
            self.queue
                .lock()
                .await
                .recv()
                .await
                .ok_or_else(|| io::ErrorKind::BrokenPipe.into())
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

fn address(node: u64) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node).unwrap()], 7400))
}

fn node_at(address: &str) -> u64 {
    let SocketAddr::V4(address) = address.parse().unwrap() else {
        panic!("{address}")
    };
    u64::from(address.ip().octets()[3])
}

/// Machines that may run a node each.
pub struct Machines {
    pub faults: Faults,
    pub disks: BTreeMap<u64, SimulatedDisk>,
    pub nodes: BTreeMap<u64, (RaftStore, Arc<Map>)>,
    ports: Ports,
    freeze: Arc<Notify>,
    seed: u64,
}

impl Machines {
    /// A cluster of voters 1..=size; node 1 leads.
    pub async fn new(size: u64, seed: u64) -> Self {
        seed_thread(Some(seed));
        let disks = (1..=size)
            .map(|node| (node, SimulatedDisk::new(seed ^ node)))
            .collect();
        let mut machines = Self {
            faults: Faults::default(),
            disks,
            nodes: BTreeMap::new(),
            ports: Ports::default(),
            freeze: Arc::default(),
            seed,
        };
        for node in 1..=size {
            machines.start(node).await.unwrap();
            if node == 1 {
                machines.store(1).bootstrap().await.unwrap();
            } else {
                machines
                    .store(1)
                    .add_learner(node, address(node).to_string())
                    .await
                    .unwrap();
                machines.store(1).promote(node).await.unwrap();
            }
        }
        machines
    }

    /// One more machine runs a node, which learns.
    pub async fn join(&mut self, node: u64) {
        self.disks
            .insert(node, SimulatedDisk::new(self.seed ^ node));
        self.start(node).await.unwrap();
        self.store(1)
            .add_learner(node, address(node).to_string())
            .await
            .unwrap();
    }

    /// The connections that exist carry nothing any more and do not end, as when a packet filter
    /// has forgotten them. New ones work.
    pub fn freeze_connections(&self) {
        self.freeze.notify_waiters();
    }

    pub fn store(&self, node: u64) -> &RaftStore {
        &self.nodes[&node].0
    }

    pub async fn start(&mut self, node: u64) -> Result<(), StartError> {
        let identity = NodeIdentity {
            cluster: Uuid::from_u128(0xc1),
            node_id: node,
            // The network is trusted: certificates are not looked at.
            ca_pem: String::new(),
            certificate_pem: String::new(),
            key_pem: String::new(),
        };
        let network = MemoryNetwork {
            ports: self.ports.clone(),
            faults: self.faults.clone(),
            freeze: self.freeze.clone(),
            node,
        };
        let random = Random::new(self.seed.wrapping_mul(31).wrapping_add(node));
        let mut config = Config::new(identity, "/records", address(node));
        config.faults = self.faults.clone();
        config.boot_id = Some("boot".to_owned());
        config.environment = Environment::simulated(
            self.disks[&node].boot(),
            Arc::new(network),
            Clock::default(),
            random,
        );
        let map = Arc::new(Map::default());
        let store = RaftStore::start(config, map.clone()).await?;
        self.nodes.insert(node, (store, map));
        Ok(())
    }
}
