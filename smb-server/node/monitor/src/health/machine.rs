//! Collects the facts that only a node itself knows. Judges none of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
};

use admin_api::health::{MachineFacts, ShareSpace, SlowFile, UntrustedFile};
use holdfast_base::{
    config::{Config, FenceConfig},
    process::service_manager,
};
use holdfast_network::addresses;
use holdfast_storage::{
    admission::{acl_store, volume_id},
    fence, refused_mounts,
};
use persistence::Store;
use persistence_model::ClusterOption;
use rustix::process::{Resource, getrlimit};

use super::shares::FULLEST_MAX;

/// Paths can be long, and a reply between nodes is limited.
const REFUSED_MOUNTS_MAX: usize = 5;
const UNTRUSTED_FILES_MAX: usize = 5;
/// Local users choose these paths. A longer one is only logged.
const UNTRUSTED_PATH_BYTES_MAX: usize = 512;

pub(crate) fn facts(
    store: &Store,
    config: &Config,
    server: Option<&smb_server::Server>,
    mut shares: Vec<ShareSpace>,
    slow_files: Vec<SlowFile>,
) -> MachineFacts {
    let status = store.status();
    let refusals = status.refusals.iter();
    let refusals =
        refusals.map(|(node, because)| format!("node {node} refuses its connections: {because}"));
    let stalled = status.stalled.iter();
    let stalled = stalled.map(|because| format!("replication has stalled: {because}"));
    shares.sort_by_key(|space| std::cmp::Reverse(space.used_percent()));
    shares.truncate(FULLEST_MAX);
    let directory = config.data_dir.metadata();
    let certificate = store.certificate();
    MachineFacts {
        configured_name: config.name.clone(),
        hindrances: refusals
            .chain(stalled)
            .chain(status.hindrance.clone())
            .collect(),
        unresponsive_holders: store
            .unresponsive_holders()
            .iter()
            .map(|node| node.0)
            .collect(),
        holds_ca_key: certificate.is_ok_and(|report| report.holds == Some(report.issuer)),
        dhcp_addresses: leased(config),
        is_service_disabled: service_manager::is_disabled(),
        is_data_dir_writable: directory.is_ok_and(|found| found.permissions().mode() & 0o002 != 0),
        missing_fence: fence::check::missing_program(store, config),
        audit_problem: server.and_then(|server| server.config.file_audit.as_ref()?.problem()),
        id_mapping_problem: server
            .and_then(|server| server.config.domain_ids.problem.lock().clone()),
        unmapped_accounts: server
            .filter(|_| store.with_state(|state| state.cluster_has(&ClusterOption::DirectoryIds)))
            .map_or_else(Vec::new, |server| server.config.domain_ids.unmapped()),
        gmac_clients: server.map_or_else(Vec::new, gmac_clients),
        transport_problems: server.map_or_else(Vec::new, |server| {
            let problems = server.config.listeners.problems.lock();
            problems.values().take(FULLEST_MAX).cloned().collect()
        }),
        dropped_clients: server.map_or_else(BTreeMap::new, |it| dropped_clients(store, it)),
        descriptors: descriptors(),
        descriptors_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        settings: settings(config),
        fullest_shares: shares,
        storage: Default::default(),
        slow_files,
        volume_id_conflicts: share_names(store, volume_id::refused_shares()),
        acl_refusals: acl_refusals(store),
        refused_mounts: refused_mounts::recent(REFUSED_MOUNTS_MAX),
        untrusted_files: untrusted_files(),
        stalled_shares: server.map_or_else(Vec::new, |server| {
            share_names(
                store,
                server
                    .config
                    .share_ios
                    .with_call_older_than(super::STALLED_AFTER),
            )
        }),
    }
}

fn dropped_clients(
    store: &Store,
    server: &smb_server::Server,
) -> BTreeMap<String, Vec<std::net::IpAddr>> {
    let dropped = server.share_health.dropped_clients(FULLEST_MAX).into_iter();
    store.with_state(|state| {
        let named =
            dropped.filter_map(|(id, clients)| Some((state.share(id)?.name.clone(), clients)));
        named.take(FULLEST_MAX).collect()
    })
}

