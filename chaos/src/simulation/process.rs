//! A node's process on a simulated host: what its store is started with, and the loop in which it
//! takes the driver's orders. Ends with the process.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raftstore::environment::{Clock, Random};
use raftstore::pki::NodeIdentity;
use raftstore::{Config, Environment, Limits, RaftStore, StartError, Status};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::client::Client;
use super::ledger::Ledger;
use super::network::{PORT, SimulatedNetwork, address};
use super::order::{Order, carry_out};
use super::world::{End, ProcessRun, Shared, digest};
use crate::checker::classes::Happened;

/// How often a process shows its status.
const SHOW_PAUSE: Duration = Duration::from_millis(10);
/// Clients on each node.
const CLIENTS: u64 = 3;

/// The store of a process, as the driver uses it.
pub(super) trait Subject: Clone + Send + Sync + 'static {
    /// Status of the replication.
    fn status(&self) -> Status;
    /// Returns when the store has stopped, with the reason.
    fn stopped(&self) -> impl Future<Output = String>;
    /// Carries out an order.
    fn carry_out(
        &self,
        process: &Process,
        order: Order,
    ) -> impl Future<Output = Result<(), String>> + Send;
}

impl Subject for RaftStore {
    fn status(&self) -> Status {
        self.status()
    }

    fn stopped(&self) -> impl Future<Output = String> {
        self.stopped()
    }

    async fn carry_out(&self, process: &Process, order: Order) -> Result<(), String> {
        carry_out(&process.shared, process.node, &process.clock, self, order).await
    }
}

/// One run of a node's process.
#[derive(Clone, Debug)]
pub(super) struct Process {
    /// The simulation.
    pub(super) shared: Shared,
    /// The node.
    pub(super) node: u64,
    /// Ends with the process.
    pub(super) run: Arc<ProcessRun>,
    /// The machine's clock.
    pub(super) clock: Clock,
    /// Seed of everything random in this process.
    pub(super) seed: u64,
    /// Number of the machine's boot.
    pub(super) boot: u64,
    /// Disk, network, clock and random numbers.
    pub(super) environment: Environment,
}

/// Orders of the driver, with their numbers.
pub(super) type Orders = mpsc::UnboundedReceiver<(u64, Order)>;

impl Process {
    /// Starts the process of a node.
    pub(super) fn start(shared: &Shared, node: u64) -> (Self, Orders) {
        let run = Arc::new(ProcessRun::default());
        let (orders, taken) = mpsc::unbounded_channel();
        let clock = Clock::skewed();
        let (disk, boot, run_count) = shared.with(|world| {
            let host = world.host(node);
            host.runs += 1;
            (host.run, host.end, host.clock, host.orders) =
                (Some(run.clone()), None, Some(clock.clone()), Some(orders));
            let (disk, boot, run_count) = (host.disk.boot(), host.boots, host.runs);
            world.say(format!("node {node} begins run {run_count}, boot {boot}"));
            (disk, boot, run_count)
        });
        let seed = digest(
            shared.seed,
            &[node.to_le_bytes(), run_count.to_le_bytes()].concat(),
        );
        let network = SimulatedNetwork {
            shared: shared.clone(),
            node,
            run: run.clone(),
        };
        let environment =
            Environment::simulated(disk, Arc::new(network), clock.clone(), Random::new(seed));
        let process = Self {
            shared: shared.clone(),
            node,
            run,
            clock,
            seed,
            boot,
            environment,
        };
        (process, taken)
    }

    /// Adds a line to the trace.
    pub(super) fn say(&self, text: &str) {
        self.shared
            .with(|world| world.say(format!("node {} {text}", self.node)));
    }

    /// The store did not start. Only damage that no fault made is a broken promise. After bit rot,
    /// the operator follows the message and refills the node.
    pub(super) async fn does_not_start(&self, error: &StartError) -> turmoil::Result {
        let text = format!("node {} does not start: {error}", self.node);
        let is_damage = matches!(
            error,
            StartError::Incomplete { .. }
                | StartError::HoldsMore { .. }
                | StartError::Damaged { .. }
                | StartError::Load(_)
        );
        self.shared.with(|world| {
            world.say(text.clone());
            if !is_damage || is_on_purpose(&error.to_string()) {
                return;
            }
            let is_named = matches!(
                error,
                StartError::Incomplete { .. } | StartError::Damaged { .. }
            );
            let host = world.host(self.node);
            host.needs_refill = host.has_rot && is_named;
            if !host.needs_refill {
                world.broke(text);
            }
        });
        self.end().await
    }

