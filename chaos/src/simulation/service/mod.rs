//! The whole file service on simulated machines: `persistence` with its leases, barriers and
//! failure detector, the SMB server over one file system in memory, which all nodes share, and
//! clients on machines of their own.
//!
//! Reading order: [`node`] (what runs on a node), [`wire`] (SMB's sockets), [`client`] (who opens
//! what), [`verdict`] (what must hold).

mod addresses;
mod audit;
mod blocked;
mod cache;
mod client;
mod direct;
mod fence;
mod node;
mod operator;
mod plants;
mod rewrite;
mod storage;
mod store;
mod verdict;
mod wire;
mod workload;

use std::collections::{BTreeMap, HashSet};
use std::mem::Discriminant;
use std::sync::Arc;

use parking_lot::Mutex;
use persistence::{ClusterCa, JoinToken, NodeIdentity};
use persistence_model::Command;
use smb_backend::MemoryBackend;
use smb_types::FileTime;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use turmoil::Sim;

use super::world::Shared;
use super::{Bug, Program, Run};
use crate::workload::Workload;

pub(super) use verdict::judge;

/// Clients of the workload.
const WORKERS: u64 = 4;

/// What the parts of the simulated service share.
#[derive(Clone)]
pub(super) struct Service {
    shared: Shared,
    /// The clients write disks that get failover journals, instead of the workload.
    has_journals: bool,
    /// Planted on purpose.
    bug: Option<Bug>,
    /// The file system under the share, the same for all nodes.
    files: MemoryBackend,
    workload: Arc<Workload>,
    trail: Arc<audit::Trail>,
    authority: ClusterCa,
    wires: wire::Wires,
    /// For nodes that have not joined yet.
    tokens: watch::Sender<BTreeMap<u64, JoinToken>>,
    /// The cluster has its share and its user.
    is_founded: watch::Sender<bool>,
    /// The rewrites that are under way.
    rewrites: TaskTracker,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// What joined nodes keep on their disks.
    identities: BTreeMap<u64, NodeIdentity>,
    /// What only the cache of one machine has.
    dirty: Option<cache::Dirty>,
    disks: blocked::Disks,
    /// Clients that have closed everything.
    ended: u64,
    /// Public addresses on interfaces.
    addresses: Vec<addresses::Presence>,
    /// The tables of each node that are not empty at the end.
    left: BTreeMap<u64, Vec<String>>,
    /// The kinds of commands that SMB servers have proposed.
    commands: HashSet<Discriminant<Command>>,
}

impl Service {
    /// Sets up the clients' machines; the nodes' are those of every simulation.
    pub(super) fn new(shared: &Shared, run: &Run, sim: &mut Sim<'static>) -> Self {
        // A constant date: the time of the machine must not decide anything.
        let files = MemoryBackend::with(1 << 30, || FileTime::from_unix(1_800_000_000, 0));
        let authority = ClusterCa::create().expect("the system has random numbers");
        let service = Self {
            shared: shared.clone(),
            has_journals: run.program == Program::Journal,
            bug: run.bug,
            workload: workload::prepare(&files, run),
            files,
            trail: Arc::default(),
            wires: wire::Wires::default(),
            tokens: watch::Sender::default(),
            is_founded: watch::Sender::default(),
            rewrites: TaskTracker::new(),
            state: Arc::default(),
            authority,
        };
        let first = service
            .authority
            .issue(1)
            .expect("an authority that was just made can sign");
        service.with(|state| state.identities.insert(1, first));
        for number in 1..=service.clients() {
            let service = service.clone();
            sim.host(format!("client{number}"), move || {
                client::run(service.clone(), number)
            });
        }
        service
    }

    /// Runs a node's process.
    pub(super) async fn run_node(self, node: u64) -> turmoil::Result {
        node::run(self, node).await
    }

    /// True when all clients have closed everything, and no rewrite runs.
    pub(super) fn has_ended(&self) -> bool {
        self.with(|state| state.ended == self.clients()) && self.rewrites.is_empty()
    }

    /// True when the last look has found the records of all nodes empty.
    pub(super) fn is_empty(&self) -> bool {
        self.with(|state| state.left.values().all(Vec::is_empty))
    }

    /// Every fourth seed has a watcher beside the workload.
    fn clients(&self) -> u64 {
        let has_watcher = self.shared.seed.is_multiple_of(4);
        WORKERS
            + u64::from(
                self.has_journals || has_watcher || self.has_appender() || self.has_rewrites(),
            )
    }

    /// Another fourth of the seeds has a client with a durable handle in the watcher's place.
    fn has_appender(&self) -> bool {
        !self.has_journals && self.shared.seed % 4 == 2
    }

    /// In a third fourth, that client writes to a file which the nodes rewrite.
    fn has_rewrites(&self) -> bool {
        !self.has_journals && self.shared.seed % 4 == 1
    }

    /// Returns when the cluster has its share and its user.
    async fn founded(&self) {
        let mut founded = self.is_founded.subscribe();
        // The sender lives as long as this.
        let _ = founded.wait_for(|is_founded| *is_founded).await;
    }

    /// Returns the token of a node when there is one.
    async fn token(&self, node: u64) -> JoinToken {
        let mut tokens = self.tokens.subscribe();
        let given = tokens.wait_for(|tokens| tokens.contains_key(&node)).await;
        given.expect("the sender lives as long as this")[&node].clone()
    }

    fn with<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        change(&mut self.state.lock())
    }

    /// Writes the first command of each kind into the trace.
    fn proposed(&self, command: &Command) {
        if self.with(|state| state.commands.insert(std::mem::discriminant(command))) {
            let text = format!("{command:?}");
            let kind = text.split([' ', '(']).next().unwrap_or_default();
            self.shared
                .with(|world| world.say(format!("first command {kind}")));
        }
    }
}
