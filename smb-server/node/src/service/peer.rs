//! Requests between the programs of nodes, over the authenticated connections of the replication.

use std::time::Duration;

use admin_api::audit::Entry;
use persistence::{AskError, Store};
use persistence_model::{NodeId, ShareId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    domain::wire::DomainRequest,
    network::smb_listeners,
    service::registrations,
    storage::{admission::exchange, coherence},
};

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
