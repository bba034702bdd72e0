//! A node's process: the records, and the SMB service of each incarnation.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast::service::smb_service::{Current, each_incarnation, observe};
use holdfast::service::store_adapter::IncarnationStore;
use persistence::{JoinError, Newcomer, NodeIdentity, OpenError, Store, StoreConfig, join_over};
use persistence_model::{
    Command, Incarnation, NodeAddresses, NodeId, Outcome, Rejection, SharePlacement, ShareSettings,
};
use raftstore::Status;
use smb_auth::NtHash;
use smb_server::transport::serve;
use smb_server::{Clock, Server, ServerConfig, events};
use smb_types::{FileTime, Guid};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use turmoil::net::TcpListener;

use super::super::network::{Guarded, PORT, address, host_name};
use super::super::order::Order;
use super::super::process::{Process, Subject, small_limits};
use super::Service;
use super::addresses::{SimulatedInterfaces, made};
use super::cache::{self, Mounts};
use crate::workload::Feature;

/// Port of the SMB service.
pub(super) const SMB_PORT: u16 = 445;
/// The share, and who uses it.
pub(super) const SHARE: &str = "files";
pub(super) const USER: (&str, &str) = ("alice", "secret");
/// Node leases. Clocks are wrong by up to a fifth and jump, so the margin is wide.
pub(super) const LEASE: Duration = Duration::from_millis(600);
pub(super) const MARGIN: Duration = Duration::from_millis(600);
/// A file is wanted by one node after the other all the time, and delegated again soon.
const SHARED: Duration = Duration::from_millis(50);
/// Single files are given back after this time.
const DELEGATED: Duration = Duration::from_millis(800);
/// Validity of a join token.
const TOKEN_TIME: Duration = Duration::from_secs(3600);

/// Runs a node's process.
pub(super) async fn run(service: Service, node: u64) -> turmoil::Result {
    let (process, orders) = Process::start(&service.shared, node);
    let identity = identity(&service, &process).await?;
    let store = match Store::open(configure(&service, &process, identity)).await {
        Ok(store) => store,
        Err(OpenError::Start(error)) => return process.does_not_start(&error).await,
        Err(error) => return Err(error.into()),
    };
    super::fence::install(&process, &store);
    let current = Current::default();
    observe(&store, &current);
    let own = turmoil::lookup(host_name(node));
    holdfast::service::smb_service::answer_peers(&store, &current);
    store.serve(addresses(own));
    let interfaces = SimulatedInterfaces::of(&service, &process);
    let stop = CancellationToken::new();
    tokio::spawn(holdfast_network::addresses::run(
        store.clone(),
        interfaces,
        stop,
    ));
    if service.workload.has(Feature::Operator) {
        tokio::spawn(super::operator::run(service.clone(), store.clone(), node));
    }
    let mounts = Mounts::new(&service, &process);
    let (files, records, run) = (service.clone(), store.clone(), process.run.clone());
    tokio::spawn(async move {
        let stop = CancellationToken::new();
        each_incarnation(&records, &current, &stop, |incarnation, ended| {
            let (service, records, current) = (files.clone(), records.clone(), current.clone());
            let (run, mounts) = (run.clone(), mounts.clone());
            async move {
                let server = server(&service, &records, incarnation, mounts);
                *current.write() = Some(server.clone());
                let line = format!("node {node} begins incarnation {}", incarnation.0);
                service.shared.with(|world| world.say(line));
                let tasks = TaskTracker::new();
                tasks.spawn(events::run(server.clone(), ended.clone()));
                if service.has_rewrites() {
                    let (service, server) = (service.clone(), server.clone());
                    tasks.spawn(super::rewrite::run(service, server, node, ended.clone()));
                }
                if service.has_journals {
                    tasks.spawn(smb_server::journal::run(server.clone(), ended.clone()));
                }
                let peers = IncarnationStore::new(records, incarnation);
                server.set_peers(peers.clone());
                let limits =
                    smb_server::share_limits::run(server.clone(), peers.clone(), ended.clone());
                tasks.spawn(limits);
                tasks.spawn(smb_server::notify::run(
                    server.clone(),
                    peers,
                    ended.clone(),
                ));
                listen(&service, &server, &run, &tasks, &ended).await;
                tasks.close();
                tasks.wait().await;
            }
        })
        .await;
    });
    process.obey(Node { service, store }, orders).await
}

