//! `holdfast serve`: one node, until it is told to stop.

use std::{path::Path, sync::Arc, time::Duration};

use dcerpc_rs::{Admission, EndpointMap};
use futures::FutureExt as _;
use holdfast_admin::{
    self as admin, Admin,
    listen::{Listeners, socket::Socket},
    shares::RemoteShares,
};
use holdfast_base::{
    config::Config,
    current::Current,
    data::{data_dir, disk_space, identity, moved, server_certificates::ServerCertificates},
    exit::{DATA, Failure, UNAVAILABLE},
    hooks::{Hooks, NodeName},
    process::{
        descriptors, exit_watcher, logging,
        raft_runtime::Replication,
        service_manager,
        signals::{Running, Signals},
        smb_runtime::SmbRuntime,
        thread_limit,
    },
};
use holdfast_ceph::Ceph;
use holdfast_cli::command::args::ServeArgs;
use holdfast_domain::{
    DomainLink,
    kerberos::{self, Keytab},
    secure_channel::SecureChannel,
};
use holdfast_monitor::{
    audit::AuditLog,
    crashes,
    observer::{FailoverHistory, Observed, Observer},
};
use holdfast_network::{
    addresses::{self, beside::RpcPorts},
    discovery,
    registrations::Registrations,
    smb_listeners::SmbListeners,
};
use holdfast_storage::{
    device::{Devices, keep_devices},
    fence::{self, Fencer},
    share_monitor::ShareMonitor,
};
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::RwLock;
use persistence::{Faults, Store};
use persistence_model::Event;
use smb_server::state::ShareIos;
use tokio::{io::AsyncReadExt as _, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use witness::WitnessService;

use crate::service::{
    cluster_view::{Carrier, Records},
    peer_dispatch,
    rpc::Rpc,
    smb_service,
    startup::{self, Ports, Prepared},
    store_config::{self, store_config_of},
    voter,
};

/// Reads a configuration and runs its node until SIGTERM or SIGINT.
///
/// # Errors
/// It could not start, or the replication stopped by itself (disk full, damaged files).
pub async fn serve(args: &ServeArgs) -> Result<(), Failure> {
    let (mut signals, file) = (Signals::take()?, args.at.config.clone());
    let config = Config::read(&file)?;
    logging::start(config.log.as_deref())?;
    service_manager::started();
    let starting = CancellationToken::new();
    tokio::spawn(service_manager::pulse(Vec::new(), starting.clone()));
    let waits = args.wait || service_manager::is_present();
    let prepared = tokio::select! {
        prepared = startup::prepare(&file, config, waits) => prepared?,
        () = signals.ending() => return Ok(()),
        () = end_of_stdin(), if args.exit_with_stdin && waits => return Ok(()),
    };
    let ending = CancellationToken::new();
    let running = Running {
        file,
        config: Arc::clone(&prepared.config),
        shown: Arc::clone(&prepared.shown),
    };
    tokio::spawn(signals.follow(running, ending.clone()));
    service_manager::waiting();
    run(args, prepared, &starting, &ending).await
}

/// Only now is the cluster certain: the database has confirmed the identity.
async fn with_checked_authorities(
    store: Store,
    config: &Config,
    cluster: uuid::Uuid,
) -> Result<Store, Failure> {
    if let Err(failure) = identity::check_authorities(&config.data_dir, cluster) {
        store.shutdown().await;
        return Err(failure);
    }
    Ok(store)
}

/// Cancels `starting` when its own threads feed the service manager's watchdog.
async fn run(
    args: &ServeArgs,
    prepared: Prepared,
    starting: &CancellationToken,
    ending: &CancellationToken,
) -> Result<(), Failure> {
    let (config, shown, identity) = (prepared.config, prepared.shown, prepared.identity);
    descriptors::raise(&config.smb.limits);
    let metrics = admin::figures::install()?;
    let listeners = Listeners {
        network: prepared.admin_port,
        acceptor: shown.acceptor()?,
        socket: Socket::open(&config.data_dir)?,
    };
    let (audit, cluster) = (open_audit(&config, identity.node_id)?, identity.cluster);
    let replication = Replication::start()?;
    let mut options = store_config_of(&config, identity, Some(Arc::clone(&shown)))?;
    let faults = admin::faults::offered();
    options.faults = faults.clone().unwrap_or_default();
    (options.refill, options.moved) = (args.refill, moved::read(&config.data_dir)?);
    let Some(store) = ending.run_until_cancelled(replication.open(options)).await else {
        return Ok(());
    };
    let store = with_checked_authorities(store?, &config, cluster).await?;
    let smb_runtime = SmbRuntime::start()?;
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let ceph = Ceph::new(&store, &config.data_dir);
    ceph.unmount_outdated().await;
    let current = Current::new(RwLock::new(None));
    let devices = Devices::new(&store, &current, &config.data_dir);
    let services = Services {
        current,
        devices: Arc::clone(&devices),
        config: Arc::clone(&config),
        fencer: Fencer::install(&store, config.fence(), Arc::clone(&ceph)),
        ceph: Arc::clone(&ceph),
        store: store.clone(),
        keytab: prepared.keytab,
        faults,
        metrics,
        shown,
        audit,
        tasks: tasks.clone(),
        stop: stop.clone(),
    };
    services.start(prepared.ports, listeners, &smb_runtime);
    let runtimes = vec![replication.handle().clone(), smb_runtime.handle().clone()];
    tasks.spawn(service_manager::pulse(runtimes, stop.clone()));
    starting.cancel();
    let removed = addresses::remove_former(&config.data_dir).await;
    removed.map_err(|error| former_stay(&error))?;
    exit_watcher::start(&store, &config.data_dir);
    let orderly = CancellationToken::new();
    let (ended, in_order) = (stop.clone(), orderly.clone());
    tasks.spawn(crashes::run(store.clone(), config.clone(), ended, in_order));
    store.serve(store_config::addresses(&config));
    tracing::info!(node = store.node().0, data_dir = %config.data_dir.display(), "node started");
    let why = wait_for_end(&store, &config, ending, args.exit_with_stdin).await;
    ending.cancel();
    if why.is_ok() {
        orderly.cancel();
    }
    service_manager::stopping();
    if !config.voter_only {
        devices.hand_over().await;
    }
    stop_services(&stop, &tasks, &store, &ceph).await;
    hand_over(&config.data_dir);
    why
}

/// Clients are let go first, so that they move while this node can still say where to.
async fn stop_services(stop: &CancellationToken, tasks: &TaskTracker, store: &Store, ceph: &Ceph) {
    let is_removed = *store.watch_leaving().borrow() || store.removed().now_or_never().is_some();
    stop.cancel();
    tasks.close();
    wait_for_connections(tasks).await;
    store.shutdown().await;
    if is_removed {
        ceph.forget_storages().await;
    }
}

async fn wait_for_connections(tasks: &TaskTracker) {
    let drained = tokio::time::timeout(Duration::from_secs(5), tasks.wait()).await;
    if drained.is_err() {
        tracing::warn!("remaining connections closed at shutdown");
    }
}

fn former_stay(error: &std::io::Error) -> Failure {
    let message = format!(
        "the floating IPs of a previous run cannot be removed: {error}; start the node with its previous privileges"
    );
    Failure::new(UNAVAILABLE, message)
}

/// Root may have started the node once, by hand, where a service runs as another user.
fn hand_over(dir: &Path) {
    if let Err(error) = data_dir::hand_over(dir) {
        tracing::warn!(%error, dir = %dir.display(), "some files are still owned by root: another \
            user cannot run this node");
    }
}

/// What the services of a node are made with: SMB, the witness and other RPC services, the admin
/// API, event hooks.
struct Services {
    config: Arc<Config>,
    store: Store,
    fencer: Arc<Fencer>,
    ceph: Arc<Ceph>,
    devices: Arc<Devices>,
    current: Current,
    keytab: Option<Keytab>,
    faults: Option<Faults>,
    metrics: PrometheusHandle,
    shown: Arc<ServerCertificates>,
    audit: AuditLog,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Services {
    /// Starts them all; SMB on threads of its own.
    fn start(self, ports: Ports, listeners: Listeners, smb_runtime: &SmbRuntime) {
        let (config, store) = (&self.config, &self.store);
        let (tasks, stop) = (&self.tasks, &self.stop);
        let history = Arc::new(FailoverHistory::open(store, &config.data_dir));
        self.start_upkeep();
        let witness = self.witness(Arc::clone(&history));
        let registrations = Registrations::new(store.clone(), Arc::clone(&witness));
        let spawner = smb_runtime.connections();
        let smb_listeners = SmbListeners::new(store.clone(), ports.smb, config, spawner.clone());
        let beside = addresses::beside_smb(config, ports.rpc.as_ref(), &listeners.network);
        self.keep_addresses(&smb_listeners, beside);
        let hooks = self.hooks();
        let rpc = self.rpc(&witness, ports.rpc);
        let (domain, remote_shares) = (Arc::clone(&rpc.domain), rpc.shares.clone());
        let logons = admin::Logons::new(store, &rpc.failed_logons);
        let current = Arc::clone(&self.current);
        let observer = Observer::new(Observed {
            devices: Arc::clone(&self.devices),
            fencer: Arc::clone(&self.fencer),
            ceph: Arc::clone(&self.ceph),
            store: store.clone(),
            config: Arc::clone(config),
            witness: Arc::clone(&witness),
            current: Arc::clone(&current),
            share_ios: Arc::clone(&rpc.share_ios),
            history,
        });
        self.answer_peers(&registrations, &smb_listeners, &observer, &remote_shares);
        tasks.spawn(Arc::clone(&observer).run(stop.clone()));
        let parts = smb_service::Parts {
            config: Arc::clone(config),
            store: store.clone(),
            current: Arc::clone(&current),
            smb_listeners: Arc::clone(&smb_listeners),
            rpc,
            devices: Arc::clone(&self.devices),
            shares: self.share_monitor(&registrations, &hooks),
        };
        tasks.spawn_on(smb_service::run(parts, stop.clone()), smb_runtime.handle());
        let admin = Arc::new(Admin {
            store: store.clone(),
            witness,
            registrations,
            domain,
            hooks,
            smb_listeners,
            current,
            observer,
            config: Arc::clone(config),
            fencer: self.fencer,
            ceph: self.ceph,
            devices: self.devices,
            faults: self.faults,
            metrics: self.metrics,
            shown: self.shown,
            audit: self.audit,
            tasks: tasks.clone(),
            invalid_tokens: admin::invalid_token_lines().into(),
            committing: tokio::sync::Mutex::default(),
            health_judged: None.into(),
            logons,
        });
        remote_shares.through(&admin);
        admin::start(admin, listeners, stop);
    }

    fn answer_peers(
        &self,
        registrations: &Arc<Registrations>,
        listeners: &Arc<SmbListeners>,
        observer: &Arc<Observer>,
        shares: &RemoteShares,
    ) {
        peer_dispatch::serve(peer_dispatch::Parts {
            store: self.store.clone(),
            config: Arc::clone(&self.config),
            audit: self.audit.clone(),
            fencer: Arc::clone(&self.fencer),
            ceph: Arc::clone(&self.ceph),
            devices: Arc::clone(&self.devices),
            shares: shares.clone(),
            channel: SecureChannel::new(self.store.clone()),
            registrations: Arc::downgrade(registrations),
            listeners: Arc::downgrade(listeners),
            observer: Arc::downgrade(observer),
        });
    }

    fn share_monitor(
        &self,
        registrations: &Arc<Registrations>,
        hooks: &Arc<Hooks>,
    ) -> Arc<ShareMonitor> {
        ShareMonitor::new(
            self.store.clone(),
            Arc::clone(registrations),
            Arc::clone(hooks),
            Arc::clone(&self.ceph),
            Arc::clone(&self.devices),
        )
    }

    /// Metrics, certificates, disk room, addresses of nodes, the account in the domain.
    fn start_upkeep(&self) {
        let (config, store) = (&self.config, &self.store);
        let (tasks, stop) = (&self.tasks, &self.stop);
        tasks.spawn(admin::figures::keep_small(
            self.metrics.clone(),
            stop.clone(),
        ));
        tasks.spawn(Arc::clone(&self.shown).follow(stop.clone()));
        tasks.spawn(disk_space::watch(Arc::clone(config), stop.clone()));
        let tested = fence::readiness::keep_tested(Arc::clone(&self.fencer));
        tasks.spawn(stop.clone().run_until_cancelled_owned(tested));
        let evict = holdfast_ceph::evict_dead_mounts(Arc::clone(&self.ceph));
        tasks.spawn(stop.clone().run_until_cancelled_owned(evict));
        if !config.voter_only {
            let remount = holdfast_ceph::keep_storage(Arc::clone(&self.ceph));
            tasks.spawn(stop.clone().run_until_cancelled_owned(remount));
            let devices = keep_devices(&self.devices, Arc::clone(&self.fencer));
            tasks.spawn(stop.clone().run_until_cancelled_owned(devices));
        }
        let found = moved::forget_when_serving(store.clone(), config.data_dir.clone());
        tasks.spawn(stop.clone().run_until_cancelled_owned(found));
        if config.voter_only {
            let hand_over = voter::hand_lead_over(store.clone());
            tasks.spawn(stop.clone().run_until_cancelled_owned(hand_over));
        }
        #[cfg(feature = "krb5")]
        tasks.spawn(holdfast_domain::keep_renewed(store.clone(), stop.clone()));
    }

    /// Listens where the configuration says, and where public addresses come; announces them.
    fn keep_addresses(&self, listeners: &Arc<SmbListeners>, beside: Vec<addresses::Service>) {
        let stop = || self.stop.clone();
        self.tasks.spawn(Arc::clone(listeners).follow(stop()));
        let interfaces = addresses::System::new(&self.config, Arc::clone(listeners), beside);
        let run = addresses::run(self.store.clone(), interfaces, stop());
        self.tasks.spawn(run);
        let announce = discovery::run(self.store.clone(), Arc::clone(&self.config), stop());
        self.tasks.spawn(announce);
    }

    /// Programs that events call.
    fn hooks(&self) -> Arc<Hooks> {
        let hooks = Hooks::new(
            self.config.hooks_dir(),
            self.config.hooks.time(),
            (self.store.node().0, self.name()),
        );
        self.tasks.spawn(Arc::clone(&hooks).run(self.stop.clone()));
        let roster = holdfast_base::hooks::follow_roster(self.store.clone(), Arc::clone(&hooks));
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(roster));
        hooks
    }

    /// The name in the records: another node may have the one of the configuration.
    fn name(&self) -> NodeName {
        let (store, configured) = (self.store.clone(), self.config.name.clone());
        Box::new(move || {
            let own = store.node();
            let name = store.with_state(|state| state.node(own).map(|node| node.name.clone()));
            name.unwrap_or_else(|| configured.clone())
        })
    }

    /// The witness service, which hears the events of the records.
    fn witness(&self, history: Arc<FailoverHistory>) -> Arc<WitnessService> {
        let view = Records::new(self.store.clone(), self.config.smb.aliases.clone());
        let service = WitnessService::new(view);
        let carrier = Carrier::new(self.store.clone(), history);
        self.tasks
            .spawn(carrier.run(Arc::clone(&service), self.stop.clone()));
        service
    }

    /// Starts the witness and the endpoint mapper; what they share with the pipes.
    fn rpc(&self, service: &Arc<WitnessService>, ports: Option<RpcPorts>) -> Rpc {
        dcerpc_rs::unserved::observe(smb_server::unsupported::report_rpc);
        dcerpc_rs::trace::set_tracer(&smb_server::trace::RpcTracer);
        let rpc = Rpc {
            endpoints: EndpointMap::new(),
            failed_logons: Arc::default(),
            share_ios: Arc::new(ShareIos::with_calls(thread_limit::calls_of_shares())),
            audit: self.audit.clone(),
            domain: Arc::new(DomainLink::new(self.store.clone())),
            shares: RemoteShares::default(),
            keys: kerberos::service_keys(&self.store, self.keytab.clone()),
        };
        let (tasks, stop) = (&self.tasks, &self.stop);
        tasks.spawn(Arc::clone(&rpc.share_ios).watch(stop.clone()));
        tasks.spawn(Arc::clone(&rpc.domain).follow_trusts(stop.clone()));
        let Some(RpcPorts { mapper, witness }) = ports else {
            return rpc;
        };
        witness::server::announce(&rpc.endpoints, self.config.listen.witness.port());
        let checks = rpc.security(&self.config, &self.store);
        let (limits, admission) = (descriptors::rpc_limits(), not_blocked(&self.store));
        tasks.spawn(witness::serve(
            Arc::clone(service),
            witness,
            Arc::clone(&checks),
            limits,
            admission.clone(),
            stop.clone(),
        ));
        tasks.spawn(witness::serve_mapper(
            mapper,
            Arc::clone(&rpc.endpoints),
            checks,
            limits,
            admission,
            stop.clone(),
        ));
        rpc
    }
}

fn open_audit(config: &Config, node: u64) -> Result<AuditLog, Failure> {
    let failed = |e: std::io::Error| {
        Failure::new(
            UNAVAILABLE,
            format!("cannot start the audit log thread: {e}"),
        )
    };
    AuditLog::open(&config.data_dir, node).map_err(failed)
}

/// Lets no client in that an operator has blocked, and ends the connections of those that are
/// blocked later.
fn not_blocked(store: &Store) -> Admission {
    let (changed, changes) = watch::channel(());
    store.observe(move |event| {
        if matches!(event, Event::ClientsBlocked { .. }) {
            changed.send_replace(());
        }
    });
    let store = store.clone();
    Admission::new(changes, move |peer| {
        store.with_state(|state| state.client_block(peer).is_some())
    })
}

/// How long a removed node waits to hear that it is.
const FAREWELL_MAX: Duration = Duration::from_secs(30);

/// Returns when this node does not belong to the cluster any more. An error when it was removed
/// before it was started.
async fn removed(store: &Store, config: &Config) -> Result<(), Failure> {
    let mut leaving = store.watch_leaving();
    let farewell = async {
        // The sender lives as long as the store.
        let _ = leaving.wait_for(|leaving| *leaving).await;
        tokio::time::sleep(FAREWELL_MAX).await;
    };
    let (node, dir) = (store.node(), config.data_dir.display());
    tokio::select! {
        by = store.removed() => {
            let advice = "delete that directory; to use this machine again, join with a new token (`holdfast token`, `holdfast join`)";
            let because = format!("node {node} was removed from the cluster, as node {by} reports, so {dir} is obsolete; {advice}");
            if !*store.watch_leaving().borrow() {
                return Err(Failure::new(DATA, because));
            }
            tracing::warn!("{because}");
        }
        () = farewell => tracing::warn!(%node, "node stopping: it was asked to leave the cluster, and no member has answered since"),
    }
    Ok(())
}

/// Returns when standard input ends: the program that started this one is gone.
pub(crate) async fn end_of_stdin() {
    let mut stdin = tokio::io::stdin();
    let mut buffer = [0; 64];
    while matches!(stdin.read(&mut buffer).await, Ok(n) if n > 0) {}
}

async fn wait_for_end(
    store: &Store,
    config: &Config,
    ending: &CancellationToken,
    watch_stdin: bool,
) -> Result<(), Failure> {
    let stdin_ends = async {
        if !watch_stdin {
            return std::future::pending().await;
        }
        end_of_stdin().await;
    };
    tokio::select! {
        () = ending.cancelled() => Ok(()),
        () = stdin_ends => Ok(()),
        removed = removed(store, config) => removed,
        because = store.stopped() => Err(Failure::new(holdfast_base::exit::IO, format!("replication \
            stopped: {because}"))),
    }
}
