//! Passes each request of another node to the part of this node that answers it.

use std::sync::Arc;

use admin_api::failovers::FailoverView;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use persistence::{ProgramHandler, Store};
use persistence_model::NodeId;
use serde::Serialize;

use super::{
    peer::{AuditPage, Request},
    registrations::Registrations,
};
use crate::{
    admin::in_use::protocols,
    audit::AuditLog,
    config::Config,
    doctor,
    domain::secure_channel::SecureChannel,
    fence::Fencer,
    network::smb_listeners::SmbListeners,
    observer::Observer,
    storage::{admission::exchange, coherence, directories, name_peers, share_monitor},
};

/// Size of an answer from which on no further audit entry is added, bytes.
const PAGE_BYTES: usize = 32 << 10;

/// Answers the requests of other nodes from now on.
pub(super) fn answer(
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
    store.answer_programs(on_this_runtime(move |from, question| {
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

/// Keeps a handler off the replication thread: some answers read files, and that thread renews the
/// node lease.
fn on_this_runtime(
    handler: impl Fn(NodeId, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync + 'static,
) -> ProgramHandler {
    let runtime = tokio::runtime::Handle::current();
    Arc::new(move |from, question| {
        let answer = runtime.spawn(handler(from, question));
        answer.map(Result::unwrap_or_default).boxed()
    })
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
