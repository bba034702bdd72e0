//! Where clients reach a node, changed while it serves. Whichever node is asked, the one concerned
//! does it.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use admin_api::nodes::{Addresses, AddressesChange};
use axum::{Json, extract::State, http::StatusCode};
use holdfast_base::peers;
use holdfast_network::smb_listeners::{ListenRequest, Reply};
use persistence_model::{Node, NodeId};

use super::{Admin, Problem};

/// Addresses of one request.
const ADDRESSES_MAX: usize = 64;
/// Longest wait for the node concerned: it has its record changed, which every node applies, and
/// ends connections.
const CHANGE_MAX: Duration = Duration::from_secs(30);

pub(super) async fn change(
    State(admin): State<Arc<Admin>>,
    Json(body): Json<AddressesChange>,
) -> Result<Json<Addresses>, Problem> {
    check(&body).map_err(|because| Problem::new(StatusCode::BAD_REQUEST, because))?;
    let node = NodeId(body.id);
    match admin
        .store
        .with_state(|state| state.node(node).map(Node::is_live))
    {
        Some(true) => {}
        Some(false) => {
            let because =
                format!("node {node} is down: change listen.smb in its configuration and start it");
            return Err(Problem::new(StatusCode::CONFLICT, because));
        }
        None => {
            return Err(Problem::new(
                StatusCode::NOT_FOUND,
                format!("there is no node {node}; `holdfast node list` shows the nodes"),
            ));
        }
    }
    let question = ListenRequest::Listen {
        add: body.add,
        remove: body.remove,
    };
    let reply = if node == admin.store.node() {
        admin.smb_listeners.answer(question).await
    } else {
        ask(&admin, node, question).await?
    };
    match reply {
        Reply::Listens { smb } => Ok(Json(Addresses { node: node.0, smb })),
        Reply::Refused { because } => Err(Problem::new(StatusCode::CONFLICT, because)),
    }
}

async fn ask(admin: &Admin, node: NodeId, question: ListenRequest) -> Result<Reply, Problem> {
    let answer = peers::ask(&admin.store, node, &question, CHANGE_MAX).await;
    answer.map_err(|error| {
        let because = format!("{error}; `holdfast status` shows which addresses it has");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, because)
    })
}

/// Why a change of SMB addresses is refused before its node is asked.
#[derive(Debug, thiserror::Error)]
enum InvalidChange {
    #[error("specify 1 to {ADDRESSES_MAX} addresses to add or to remove, like 192.0.2.11:445")]
    Count,
    #[error("clients cannot connect to {0}; specify a concrete address with its port")]
    Unspecified(SocketAddr),
    #[error("{0} cannot be both added and removed: choose one")]
    AddedAndRemoved(SocketAddr),
}

fn check(body: &AddressesChange) -> Result<(), InvalidChange> {
    let all = || body.add.iter().chain(&body.remove);
    if !(1..=ADDRESSES_MAX).contains(&all().count()) {
        return Err(InvalidChange::Count);
    }
    if let Some(bad) = all().find(|address| address.ip().is_unspecified() || address.port() == 0) {
        return Err(InvalidChange::Unspecified(*bad));
    }
    match body
        .add
        .iter()
        .find(|address| body.remove.contains(address))
    {
        Some(both) => Err(InvalidChange::AddedAndRemoved(*both)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nonsense_is_refused_by_name() {
        let body = |add: &[&str], remove: &[&str]| {
            let list = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
            check(&AddressesChange {
                id: 1,
                add: list(add),
                remove: list(remove),
            })
        };
        body(&["192.0.2.1:445"], &["192.0.2.2:445"]).unwrap();
        for (add, remove, word) in [
            (&[][..], &[][..], "1 to 64"),
            (&["0.0.0.0:445"], &[], "connect to 0.0.0.0:445"),
            (&[], &["192.0.2.1:0"], "connect to 192.0.2.1:0"),
            (&["192.0.2.1:445"], &["192.0.2.1:445"], "added and removed"),
        ] {
            let because = body(add, remove).unwrap_err().to_string();
            assert!(because.contains(word), "{because}");
        }
        let many: Vec<String> = (1..=65).map(|port| format!("192.0.2.1:{port}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert!(body(&many, &[]).is_err());
    }
}