/// The refusals that the records cannot hold until the upgrade has finished.
fn acl_refusals(store: &Store) -> BTreeMap<String, String> {
    let refused = acl_store::refused_shares().into_iter().take(FULLEST_MAX);
    store.with_state(|state| {
        let refused = refused.filter(|_| !state.is_upgrade_finished());
        let named = refused.filter_map(|(id, why)| Some((state.share(id)?, why)));
        (named.map(|(share, why)| (share.name.clone(), why.to_string()))).collect()
    })
}

fn untrusted_files() -> Vec<UntrustedFile> {
    let all = smb_backend::untrusted_files().into_iter();
    let short = all.filter(|file| file.path.as_os_str().len() <= UNTRUSTED_PATH_BYTES_MAX);
    let reported = |file: smb_backend::UntrustedFile| UntrustedFile {
        path: file.shown_path(),
        cause: file.cause,
        remedy: file.remedy,
    };
    short.take(UNTRUSTED_FILES_MAX).map(reported).collect()
}

fn share_names(
    store: &Store,
    ids: impl IntoIterator<Item = persistence_model::ShareId>,
) -> Vec<String> {
    store.with_state(|state| {
        let shares = ids.into_iter().filter_map(|share| state.share(share));
        shares.take(FULLEST_MAX).map(|it| it.name.clone()).collect()
    })
}

fn gmac_clients(server: &smb_server::Server) -> Vec<String> {
    let sessions = server
        .sessions()
        .into_iter()
        .filter(|it| it.relies_on_gmac());
    let named = sessions.filter_map(|session| {
        let connection = server.connection(*session.channel_connections().first()?)?;
        Some(format!(
            "{} at {}",
            session.user()?.name,
            connection.peer.ip().to_canonical()
        ))
    });
    named
        .collect::<BTreeSet<_>>()
        .into_iter()
        .take(FULLEST_MAX)
        .collect()
}

/// The node's IPv4 addresses that expire. Those of IPv6 expire with SLAAC too, and stay the same.
pub(crate) fn leased(config: &Config) -> Vec<IpAddr> {
    let own = config.smb_addresses().iter().chain([&config.listen.raft]);
    let own: Vec<IpAddr> = own.map(SocketAddr::ip).collect();
    let mut leased = addresses::with_lifetime().unwrap_or_default();
    leased.retain(|address| address.is_ipv4() && own.contains(address));
    leased
}

/// Open descriptors of this process. Since Linux 6.2 the size of the folder says how many.
pub fn descriptors() -> u64 {
    const FOLDER: &str = "/proc/self/fd";
    let told = std::fs::metadata(FOLDER).map_or(0, |folder| folder.len());
    if told > 0 {
        return told;
    }
    std::fs::read_dir(FOLDER).map_or(0, |open| open.count() as u64)
}

/// The settings by which a client would notice its node, or a failover depend on the leader.
fn settings(config: &Config) -> BTreeMap<String, String> {
    let is_set = |is_set: bool| if is_set { "set" } else { "not set" }.to_owned();
    let fence = match config.takeover.fence {
        FenceConfig::None => "none",
        FenceConfig::Command { .. } => "command",
        FenceConfig::Watchdog { .. } => "watchdog",
        FenceConfig::UnsafeAssumeDead => "unsafe-assume-dead",
    };
    let mut all = vec![
        ("takeover.lease_ms", config.takeover.lease_ms.to_string()),
        ("takeover.fence", fence.to_owned()),
    ];
    let mut aliases: Vec<String> = config
        .smb
        .aliases
        .iter()
        .map(|name| name.to_lowercase())
        .collect();
    aliases.sort();
    if !config.voter_only {
        all.extend([
            ("smb.workgroup", config.smb.workgroup.to_uppercase()),
            ("smb.aliases", format!("[{}]", aliases.join(", "))),
            ("smb.change_notify", config.smb.change_notify.to_string()),
            (
                "programs.snapshot",
                is_set(config.programs.snapshot.is_some()),
            ),
            ("programs.quota", is_set(config.programs.quota.is_some())),
            ("kerberos.keytab", is_set(config.kerberos.is_some())),
        ]);
    }
    all.into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}
