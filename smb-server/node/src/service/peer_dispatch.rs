//! Passes each call of another node to the part of this node that answers it.

use std::sync::{Arc, Weak};

use holdfast_admin::{
    in_use::protocols::{self, SessionProtocols},
    shares::{PrepareDirectory, RemoteShares},
};
use holdfast_base::{
    config::Config,
    peers::{PAGE_BYTES, Router},
    remote_error::RemoteError,
};
use holdfast_ceph::{
    Ceph,
    eviction::Evict,
    managed::{IsReplacing, MountStates},
    objects::ProbeObjects,
};
use holdfast_domain::{secure_channel::SecureChannel, wire::DomainRequest};
use holdfast_monitor::{
    audit::{AuditLog, file_search::Search, remote::ReadAudit},
    doctor::{self, Examine},
    observer::{
        Observer,
        calls::{Condition, Failovers, Load, Top},
    },
    support::{files::FilesPage, trace::TraceStep},
};
use holdfast_network::{
    addresses::{self, CheckFloatingIp},
    registrations::{Registrations, RegistrationsRequest},
    smb_listeners::{ListenRequest, SmbListeners},
};
use holdfast_storage::{
    admission::{
        exchange::{self, ShareDirectory},
        mount_check::{self, MountCheck},
    },
    coherence::{self, CoherenceStep},
    device::{
        Devices,
        check::{CheckDevice, InspectDevice},
    },
    directories::{self, InspectDirectory},
    fence::{Fencer, check::CheckEviction},
    name_peers::{self, NameChanges},
    share_monitor::{self, ProbeStorage},
};
use persistence::Store;

/// The parts that answer. The weak ones are gone while the node stops.
pub(super) struct Parts {
    pub(super) store: Store,
    pub(super) config: Arc<Config>,
    pub(super) audit: AuditLog,
    pub(super) fencer: Arc<Fencer>,
    pub(super) ceph: Arc<Ceph>,
    pub(super) devices: Arc<Devices>,
    pub(super) shares: RemoteShares,
    pub(super) channel: Arc<SecureChannel>,
    pub(super) registrations: Weak<Registrations>,
    pub(super) listeners: Weak<SmbListeners>,
    pub(super) observer: Weak<Observer>,
}

/// Answers the calls of other nodes from now on.
pub(super) fn serve(parts: Parts) {
    let store = parts.store.clone();
    monitor(storage(network(Router::new(parts)))).serve(&store);
}

fn network(router: Router<Parts>) -> Router<Parts> {
    router
        .on(|node, call: ListenRequest| async move { Some(node.listeners.upgrade()?.answer(call).await) })
        .on(|node, call: RegistrationsRequest| async move { Some(node.registrations.upgrade()?.answer(call)) })
        .on(|node, CheckFloatingIp(wanted)| async move { Some(addresses::check(&node.config, &wanted)) })
        .on(|node, call: DomainRequest| async move { Some(node.channel.answer(call).await) })
}

fn storage(router: Router<Parts>) -> Router<Parts> {
    router
        .on(|_, InspectDirectory { path }| async move { Some(directories::inspect(path).await) })
        .on(|_, call: NameChanges| async move { Some(name_peers::answer(call).await) })
        .on(|_, call: CoherenceStep| async move { Some(coherence::answer(call).await) })
        .on(|_, call: MountCheck| async move { Some(mount_check::answer(call).await) })
        .on(|_, ShareDirectory(share, question)| async move {
            Some(exchange::answer(share, question).await)
        })
        .on(|node, call: Evict| async move {
            Some(
                node.ceph
                    .answer_evict(call.node, &call.clients)
                    .await
                    .map_err(RemoteError::of),
            )
        })
        .on(|node, MountStates| async move {
            let mut states = node.ceph.mount_states().await?;
            states.extend(node.devices.states());
            Some(states)
        })
        .on(|_, call: InspectDevice| async move { Some(call.answer().await) })
        .on(|node, call: CheckDevice| async move { Some(call.answer(Arc::clone(&node.devices)).await) })
        .on(|node, call: PrepareDirectory| async move { node.shares.prepare(call).await })
        .on(|node, IsReplacing| async move { Some(node.ceph.is_replacing()) })
        .on(|node, call: ProbeObjects| async move { Some(node.ceph.reachable_objects(call).await) })
        .on(|node, CheckEviction| async move {
            Some(node.fencer.check_eviction().await.map_err(RemoteError::of))
        })
        .on(|node, call: ProbeStorage| async move {
            let server = node.observer.upgrade()?.server();
            Some(share_monitor::answer_probe(server, &node.store, &node.ceph, call).await)
        })
}

fn monitor(router: Router<Parts>) -> Router<Parts> {
    router
        .on(|node, Condition| async move { Some(node.observer.upgrade()?.condition().await) })
        .on(|node, Failovers| async move { Some(node.observer.upgrade()?.failovers()) })
        .on(|node, Top(order)| async move { Some(node.observer.upgrade()?.top(order)) })
        .on(|node, call: Load| async move { Some(call.answer(node.observer.upgrade()?.load())) })
        .on(|node, Examine| async move {
            Some(doctor::report(&node.store, &node.config, &node.fencer).await)
        })
        .on(|node, call: ReadAudit| async move { call.answer(&node.audit).await })
        .on(|node, call: Search| async move {
            call.run(&node.store, &node.config.data_dir, PAGE_BYTES)
                .await
        })
        .on(|_, call: TraceStep| async move { Some(call.answer()) })
        .on(|node, call: FilesPage| async move {
            let observer = node.observer.upgrade()?;
            Some(
                call.answer(&node.config, || observer.history().events())
                    .await,
            )
        })
        .on(|node, SessionProtocols(ids)| async move {
            let server = node.observer.upgrade()?.server();
            Some(protocols::of_sessions(server.as_deref(), &ids))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::peers::{PeerCall, encode};

    /// Decodes a request of version 0.4.0, and expects the same bytes when it is encoded again.
    fn stays<C: PeerCall>() {
        let name = format!("\"{}\"", C::NAME);
        let mut lines = include_str!("../../tests/peer_calls.txt").lines();
        let line = lines
            .find(|line| line.trim_start_matches('{').starts_with(&name))
            .expect(C::NAME);
        let request: serde_json::Value = serde_json::from_str(line).unwrap();
        let call: C = serde_json::from_value(request[C::NAME].clone()).unwrap();
        assert_eq!(String::from_utf8(encode(&call).unwrap()).unwrap(), line);
    }

    #[test]
    fn released_calls_keep_their_bytes() {
        stays::<ListenRequest>();
        stays::<RegistrationsRequest>();
        stays::<CheckFloatingIp>();
        stays::<DomainRequest>();
        stays::<InspectDirectory>();
        stays::<NameChanges>();
        stays::<CoherenceStep>();
        stays::<ShareDirectory>();
        stays::<Evict>();
        stays::<CheckEviction>();
        stays::<ProbeStorage>();
        stays::<Condition>();
        stays::<Failovers>();
        stays::<Top>();
        stays::<Load>();
        stays::<Examine>();
        stays::<ReadAudit>();
        stays::<Search>();
        stays::<TraceStep>();
        stays::<FilesPage>();
        stays::<SessionProtocols>();
    }
}
