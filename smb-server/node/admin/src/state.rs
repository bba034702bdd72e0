//! The state that all routes share.

use std::sync::Arc;

use ::witness::WitnessService;
use holdfast_base::{
    config::Config, current::Current, data::server_certificates::ServerCertificates, hooks::Hooks,
};
use holdfast_ceph::Ceph;
use holdfast_domain::DomainLink;
use holdfast_monitor::{audit::AuditLog, observer::Observer};
use holdfast_network::{registrations::Registrations, smb_listeners::SmbListeners};
use holdfast_storage::fence::Fencer;
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::Mutex;
use persistence::{Faults, Store};
use smb_server::rate_limit::PerMinute;
use tokio_util::task::TaskTracker;

use super::logon::Logons;

/// What the admin API looks at.
pub struct Admin {
    /// The records.
    pub store: Store,
    /// This node's witness.
    pub witness: Arc<WitnessService>,
    /// The witness registrations of all nodes.
    pub registrations: Arc<Registrations>,
    /// The way to the domain controllers.
    pub domain: Arc<DomainLink>,
    /// The event hooks.
    pub hooks: Arc<Hooks>,
    /// This node's SMB addresses.
    pub smb_listeners: Arc<SmbListeners>,
    /// The SMB server, while the node serves.
    pub current: Current,
    /// What this node has seen.
    pub observer: Arc<Observer>,
    /// This node's configuration.
    pub config: Arc<Config>,
    /// The fence.
    pub fencer: Arc<Fencer>,
    /// This node's use of Ceph.
    pub ceph: Arc<Ceph>,
    /// This node's use of failover storage.
    pub devices: Arc<holdfast_storage::device::Devices>,
    /// Only where they are asked for.
    pub faults: Option<Faults>,
    /// Renders the metrics.
    pub metrics: PrometheusHandle,
    /// Certificates of the port.
    pub shown: Arc<ServerCertificates>,
    /// The audit log of changes.
    pub audit: AuditLog,
    /// Running changes; shutdown waits for them.
    pub tasks: TaskTracker,
    /// Limit of log lines about invalid tokens.
    pub invalid_tokens: Mutex<PerMinute>,
    /// When the health metric was last set.
    pub health_judged: Mutex<Option<std::time::Instant>>,
    /// Held while a change is committed, so that this node's changes do not outdate each other.
    pub committing: tokio::sync::Mutex<()>,
    /// Logons by password.
    pub logons: Logons,
}

impl Admin {
    /// The name that clients use.
    pub(super) fn cluster_name(&self) -> String {
        let name = self
            .store
            .with_state(|state| Some(state.cluster()?.net_name.clone()));
        name.unwrap_or_default()
    }
}

// Without these, the compiler derives both traits from all types of the server again for each
// function of each route, which doubles this crate's compile time.
#[expect(unsafe_code, reason = "states what the compiler would derive")]
const _: () = {
    // SAFETY: the check below does not compile unless every field has both traits.
    unsafe impl Send for Admin {}
    // SAFETY: as for `Send`.
    unsafe impl Sync for Admin {}
    macro_rules! check_fields {
        ($($field:ident)*) => { |Admin { $($field),* }: &Admin| { $(let _: &(dyn Send + Sync) = $field;)* } };
    }
    _ = check_fields!(
        store witness registrations domain hooks smb_listeners current observer config fencer ceph devices
        faults metrics shown audit tasks invalid_tokens health_judged committing logons
    );
};
