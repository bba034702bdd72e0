//! The cluster in the network view of file managers: WS-Discovery for Explorer, mDNS for Finder and
//! Linux desktops.
//!
//! One node speaks for the cluster, on the links of its SMB addresses: the one with the lowest id
//! among those that are up. Nothing that fails here keeps a node from serving.

mod mdns;
mod soap;
mod wsd;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use holdfast_base::config::Config;
use persistence::Store;
use persistence_model::{Event, NodeId, NodeState, ShareOption, State};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::soap::Device;
use crate::interfaces;

/// A node waits so long before it speaks: the one before it says goodbye meanwhile.
const HANDOVER: Duration = Duration::from_millis(500);

/// The cluster as it is announced.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Announcement {
    device: Device,
    /// Where the name leads: public addresses, or without any those of the nodes that are up.
    addresses: Vec<IpAddr>,
    /// This node's SMB addresses.
    own: Vec<SocketAddr>,
    /// The shares that are offered to Time Machine.
    time_machine: Vec<String>,
}

/// Announces the cluster whenever this node speaks for it, until cancelled.
pub async fn run(store: Store, config: Arc<Config>, stop: CancellationToken) {
    if !config.smb.announce {
        return;
    }
    let changed = Arc::new(Notify::new());
    let waker = Arc::clone(&changed);
    store.observe(move |event| match event {
        Event::NodeUp { .. }
        | Event::NodeDown { .. }
        | Event::NodeDraining { .. }
        | Event::NodeAddresses { .. }
        | Event::PublicAddress { .. }
        | Event::ShareChanged { .. }
        | Event::DomainChanged => waker.notify_one(),
        _ => {}
    });
    let mut service = store.watch_service();
    let due = || {
        store.incarnation()?;
        store.with_state(|state| announcement(state, store.node(), &config.smb.workgroup))
    };
    while !stop.is_cancelled() {
        let (present, outdated) = (due(), stop.child_token());
        let watch = async {
            while due() == present {
                tokio::select! {
                    () = stop.cancelled() => break,
                    () = changed.notified() => {}
                    Ok(()) = service.changed() => {}
                }
            }
            outdated.cancel();
        };
        let speak = present
            .iter()
            .map(|present| announce(present, &outdated, &stop));
        tokio::join!(watch, join_all(speak));
    }
}

/// None: another node speaks.
fn announcement(state: &State, own: NodeId, workgroup: &str) -> Option<Announcement> {
    let up = || {
        state
            .nodes()
            .filter(|node| node.state == NodeState::Up && !node.is_voter_only())
    };
    let speaker = up()
        .min_by_key(|node| node.id)
        .filter(|node| node.id == own)?;
    let cluster = state.cluster()?;
    let public = state.public_addresses().filter(|public| !public.is_removed);
    let mut addresses: Vec<IpAddr> = public.map(|public| public.address).collect();
    if addresses.is_empty() {
        addresses.extend(
            up().flat_map(|node| &node.addresses.smb)
                .map(SocketAddr::ip),
        );
    }
    let membership = match state.domain() {
        Some(domain) => format!(
            "Domain:{}",
            domain.name.as_ref().map_or(&domain.realm, |(name, _)| name)
        ),
        None => format!("Workgroup:{}", workgroup.to_uppercase()),
    };
    Some(Announcement {
        device: Device {
            id: uuid::Uuid::from_bytes_le(cluster.server_guid.0),
            name: cluster.net_name.clone(),
            membership,
        },
        addresses,
        own: speaker.addresses.smb.clone(),
        time_machine: state
            .shares_with(&ShareOption::TimeMachine)
            .filter_map(|id| Some(state.share(id)?.name.clone()))
            .collect(),
    })
}

/// Speaks until `outdated` fires; `stop` has fired, too, when the node ends.
async fn announce(present: &Announcement, outdated: &CancellationToken, stop: &CancellationToken) {
    let mut links = interfaces::usable().unwrap_or_default();
    links.retain(|link| present.own.iter().any(|own| own.ip() == link.address));
    let waited = outdated.run_until_cancelled(tokio::time::sleep(HANDOVER));
    if links.is_empty() || waited.await.is_none() {
        return;
    }
    let port = present.own[0].port();
    let responder = mdns::Responder::start(
        &present.device.name,
        &present.addresses,
        port,
        &links,
        &present.time_machine,
    );
    if let Err(error) = &responder {
        tracing::warn!(%error, "Finder does not show the cluster; set announce = false under [smb] to stop the attempts");
    }
    let on_link = async |link: &interfaces::Interface| {
        if let Err(error) = wsd::serve(&present.device, link, outdated, stop).await {
            tracing::warn!(%error, address = %link.address, "Explorer does not show the cluster: stop wsdd on this machine, or set announce = false under [smb]");
        }
    };
    tokio::join!(join_all(links.iter().map(on_link)), outdated.cancelled());
}
