//! What operators see of the witness and what they have it tell. Everything here is about all live
//! nodes, whichever is asked.

use std::{net::IpAddr, sync::Arc};

use admin_api::witness::{ClientMove, Found, Notify, NotifyResult, ShareMove, Unregister};
use axum::{Json, extract::State, http::StatusCode};
use holdfast_network::{
    interfaces::addresses,
    registrations::{AddressWord, Request},
};
use persistence_model::{Node, NodeId, NodeState};

use super::{Admin, Problem, gathered::Gathered};

/// Longest name in a request, characters.
const NAME_CHARACTERS_MAX: usize = 255;
/// Addresses of one request.
const ADDRESSES_MAX: usize = 64;

fn bad(error: impl std::fmt::Display) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, error)
}

fn check_name(what: &str, name: &str) -> Result<(), Problem> {
    if name.is_empty() || name.chars().count() > NAME_CHARACTERS_MAX {
        return Err(bad(format!(
            "the name of the {what} must have 1 to {NAME_CHARACTERS_MAX} characters"
        )));
    }
    Ok(())
}

/// Where clients of a node find it.
pub(super) fn destinations(admin: &Admin, id: u64) -> Result<Vec<AddressWord>, Problem> {
    admin.store.with_state(|state| {
        let Some(node) = state.node(NodeId(id)) else {
            let known: Vec<String> = state.nodes().map(|node| node.id.to_string()).collect();
            return Err(Problem::new(
                StatusCode::NOT_FOUND,
                format!("there is no node {id}; there are {}", known.join(", ")),
            ));
        };
        let because = match node.state {
            _ if node.is_voter_only() => {
                format!("node {id} is voter-only: specify a node that serves clients")
            }
            NodeState::Up => return Ok(words(node)),
            NodeState::Draining => format!(
                "node {id} is being drained: specify another node, or \
                run `holdfast node undrain {id}` first"
            ),
            NodeState::Down => format!("node {id} is down: specify a node that is in service"),
        };
        Err(Problem::new(StatusCode::CONFLICT, because))
    })
}

fn words(node: &Node) -> Vec<AddressWord> {
    addresses(node)
        .into_iter()
        .map(|ip| AddressWord { ip, online: true })
        .collect()
}

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Gathered<Found> {
    let found = admin.registrations.list().await;
    Gathered::new(&found.unanswered.clone(), found)
}

pub(super) async fn client_move(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<ClientMove>,
) -> Result<Json<NotifyResult>, Problem> {
    check_name("client", &body.client)?;
    let to = destinations(&admin, body.to)?;
    Ok(Json(
        admin
            .registrations
            .carry_out(&Request::Move {
                client: body.client,
                to,
            })
            .await,
    ))
}

pub(super) async fn share_move(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<ShareMove>,
) -> Result<Json<NotifyResult>, Problem> {
    check_name("share", &body.share)?;
    body.client
        .as_deref()
        .map_or(Ok(()), |client| check_name("client", client))?;
    let Some((share, owner)) = admin.store.with_state(|state| {
        state
            .share_by_name(&body.share)
            .map(|share| (share.id, share.owner))
    }) else {
        return Err(Problem::new(
            StatusCode::NOT_FOUND,
            format!(
                "there is no share {:?}; `holdfast share list` shows the shares",
                body.share
            ),
        ));
    };
    let to = destinations(&admin, body.to)?;
    if owner.is_some() {
        if body.client.is_some() {
            return Err(bad(format!(
                "{:?} has an owner, and moves for all its clients at once: omit the client",
                body.share
            )));
        }
        admin.store.move_share(share, NodeId(body.to)).await?;
        return Ok(Json(NotifyResult {
            owner: Some(body.to),
            ..NotifyResult::default()
        }));
    }
    Ok(Json(
        admin
            .registrations
            .carry_out(&Request::MoveShare {
                share: body.share,
                client: body.client,
                to,
            })
            .await,
    ))
}

pub(super) async fn unregister(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<Unregister>,
) -> Result<Json<NotifyResult>, Problem> {
    match (&body.client, &body.id) {
        (Some(client), None) => check_name("client", client)?,
        (None, Some(id)) if id.parse::<uuid::Uuid>().is_ok() => {}
        (None, Some(id)) => {
            return Err(bad(format!(
                "{id:?} is not a registration id; `holdfast witness list --json` shows the ids"
            )));
        }
        _ => {
            return Err(bad("specify either a client or a registration id"));
        }
    }
    Ok(Json(
        admin
            .registrations
            .carry_out(&Request::Unregister {
                client: body.client,
                id: body.id,
            })
            .await,
    ))
}

pub(super) async fn notify(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<Notify>,
) -> Result<Json<NotifyResult>, Problem> {
    body.client
        .as_deref()
        .map_or(Ok(()), |client| check_name("client", client))?;
    let count = body.online.len() + body.offline.len();
    let request = match (body.address, body.available) {
        (Some(address), Some(available)) if count == 0 => Request::NotifyState {
            address,
            available,
            client: body.client,
        },
        (None, None) if (1..=ADDRESSES_MAX).contains(&count) => {
            let word = |online| move |ip: &IpAddr| AddressWord { ip: *ip, online };
            let addresses = body
                .online
                .iter()
                .map(word(true))
                .chain(body.offline.iter().map(word(false)))
                .collect();
            Request::NotifyAddresses {
                addresses,
                client: body.client,
            }
        }
        _ => {
            let error = format!(
                "specify an address and whether it is available, or 1 to {ADDRESSES_MAX} addresses \
                 under online and offline"
            );
            return Err(bad(error));
        }
    };
    Ok(Json(admin.registrations.carry_out(&request).await))
}
