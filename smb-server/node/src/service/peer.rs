//! Requests between the programs of nodes, over the authenticated connections of the replication.

use std::{sync::Arc, time::Duration};

use admin_api::failovers::FailoverView;
use futures::FutureExt as _;
use persistence::{AskError, Store};
use persistence_model::{NodeId, ShareId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    admin::in_use::protocols,
    audit::{AuditLog, Entry},
    config::Config,
    doctor,
    domain::{secure_channel::SecureChannel, wire::DomainRequest},
    fence::Fencer,
    network::smb_listeners::{self, SmbListeners},
    observer::Observer,
    service::registrations::{self, Registrations},
    share_storage::{admission::exchange, coherence, directories, share_monitor},
    storage::name_peers,
};

/// Size of an answer from which on no further audit entry is added, bytes.
const PAGE_BYTES: usize = 32 << 10;

/// A request, as JSON. The variant says which part of the program answers.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Changes the SMB addresses of the node.
    Addresses(smb_listeners::ListenRequest),
    /// Lists or acts on witness registrations.
    Witness(registrations::RegistrationsRequest),
    /// Inspects the directory at a share's path.
    Directory { path: String },
    /// A step of a check whether nodes see each other's changes.
    Coherence(coherence::CoherenceStep),
    /// A step of the check that two nodes have the same directory of a share.
    ShareDirectory(persistence_model::ShareId, exchange::Question),
    /// Asks the domain's controllers.
    Domain(DomainRequest),
    /// Looks for what keeps the node from serving well.
    Examine,
    /// What the node tells of itself.
    Condition,
    /// The failovers as the node has seen them.
    Failovers,
    /// The newest audit entries with a number below `before`.
    Audit { before: Option<u64>, limit: usize },
    /// Evicts these CephFS sessions of a node.
    Evict { node: NodeId, clients: Vec<u64> },
    /// Checks whether the node could do that.
    CheckEviction,
    /// The node's latest changes to a large directory.
    NameChanges { inode: u64, within: Duration },
    /// A page of the node's load samples.
    Load { after_unix_s: u64 },
    /// Checks whether the node could have a floating IP.
    FloatingIp(admin_api::addresses::AddressAdd),
    /// A page of the node's file audit log.
    FileAudit(Box<crate::audit::file_search::Search>),
    /// How these sessions of the node are connected.
    SessionProtocols(Vec<u64>),
    /// Writes to a share's storage now. `must_evict`: Ceph's monitors must answer too.
    ProbeStorage { share: ShareId, must_evict: bool },
    /// The node's busiest or slowest files, clients and users.
    Top(admin_api::top::TopOrder),
    /// A step of a trace.
    Trace(crate::support::trace::TraceStep),
    /// A page of the node's files for a support bundle.
    SupportFiles(crate::support::files::FilesPage),
}

/// Audit entries, newest first.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AuditPage {
    pub(crate) entries: Vec<Entry>,
    /// Older entries exist.
    pub(crate) more: bool,
}

/// A request without a usable answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NoReply {
    /// Text for the operator.
    pub(crate) because: String,
    /// A retry may succeed.
    pub(crate) is_worth_waiting: bool,
}

