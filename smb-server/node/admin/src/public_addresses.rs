//! Public addresses. An answer comes when the node concerned has done its part, or says why not.

use std::{net::IpAddr, sync::Arc, time::Duration};

use admin_api::{
    addresses::{AddressAdd, AddressHindrance, AddressMove, AddressWord, PublicAddressView},
    answer::Done,
};
use axum::{Json, extract::State, http::StatusCode};
use futures::future::join_all;
use holdfast_base::peers;
use holdfast_network::addresses::{self, CheckFloatingIp, Objection};
use persistence::Scope;
use persistence_model::{AddressCommand, Command, NodeId, Outcome, PublicAddress, Rejection};
use tokio::time::{sleep, timeout};

use super::{Admin, Problem, problem::Answer};

/// Longest wait for the nodes concerned.
const DONE_MAX: Duration = Duration::from_secs(10);
/// Longest wait for a node's opinion of a new address.
const CHECK_MAX: Duration = Duration::from_secs(2);
/// Pause before the records are looked at again without an event.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

pub(super) fn view(record: &PublicAddress) -> PublicAddressView {
    let hindrance = |(node, finding): (&NodeId, &persistence_model::AddressFinding)| {
        let because = finding.hindrance.clone()?;
        Some(AddressHindrance {
            node: node.0,
            because,
        })
    };
    PublicAddressView {
        address: record.address,
        prefix: record.prefix,
        interface: record.interface.clone(),
        node: record.holder.map(|holder| holder.node.0),
        answers: record.holder.is_some_and(|holder| holder.is_there),
        next: record.next.map(|node| node.0),
        pinned: record.pinned.map(|node| node.0),
        removing: record.is_removed,
        hindrances: record.findings.iter().filter_map(hindrance).collect(),
    }
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<Vec<PublicAddressView>> {
    let all = admin
        .store
        .with_state(|state| state.public_addresses().map(view).collect());
    Json(all)
}

pub(super) async fn add(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<AddressAdd>,
) -> Answer<PublicAddressView> {
    let address = body.address.to_canonical();
    check(
        &admin,
        &AddressAdd {
            address,
            ..body.clone()
        },
    )
    .await?;
    let command = AddressCommand::Add {
        address,
        prefix: body.prefix,
        interface: body.interface,
        node: body.node.map(NodeId),
    };
    change(&admin, command).await?;
    let is_there = |record: &PublicAddress| record.holder.is_some_and(|h| h.is_there);
    let added = wait_for(&admin, address, is_there).await;
    let Err(problem) = &added else { return added };
    // Only an attempt shows that another machine answers for it.
    change(&admin, AddressCommand::Remove { address }).await?;
    drop(wait_for(&admin, address, |_| false).await);
    Err(Problem::new(
        problem.status(),
        format!("{address} was not added: {}", problem.text()),
    ))
}

/// Refuses an address that is not free, or that no node could have.
async fn check(admin: &Admin, wanted: &AddressAdd) -> Result<(), Problem> {
    let address = wanted.address;
    if addresses::is_reserved(address, wanted.prefix) {
        let because = format!("{address} is the network or broadcast address of its subnet");
        return Err(Problem::new(StatusCode::BAD_REQUEST, because));
    }
    let (is_known, nodes) = admin.store.with_state(|state| {
        let mut fixed = state.nodes().flat_map(|node| &node.addresses.smb);
        let is_known =
            state.public_address(address).is_some() || fixed.any(|smb| smb.ip() == address);
        let live = state.nodes().filter(|node| node.is_live());
        (is_known, live.map(|node| node.id).collect::<Vec<_>>())
    });
    // The command refuses these, and says why.
    if is_known || address.is_loopback() || address.is_multicast() || address.is_unspecified() {
        return Ok(());
    }
    let request = &CheckFloatingIp(wanted.clone());
    let ask = |node| async move {
        // A node that does not answer may be able to have it.
        let answer = peers::ask(&admin.store, node, request, CHECK_MAX).await;
        (node, answer.unwrap_or(None))
    };
    let (mut reasons, mut is_in_use) = (Vec::new(), false);
    for (node, objection) in join_all(nodes.iter().copied().map(ask)).await {
        is_in_use |= matches!(objection, Some(Objection::InUse(_)));
        if let Some(Objection::InUse(because) | Objection::Unable(because)) = objection {
            reasons.push(format!("node {node}: {because}"));
        }
    }
    if is_in_use || reasons.len() == nodes.len() {
        let because = format!("{address} was not added: {}", reasons.join("; "));
        return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, because));
    }
    Ok(())
}