    /// Takes orders and shows the status until the process ends.
    pub(super) async fn obey(self, store: impl Subject, mut orders: Orders) -> turmoil::Result {
        loop {
            tokio::select! {
                order = orders.recv() => {
                    let Some((number, order)) = order else { return self.end().await };
                    let (process, store) = (self.clone(), store.clone());
                    tokio::spawn(async move {
                        let answer = store.carry_out(&process, order).await;
                        process.say(&format!("answers {order:?}: {answer:?}"));
                        process.shared.with(|world| world.answers.insert(number, answer));
                    });
                }
                () = tokio::time::sleep(SHOW_PAUSE) => self.show(store.status()),
                because = store.stopped() => {
                    self.stops(&because);
                    return self.end().await;
                }
            }
        }
    }

    /// A node whose own disk is intact must never stop for corrupt data.
    fn stops(&self, because: &str) {
        self.say(&format!("stops: {because}"));
        self.shared.with(|world| {
            let is_corrupt = because.contains("corrupt") && !is_on_purpose(because);
            if is_corrupt && !world.host(self.node).has_rot {
                world.broke(format!("healthy node {} stops: {because}", self.node));
            }
        });
    }

    /// The process ends by itself. Its host clears it away at the end of the tick.
    pub(super) async fn end(&self) -> turmoil::Result {
        if !self.run.is_over() {
            self.shared
                .with(|world| world.end(&[self.node].into(), End::Killed));
        }
        std::future::pending().await
    }

    fn show(&self, status: Status) {
        if self.run.is_over() {
            return;
        }
        let node = self.node;
        self.shared.with(|world| {
            let (now, at) = (status.in_doubt, world.history.now());
            let before = world.host(node).status.replace(status);
            if !now && before.as_ref().is_none_or(|before| before.in_doubt) {
                world.happened.note(at, Happened::Recovered(node));
            }
            let leader =
                |status: &Status| status.leader.map(|leader| (leader.term, leader.node_id));
            let seen = world.host(node).status.as_ref().and_then(leader);
            if before.as_ref().and_then(leader) != seen {
                world.say(format!("node {node} follows {seen:?}"));
            }
        });
    }
}

/// Runs a store of records with clients beside it.
pub(super) async fn run(shared: Shared, node: u64) -> turmoil::Result {
    let (process, orders) = Process::start(&shared, node);
    let ledger = Arc::new(Ledger::new(shared.clone(), node));
    let store = match RaftStore::start(configure(&process), ledger.clone()).await {
        Ok(store) => store,
        Err(error) => return process.does_not_start(&error).await,
    };
    shared.with(|world| {
        let host = world.host(node);
        (host.ledger, host.needs_refill) = (Some(ledger.clone()), false);
    });
    for number in 0..CLIENTS {
        let client = Client::new(
            shared.clone(),
            node,
            number,
            process.run.clone(),
            store.clone(),
            ledger.clone(),
            process.seed,
        );
        tokio::spawn(client.run());
    }
    process.obey(store, orders).await
}

/// An error that a fault made at this moment is no damage.
fn is_on_purpose(text: &str) -> bool {
    [
        "(simulated)",
        "on purpose",
        "process was ended",
        "process has ended",
    ]
    .iter()
    .any(|mark| text.contains(mark))
}

/// Limits that are reached within seconds.
pub(super) fn small_limits() -> Limits {
    Limits {
        snapshot_entries: 120,
        log_entries_kept: 40,
        log_file_bytes: 64 << 10,
        connections_max: 1 << 16,
        ..Limits::default()
    }
}

fn configure(process: &Process) -> Config {
    let identity = NodeIdentity {
        cluster: Uuid::from_u128(u128::from(process.shared.seed) | 1 << 100),
        node_id: process.node,
        // The simulated network is trusted: certificates are not checked.
        ca_pem: String::new(),
        certificate_pem: String::new(),
        key_pem: String::new(),
    };
    let listen = std::net::SocketAddr::from(([0, 0, 0, 0], PORT));
    let mut config = Config::new(identity, Path::new("/data"), listen);
    config.advertise = Some(address(process.node));
    config.limits = small_limits();
    config.boot_id = Some(format!("boot-{}", process.boot));
    config.refill = process.shared.with(|world| {
        let (needs_refill, at) = (world.host(process.node).needs_refill, world.history.now());
        if needs_refill {
            // The node no longer counts as one that remembers, until it has caught up.
            let node = [process.node].into();
            world.happened.note(at, Happened::LostPower(node));
        }
        needs_refill
    });
    config.faults = process.shared.faults.clone();
    config.environment = process.environment.clone();
    config
}
