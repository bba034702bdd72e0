//! The state that all routes share.

use std::sync::Arc;

use ::witness::WitnessService;
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::Mutex;
use persistence::{Faults, Store};
use tokio_util::task::TaskTracker;

use super::logon::Logons;
use crate::{
    audit::AuditLog, config::Config, current::Current,
    data::server_certificates::ServerCertificates, domain::DomainLink, fence::Fencer, hooks::Hooks,
    network::smb_listeners::SmbListeners, observer::Observer, rate_limit::PerMinute,
    registrations::Registrations,
};

/// What the admin API looks at.
pub struct Admin {
    pub(crate) store: Store,
    pub(crate) witness: Arc<WitnessService>,
    pub(crate) registrations: Arc<Registrations>,
    pub(crate) domain: Arc<DomainLink>,
    pub(crate) hooks: Arc<Hooks>,
    pub(crate) smb_listeners: Arc<SmbListeners>,
    pub(crate) current: Current,
    pub(crate) observer: Arc<Observer>,
    pub(crate) config: Arc<Config>,
    pub(crate) fencer: Arc<Fencer>,
    /// Only where they are asked for.
    pub(crate) faults: Option<Faults>,
    pub(crate) metrics: PrometheusHandle,
    /// Certificates of the port.
    pub(crate) shown: Arc<ServerCertificates>,
    pub(crate) audit: AuditLog,
    /// Running changes; shutdown waits for them.
    pub(crate) tasks: TaskTracker,
    /// Limit of log lines about invalid tokens.
    pub(crate) invalid_tokens: Mutex<PerMinute>,
    /// When the health metric was last set.
    pub(crate) health_judged: Mutex<Option<std::time::Instant>>,
    /// Held while a change is committed, so that this node's changes do not outdate each other.
    pub(crate) committing: tokio::sync::Mutex<()>,
    /// Logons by password.
    pub(crate) logons: Logons,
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