/// Who the node is; one that has not joined yet waits for a token.
async fn identity(service: &Service, process: &Process) -> Result<NodeIdentity, JoinError> {
    let node = process.node;
    if let Some(identity) = service.with(|state| state.identities.get(&node).cloned()) {
        return Ok(identity);
    }
    let token = service.token(node).await;
    let newcomer = Newcomer {
        node_id: Some(node),
        ..Newcomer::at(address(node))
    };
    let grant = join_over(&*process.environment.network, &token, &newcomer).await?;
    service.with(|state| state.identities.insert(node, grant.identity.clone()));
    Ok(grant.identity)
}

fn configure(service: &Service, process: &Process, identity: NodeIdentity) -> StoreConfig {
    let listen = SocketAddr::from(([0, 0, 0, 0], PORT));
    let mut config = StoreConfig::new(identity, "/data", listen);
    config.ca = (process.node == 1).then(|| service.authority.clone());
    config.advertise = Some(address(process.node));
    config.lease = LEASE;
    config.margin = MARGIN;
    config.fence = super::fence::configured(process, service.bug);
    config.shared_for = SHARED;
    config.delegated_for = DELEGATED;
    config.boot_id = Some(cache::boot_id(process.node, process.boot));
    config.limits = small_limits();
    config.faults = process.shared.faults.clone();
    config.environment = process.environment.clone();
    config
}

fn addresses(own: IpAddr) -> NodeAddresses {
    let at = |port| SocketAddr::new(own, port);
    NodeAddresses {
        smb: vec![at(SMB_PORT)],
        witness: at(1),
        mapper: at(2),
        admin: at(3),
        raft: at(PORT),
    }
}

/// Simulated time since a constant date.
struct SimulatedClock;

impl Clock for SimulatedClock {
    fn now(&self) -> FileTime {
        let since = turmoil::sim_elapsed().unwrap_or_default();
        let seconds = i64::try_from(since.as_secs()).unwrap_or(0);
        FileTime::from_unix(1_800_000_000 + seconds, since.subsec_nanos())
    }

