//! Clients that have persistent handles, and that no witness would notify of a failover.

use std::{collections::BTreeSet, net::IpAddr};

use admin_api::{doctor::Finding, witness::Found};
use persistence_model::{Open, Session, State, client_ip};

const NAMED_MAX: usize = 10;

/// None: there is no such client, or a node has not told its registrations.
pub fn examine(records: &State, found: &Found) -> Option<Finding> {
    let registered = found.registrations.iter().map(|it| it.client_address);
    let registered: Option<BTreeSet<IpAddr>> = registered.collect();
    let registered = registered.filter(|_| found.unanswered.is_empty())?;
    let address = |session: &Session| Some(client_ip(&session.client_address)?.to_canonical());
    let is_registered = |it: &&Session| address(it).is_some_and(|ip| registered.contains(&ip));
    let machines: BTreeSet<_> = records
        .sessions()
        .filter(is_registered)
        .map(|it| it.client_guid)
        .collect();
    let is_at_risk = |it: &&Session| {
        !machines.contains(&it.client_guid)
            && records.opens_of_session(it.id).any(Open::is_persistent)
    };
    let clients: BTreeSet<IpAddr> = records
        .sessions()
        .filter(is_at_risk)
        .filter_map(address)
        .collect();
    let mut names: Vec<_> = clients
        .iter()
        .take(NAMED_MAX)
        .map(IpAddr::to_string)
        .collect();
    if clients.len() > NAMED_MAX {
        names.push(format!("and {} more", clients.len() - NAMED_MAX));
    }
    (!names.is_empty()).then(|| {
        Finding::doubtful(
            "witness",
            format!("persistent handles, but no witness registration from {}", names.join(", ")),
            "connect by the cluster's name in a domain, with port 135 and the witness port open, or by a floating IP; \
             `holdfast witness list` shows a client that has registered from another address",
        )
    })
}