/// Answers the requests of other nodes from now on.
pub fn answer(
    store: &Store,
    config: &Arc<Config>,
    registrations: &Arc<Registrations>,
    smb_listeners: &Arc<SmbListeners>,
    observer: &Arc<Observer>,
    audit: &AuditLog,
    fencer: &Arc<Fencer>,
) {
    let (registrations, smb_listeners, audit) = (
        Arc::downgrade(registrations),
        Arc::downgrade(smb_listeners),
        audit.clone(),
    );
    let (observer, fencer) = (Arc::downgrade(observer), Arc::clone(fencer));
    let channel = SecureChannel::new(store.clone());
    let (records, config) = (store.clone(), Arc::clone(config));
    store.answer_programs(Arc::new(move |from, question| {
        let (channel, records, config) = (Arc::clone(&channel), records.clone(), Arc::clone(&config));
        let (registrations, smb_listeners, audit) = (registrations.upgrade(), smb_listeners.upgrade(), audit.clone());
        let (observer, fencer) = (observer.upgrade(), Arc::clone(&fencer));
        async move {
            let request = match serde_json::from_slice::<Request>(&question) {
                Ok(request) => request,
                // A request of a newer program. The empty answer matches no reply type.
                Err(error) => {
                    tracing::debug!(%from, %error, "a question of another node's program is not understood");
                    return Vec::new();
                }
            };
            match (request, registrations, smb_listeners) {
                (Request::Addresses(question), _, Some(smb_listeners)) => encode(&smb_listeners.answer(question).await),
                (Request::Witness(question), Some(registrations), _) => encode(&registrations.answer(question)),
                (Request::Directory { path }, ..) => encode(&directories::inspect(path).await),
                (Request::Audit { before, limit }, ..) => {
                    page(&audit, before, limit).await.map_or_else(|_| Vec::new(), |page| encode(&page))
                }
                (Request::Domain(question), ..) => encode(&channel.answer(question).await),
                (Request::Examine, ..) => encode(&doctor::report(&records, &config, &fencer).await),
                (Request::Evict { node, clients }, ..) => encode(&fencer.answer_evict(node, &clients).await),
                (Request::CheckEviction, ..) => encode(&fencer.check_eviction().await),
                (Request::NameChanges { inode, within }, ..) => encode(&name_peers::answer(inode, within).await),
                (Request::Coherence(step), ..) => encode(&coherence::answer(step).await),
                (Request::ShareDirectory(share, question), ..) => encode(&exchange::answer(share, question).await),
                (Request::Condition, ..) => match observer {
                    Some(own) => encode(&own.condition().await),
                    None => Vec::new(),
                },
                (Request::Load { after_unix_s }, ..) => {
                    observer.map_or_else(Vec::new, |own| encode(&crate::admin::cluster_load::page(&own.load(), after_unix_s)))
                }
                (Request::Top(order), ..) => observer.map_or_else(Vec::new, |own| encode(&own.top(order))),
                (Request::Trace(step), ..) => encode(&step.answer()),
                (Request::SupportFiles(page), ..) => encode(&page.answer(&config, || observer.map(|own| own.journal().events()).unwrap_or_default()).await),
                (Request::FloatingIp(wanted), ..) => encode(&crate::addresses::check(&config, &wanted)),
                (Request::Failovers, ..) => observer.map_or_else(Vec::new, |own| encode(&newest(own.failovers()))),
                (Request::FileAudit(search), ..) => encode(&search.run(&records, &config.data_dir, PAGE_BYTES).await),
                (Request::SessionProtocols(ids), ..) => encode(&protocols::of_sessions(observer.and_then(|own| own.server()).as_deref(), &ids)),
                (Request::ProbeStorage { share, must_evict }, ..) => encode(&share_monitor::answer_probe(observer.and_then(|own| own.server()), &fencer, share, must_evict).await),
                // The node is stopping.
                (Request::Addresses(_) | Request::Witness(_), ..) => Vec::new(),
            }
        }
        .boxed()
    }));
}

/// As many as fit into an answer.
fn newest(failovers: Vec<FailoverView>) -> Vec<FailoverView> {
    let mut bytes = 0;
    let fits = |failover: &FailoverView| {
        bytes += encode(failover).len();
        bytes <= PAGE_BYTES
    };
    failovers.into_iter().take_while(fits).collect()
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

async fn page(
    audit: &AuditLog,
    before: Option<u64>,
    limit: usize,
) -> Result<AuditPage, &'static str> {
    let found = audit.read(before, limit).await?;
    let (mut entries, mut bytes, all) = (Vec::new(), 0, found.len());
    for entry in found {
        bytes += serde_json::to_vec(&entry).map_or(0, |text| text.len());
        if bytes > PAGE_BYTES && !entries.is_empty() {
            break;
        }
        entries.push(entry);
    }
    let more = entries.len() < all;
    Ok(AuditPage { entries, more })
}

/// Sends a request to the program of another node.
pub(crate) async fn ask<T: DeserializeOwned>(
    store: &Store,
    node: NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<T, NoReply> {
    let question = serde_json::to_vec(request).map_err(|error| NoReply {
        because: error.to_string(),
        is_worth_waiting: false,
    })?;
    let answer = store
        .ask_program(node, question, timeout)
        .await
        .map_err(|error| NoReply {
            because: error.to_string(),
            is_worth_waiting: matches!(error, AskError::Unanswered { .. }),
        })?;
    serde_json::from_slice(&answer).map_err(|_| odd(node))
}

/// The error for an answer of an unexpected type.
pub(crate) fn odd(node: NodeId) -> NoReply {
    NoReply {
        because: format!("unexpected response from node {node}: upgrade it to this version"),
        is_worth_waiting: false,
    }
}

/// One page of another node's audit log.
pub(crate) async fn audit_of(
    store: &Store,
    node: NodeId,
    before: Option<u64>,
    limit: usize,
    timeout: Duration,
) -> Result<AuditPage, String> {
    ask(store, node, &Request::Audit { before, limit }, timeout)
        .await
        .map_err(|none| none.because)
}