    fn instant(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

fn server(
    service: &Service,
    store: &Store,
    incarnation: Incarnation,
    mounts: Mounts,
) -> Arc<Server> {
    let guid = store.with_state(|state| state.cluster().map(|cluster| cluster.server_guid));
    let records = IncarnationStore::new(store.clone(), incarnation);
    Server::new(
        ServerConfig {
            file_audit: Some(service.trail.clone()),
            ..ServerConfig::default()
        },
        guid.unwrap_or(Guid::ZERO),
        super::store::Records::new(records, service),
        Arc::new(SimulatedClock),
        Arc::new(mounts),
    )
}

/// Accepts clients until the incarnation is over.
async fn listen(
    service: &Service,
    server: &Arc<Server>,
    run: &Arc<super::super::world::ProcessRun>,
    tasks: &TaskTracker,
    ended: &CancellationToken,
) {
    let Ok(listener) = TcpListener::bind((std::net::Ipv4Addr::UNSPECIFIED, SMB_PORT)).await else {
        return;
    };
    while let Some(Ok((stream, client))) = ended.run_until_cancelled(listener.accept()).await {
        let Ok(local) = stream.local_addr() else {
            continue;
        };
        let guarded = Guarded::new(stream, run.clone());
        let (counted, outgoing) = service.wires.server(guarded, client);
        if service.is_direct(client) {
            let (server, ended) = (server.clone(), ended.child_token());
            tasks.spawn(super::direct::serve(
                server,
                counted,
                (client, local),
                ended,
            ));
            continue;
        }
        let (reader, writer) = tokio::io::split(counted);
        tasks.spawn(serve(
            server.clone(),
            reader,
            (writer, outgoing),
            client,
            local,
            ended.child_token(),
        ));
    }
}

/// A node as the driver orders it about.
#[derive(Clone)]
struct Node {
    service: Service,
    store: Store,
}

impl Subject for Node {
    fn status(&self) -> Status {
        self.store.status().raft
    }

    fn stopped(&self) -> impl Future<Output = String> {
        self.store.stopped()
    }

    async fn carry_out(&self, process: &Process, order: Order) -> Result<(), String> {
        let text = |error: persistence::StoreError| error.to_string();
        match order {
            Order::Bootstrap => self.found_cluster().await.map_err(text),
            Order::AddLearner(node) => self.let_in(node).await,
            // Nodes that join with a token become voters by themselves.
            Order::Promote(_) => Ok(()),
            Order::Remove(_) => Err("the members of a file service stay".to_owned()),
            Order::Transfer(node) => self.store.transfer_leader(NodeId(node)).await.map_err(text),
            Order::Snapshot => self.store.snapshot().await.map_err(text),
            Order::ReadAll => {
                self.store.read_barrier().await.map_err(text)?;
                let left = self.store.with_state(Self::tables_left);
                self.service
                    .with(|state| state.left.insert(process.node, left));
                Ok(())
            }
            Order::ClockRate(ppm) => {
                process.clock.set_rate(ppm);
                Ok(())
            }
            Order::ClockJump(ahead) => {
                process.clock.jump(ahead);
                Ok(())
            }
        }
    }
}

impl Node {
    /// The tables that are not empty.
    fn tables_left(state: &persistence_model::State) -> Vec<String> {
        let sizes = [
            ("opens", state.open_count()),
            ("files", state.file_count()),
            ("failover journals", state.journals().len()),
            ("deletions", state.pending_deletes().count()),
            ("local locks", usize::from(state.has_local_records())),
            // That of all files stays.
            ("delegations", state.delegation_count().saturating_sub(1)),
        ];
        let left = sizes.into_iter().filter(|(_, size)| *size > 0);
        left.map(|(table, size)| format!("{size} {table}"))
            .collect()
    }

    /// Makes the cluster, its share and its user. Said again, it makes what is missing.
    async fn found_cluster(&self) -> Result<(), persistence::StoreError> {
        self.store.init_cluster("HOLDFAST", Guid([7; 16])).await?;
        let share = Command::ShareAdd {
            name: SHARE.to_owned(),
            settings: ShareSettings {
                path: "/files".to_owned(),
                ca: true,
                ca_timeout_ms: 600_000,
                ..ShareSettings::default()
            },
            placement: SharePlacement::AllNodes,
        };
        let user = Command::UserAdd {
            name: USER.0.to_owned(),
            nt_hash: *NtHash::of_password(USER.1).expose(),
            sid: None,
            unix: None,
        };
        let workload = &self.service.workload;
        // A share that is nested with another one gets no journals.
        let mut more = super::workload::shares(workload);
        more.retain(|_| !self.service.has_journals);
        let cached = self.service.has_appender().then(cache::share);
        for command in [user, share].into_iter().chain(cached).chain(more) {
            let outcome = self.store.propose(command).await?;
            let is_there = matches!(
                outcome,
                Outcome::ShareAdded { .. } | Outcome::UserAdded { .. } | Outcome::Rejected(_)
            );
            assert!(is_there, "{outcome:?}");
        }
        let options = |state: &_| super::workload::share_options(workload, state);
        for command in self.store.with_state(options) {
            assert_eq!(self.store.propose(command).await?, Outcome::Done);
        }
        for address in made() {
            let outcome = self.store.propose(Command::Address(address)).await?;
            let is_there = matches!(
                outcome,
                Outcome::Done | Outcome::Rejected(Rejection::Exists)
            );
            assert!(is_there, "{outcome:?}");
        }
        self.service.is_founded.send_replace(true);
        Ok(())
    }

    /// Gives a node a token, unless it is a member already.
    async fn let_in(&self, node: u64) -> Result<(), String> {
        if self.status().members.contains_key(&node) {
            return Ok(());
        }
        let token = self.store.create_token(TOKEN_TIME).await;
        let token = token.map_err(|error| error.to_string())?;
        let tokens = &self.service.tokens;
        tokens.send_modify(|tokens| drop(tokens.insert(node, token)));
        Ok(())
    }
}
