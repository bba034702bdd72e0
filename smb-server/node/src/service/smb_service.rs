//! The SMB service of each incarnation of this node: a new `Server` when the node begins to serve,
//! closed when it is declared dead or stops.
//!
//! A node between two incarnations refuses connections: clients then try another node instead of
//! waiting for this one.

use std::{sync::Arc, time::Duration};

use holdfast_base::{
    config::Config,
    process::{descriptors, service_manager},
};
use holdfast_ceph::sessions::StorageSessions;
use holdfast_monitor::audit::file_access::{Choices, FileAudit};
use holdfast_network::{links::SystemLinks, smb_listeners::SmbListeners};
use holdfast_storage::{
    Storage, admission::Admission, check::free_deleted, share_monitor::ShareMonitor,
};
use persistence::Store;
use persistence_model::{Event, Incarnation};
use smb_server::{Server, ServerConfig, SystemClock, access::DomainIds};
use smb_types::Guid;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::service::{keytab_report, rpc::Rpc, store_adapter::IncarnationStore};

pub use holdfast_base::current::Current;

/// What the SMB service of an incarnation needs.
pub struct Parts {
    /// The node's configuration.
    pub config: Arc<Config>,
    /// The records.
    pub store: Store,
    /// Set to the service of the present incarnation.
    pub current: Current,
    /// The listeners.
    pub smb_listeners: Arc<SmbListeners>,
    /// What RPC services share.
    pub rpc: Rpc,
    /// Monitor of the shares' file systems.
    pub shares: Arc<ShareMonitor>,
    /// The node's use of failover storage.
    pub devices: Arc<holdfast_storage::device::Devices>,
}

/// The socket of syslog, and of the journal.
const SYSLOG: &str = "/dev/log";
/// How long a node that stops waits for its last audit events to be written.
const AUDIT_END_MAX: Duration = Duration::from_secs(3);

/// What all incarnations of a process have in common.
#[derive(Default)]
struct Lasting {
    file_audit: Arc<FileAudit>,
    domain_ids: Arc<DomainIds>,
}

/// Serves one incarnation after the other until cancelled.
pub async fn run(parts: Parts, stop: CancellationToken) {
    observe(&parts.store, &parts.current);
    answer_peers(&parts.store, &parts.current);
    let (store, data_dir) = (parts.store.clone(), &parts.config.data_dir);
    let lasting = Lasting::default();
    let audit_written = lasting
        .file_audit
        .start(data_dir.clone(), store.node().0, move || {
            let policy = store.with_state(holdfast_base::policy::of_records);
            Choices {
                bytes_max: policy.audit_size,
                syslog: policy.audit_syslog.then(|| SYSLOG.into()),
            }
        });
    #[cfg(feature = "krb5")]
    tokio::spawn(
        stop.clone()
            .run_until_cancelled_owned(holdfast_domain::unix_ids::follow(
                parts.store.clone(),
                data_dir,
                Arc::clone(&lasting.domain_ids),
                Arc::clone(&parts.current),
            )),
    );
    each_incarnation(&parts.store, &parts.current, &stop, |incarnation, ended| {
        serve_incarnation(&parts, &lasting, incarnation, ended)
    })
    .await;
    lasting.file_audit.close();
    _ = tokio::time::timeout(AUDIT_END_MAX, audit_written).await;
}

/// Has the service in `current` act on events before their commands count as applied here: no other
/// node's barrier passes before.
pub fn observe(store: &Store, current: &Current) {
    let current = Arc::clone(current);
    let own = store.node();
    store.observe(move |event| {
        let service = current.read();
        let Some(server) = service.as_ref() else {
            return;
        };
        match event {
            // The open's new owner may rely on it.
            Event::OpenTaken { open, node, .. } if *node == own => {
                if let Some(open) = server.open(*open) {
                    open.revoke();
                }
            }
            // No request is judged by what was allowed before the operator's answer.
            Event::ShareChanged { share } => server.share_changed(*share),
            Event::SessionEnded { session, node } if *node == own => server.session_ended(*session),
            Event::UserChanged { .. } | Event::GroupChanged { .. } => server.accounts_changed(),
            Event::ClientsBlocked { network } => {
                smb_server::events::clients_blocked(server, network)
            }
            // As many as there are commands: no task is woken unless a directory is watched here.
            Event::FileChanged { file } => smb_server::notify::file_changed(server, *file),
            _ => {}
        }
    });
}

/// Has the service in `current` answer those of other nodes, on the caller's runtime.
pub fn answer_peers(store: &Store, current: &Current) {
    let (current, runtime) = (Arc::downgrade(current), tokio::runtime::Handle::current());
    store.answer_services(Arc::new(move |from, message| {
        let server = current.upgrade().and_then(|current| current.read().clone());
        let answer = runtime
            .spawn(async move { Some(smb_server::peers::answer(&*server?, from, &message).await) });
        // Between two incarnations: an empty answer is none.
        Box::pin(async { answer.await.ok().flatten().unwrap_or_default() })
    }));
}

/// Runs `serve` for each incarnation of this node, from its first lease until it is over, its token
/// fires or `stop` does. Clears `current` after each.
pub async fn each_incarnation<F: Future<Output = ()>>(
    store: &Store,
    current: &Current,
    stop: &CancellationToken,
    serve: impl Fn(Incarnation, CancellationToken) -> F,
) {
    let mut service = store.watch_service();
    loop {
        let begun = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            begun = service.wait_for(|service| service.serving) => begun.map(|service| service.incarnation),
        };
        let Ok(Some(incarnation)) = begun else { return };
        let ended = stop.child_token();
        let over = async {
            // An error means that the store stops.
            let _ = service
                .wait_for(|service| service.incarnation != Some(incarnation))
                .await;
            ended.cancel();
        };
        tokio::join!(serve(incarnation, ended.clone()), async {
            tokio::select! {
                () = over => {}
                () = ended.cancelled() => {}
            }
        });
        *current.write() = None;
    }
}