pub(super) async fn relocate(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<AddressMove>,
) -> Answer<PublicAddressView> {
    let (address, to) = (body.address.to_canonical(), body.node.map(NodeId));
    change(&admin, AddressCommand::Move { address, to }).await?;
    wait_for(&admin, address, |record| {
        let holder = record.holder.filter(|holder| holder.is_there);
        let holder = holder.map(|holder| holder.node);
        holder.is_some() && record.next.is_none() && (to.is_none() || to == holder)
    })
    .await
}

pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<AddressWord>,
) -> Answer<Done> {
    let address = body.address.to_canonical();
    change(&admin, AddressCommand::Remove { address }).await?;
    match wait_for(&admin, address, |_| false).await {
        Err(gone) if gone.status() == StatusCode::NOT_FOUND => Ok(Json(Done { done: true })),
        Err(other) => Err(other),
        Ok(_) => Ok(Json(Done { done: true })),
    }
}

async fn change(admin: &Admin, command: AddressCommand) -> Result<(), Problem> {
    let (status, because) = match admin.store.propose(Command::Address(command)).await? {
        Outcome::Rejected(Rejection::Exists) => (
            StatusCode::CONFLICT,
            "it is already a floating IP or the static address of a node".to_owned(),
        ),
        Outcome::Rejected(rejection @ (Rejection::NoSuchAddress | Rejection::NoSuchNode)) => {
            (StatusCode::NOT_FOUND, rejection.to_string())
        }
        Outcome::Rejected(rejection) => (StatusCode::BAD_REQUEST, rejection.to_string()),
        _ => return Ok(()),
    };
    Err(Problem::new(status, because))
}

/// Waits until the record is as it should be. What hinders the nodes is the error; `NOT_FOUND` says
/// that the record is gone.
async fn wait_for(
    admin: &Admin,
    address: IpAddr,
    is_done: impl Fn(&PublicAddress) -> bool,
) -> Answer<PublicAddressView> {
    let mut events = admin.store.watch_new(Scope::News);
    let look = || {
        let record = |state: &persistence_model::State| state.public_address(address).cloned();
        admin.store.with_state(record)
    };
    let done = async {
        loop {
            match look() {
                Some(record) if !is_done(&record) => {
                    // What was missed is seen by looking.
                    if events.next().await.is_err() {
                        sleep(LOOK_PAUSE).await;
                    }
                }
                record => return record,
            }
        }
    };
    let waited = timeout(DONE_MAX, done).await;
    let is_over = waited.is_ok();
    let Some(record) = waited.unwrap_or_else(|_| look()) else {
        let because = format!("{address} is no longer a floating IP");
        return Err(Problem::new(StatusCode::NOT_FOUND, because));
    };
    let view = view(&record);
    if is_over {
        return Ok(Json(view));
    }
    let all: Vec<String> = (view.hindrances.iter())
        .map(|hindrance| format!("node {}: {}", hindrance.node, hindrance.because))
        .collect();
    let because = if all.is_empty() {
        "the node has not finished the change yet: `holdfast ip list` shows its progress".to_owned()
    } else {
        format!(
            "the address is not on the intended node; {}",
            all.join("; ")
        )
    };
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, because))
}
