//! Collects what only this node knows about the cluster's failover readiness.

use std::{collections::BTreeSet, net::IpAddr};

use admin_api::readiness::NodeReadiness;
use holdfast_storage::fence::Fencer;
use persistence::Store;
use persistence_model::Open;
use smb_server::Server;
use witness::WitnessService;

pub(super) fn facts(
    store: &Store,
    fencer: &Fencer,
    witness: &WitnessService,
    server: Option<&Server>,
) -> NodeReadiness {
    let registered = witness
        .registrations()
        .into_iter()
        .filter_map(|it| witness.client_address(it.id));
    NodeReadiness {
        fence: fencer.last_test(),
        fixed_clients: server
            .map(|server| fixed_clients(store, server))
            .unwrap_or_default(),
        witness_clients: registered.map(|address| address.to_canonical()).collect(),
    }
}

fn fixed_clients(store: &Store, server: &Server) -> BTreeSet<BTreeSet<IpAddr>> {
    let sessions = server
        .sessions()
        .into_iter()
        .filter(|session| session.trees().iter().any(|tree| tree.share.is_ca));
    let fixed = sessions.filter_map(|session| {
        let channels: Vec<_> = session
            .channel_connections()
            .into_iter()
            .filter_map(|id| server.connection(id))
            .collect();
        let is_fixed = store.with_state(|records| {
            channels.iter().all(|it| {
                records
                    .public_address(it.local.ip().to_canonical())
                    .is_none()
            }) && records
                .opens_of_session(session.session_id)
                .any(Open::is_persistent)
        });
        is_fixed.then(|| {
            channels
                .iter()
                .map(|it| it.peer.ip().to_canonical())
                .collect()
        })
    });
    fixed.collect()
}