async fn serve_incarnation(
    parts: &Parts,
    lasting: &Lasting,
    incarnation: Incarnation,
    ended: CancellationToken,
) {
    let Parts {
        config,
        store,
        current,
        smb_listeners,
        rpc,
        shares,
        ..
    } = parts;
    let (net_name, server_guid) = store
        .with_state(|state| {
            state
                .cluster()
                .map(|cluster| (cluster.net_name.clone(), cluster.server_guid))
        })
        .unwrap_or_else(|| ("HOLDFAST".to_owned(), Guid::ZERO));
    let sessions = StorageSessions::new(shares.ceph(), incarnation);
    let storage = Arc::new(Storage {
        admission: Admission::begin(store.clone(), incarnation, ended.clone()),
        devices: Arc::clone(&parts.devices),
        sessions: Arc::clone(&sessions),
        runtime: tokio::runtime::Handle::current(),
        programs: config.programs.clone(),
        recoveries: holdfast_ceph::recovery::Recoveries::new(&config.data_dir),
        store: store.clone(),
    });
    let records = IncarnationStore::new(store.clone(), incarnation);
    let server = Server::new(
        options(config, rpc, lasting, net_name),
        server_guid,
        records.clone(),
        Arc::new(SystemClock),
        storage.clone(),
    );
    server.memory.set_limit_mib(config.smb.buffer_memory_mib);
    smb_backend::set_name_cache_bytes((usize::from(config.smb.buffer_memory_mib) << 20) / 4);
    storage.admission.attach(&server);
    server.set_peers(records.clone());
    server.secure_pipes(rpc.security(config, store));
    server.map_endpoints(Arc::clone(&rpc.endpoints));
    server.note_changes(Arc::new(rpc.audit.clone()));
    server.make_shares_with(Arc::new(rpc.shares.clone()));
    let snapshots =
        smb_server::snapshots::run(Arc::clone(&server), storage, records.clone(), ended.clone());
    *current.write() = Some(Arc::clone(&server));
    tracing::info!(incarnation = incarnation.0, "serving SMB");
    let tasks = TaskTracker::new();
    spawn_upkeep(&tasks, &server, records, &ended);
    let reports = sessions.run();
    tasks.spawn(ended.clone().run_until_cancelled_owned(reports));
    tasks.spawn(Arc::clone(shares).run(Arc::clone(&server), ended.clone()));
    tasks.spawn(snapshots);
    let freeing = free_deleted(store.clone());
    tasks.spawn(ended.clone().run_until_cancelled_owned(freeing));
    report_keytab(parts, &tasks, &ended).await;
    tasks.close();
    // Its addresses take connections already.
    service_manager::serving();
    smb_listeners.serve(&server, ended).await;
    service_manager::waiting();
    tasks.wait().await;
}

/// A new keytab is recorded before the first client is answered.
async fn report_keytab(parts: &Parts, tasks: &TaskTracker, ended: &CancellationToken) {
    if parts.config.voter_only {
        return;
    }
    let has_keytab = parts.rpc.smb_kerberos().is_some_and(|it| it.has_own_keys());
    if has_keytab {
        ended
            .run_until_cancelled(keytab_report::try_once(&parts.store, true))
            .await;
    }
    let report = keytab_report::run(parts.store.clone(), has_keytab);
    tasks.spawn(ended.clone().run_until_cancelled_owned(report));
}

/// The tasks of the SMB service itself.
fn spawn_upkeep(
    tasks: &TaskTracker,
    server: &Arc<Server>,
    peers: Arc<IncarnationStore>,
    ended: &CancellationToken,
) {
    let server = || Arc::clone(server);
    tasks.spawn(smb_server::events::run(server(), ended.clone()));
    tasks.spawn(smb_server::replay_cache::run(
        server(),
        peers.clone(),
        ended.clone(),
    ));
    tasks.spawn(smb_server::share_limits::run(
        server(),
        peers.clone(),
        ended.clone(),
    ));
    tasks.spawn(smb_server::notify::run(server(), peers, ended.clone()));
    tasks.spawn(smb_server::home_folders::run(server(), ended.clone()));
    tasks.spawn(smb_server::journal::run(server(), ended.clone()));
    tasks.spawn(smb_server::recycle::run(server(), ended.clone()));
}

fn options(config: &Config, rpc: &Rpc, lasting: &Lasting, net_name: String) -> ServerConfig {
    ServerConfig {
        server_name: net_name,
        domain_name: config.smb.workgroup.clone(),
        failed_logons: Arc::clone(&rpc.failed_logons),
        kerberos: rpc.smb_kerberos(),
        domain_controllers: Some(Arc::clone(&rpc.domain) as _),
        share_ios: Arc::clone(&rpc.share_ios),
        break_silence: config.silence.of_break(),
        limits: config.smb.limits.clone().within(descriptors::of_smb()),
        descriptors: descriptors::of_smb(),
        links: Some(Arc::new(SystemLinks::new(config.smb.interfaces.clone()))),
        change_notify: config.smb.change_notify,
        domain_ids: Arc::clone(&lasting.domain_ids),
        file_audit: Some(Arc::clone(&lasting.file_audit) as _),
        ..ServerConfig::default()
    }
}
