//! Has the API do what was asked for.

use admin_api::{
    answer::Done,
    failovers::Acknowledgement,
    in_use::{BlockRequest, Ended, Ending, Filter},
    nodes::{Drain, Drained, NodeWord},
    routes::{
        PostClientsBlock, PostClientsUnblock, PostFailoversAcknowledge, PostHandlesClose,
        PostNodesConfirmDead, PostNodesDrain, PostSessionsClose, PostWitnessMove,
        PostWitnessMoveShare,
    },
    witness::{ClientMove, NotifyResult, ShareMove},
};
use axum::http::StatusCode;

use super::{Action, INCIDENTS, preview::count};
use crate::{
    Fields,
    api::{Api, Failed},
};

/// Does it, and says what came of it.
pub(super) async fn carry_out(
    api: &Api,
    action: &Action,
    fields: &Fields,
) -> Result<String, Failed> {
    match action {
        Action::Acknowledge => acknowledge(api, fields).await,
        Action::Drain { node, on } => drain(api, *node, *on).await,
        Action::ConfirmDead { node } => confirm_dead(api, *node).await,
        Action::MoveClient { client } => {
            let body = ClientMove {
                client: client.clone(),
                to: destination(fields)?,
            };
            let told: NotifyResult = api.call(PostWitnessMove(&body)).await?;
            Ok(match told.registrations {
                0 => format!(
                    "{client} is no longer registered with the witness, so it was not notified."
                ),
                _ => format!("{client} was asked to move to node {}.", body.to),
            })
        }
        Action::MoveShare { share } => {
            let body = ShareMove {
                share: share.clone(),
                to: destination(fields)?,
                client: None,
            };
            let _: NotifyResult = api.call(PostWitnessMoveShare(&body)).await?;
            Ok(format!(
                "Node {} owns {share} now; its clients move there.",
                body.to
            ))
        }
        Action::Close { id, .. } => {
            let body = Ending {
                ids: vec![id.clone()],
                ..Ending::default()
            };
            let _: Ended = api.call(PostHandlesClose(&body)).await?;
            Ok("The handle is closed.".to_owned())
        }
        Action::LogOff { client } => {
            let body = Ending {
                filter: Filter {
                    client: Some(client.clone()),
                    ..Filter::default()
                },
                ..Ending::default()
            };
            let ended: Ended = api.call(PostSessionsClose(&body)).await?;
            Ok(of_ended(client, ended))
        }
        Action::Block { client } => {
            let body = BlockRequest {
                client: client.clone(),
                reason: fields.get("reason").cloned().unwrap_or_default(),
            };
            let ended: Ended = api.call(PostClientsBlock(&body)).await?;
            Ok(format!("{client} is blocked. {}", of_ended(client, ended)))
        }
        Action::Unblock { client } => unblock(api, client).await,
    }
}

async fn confirm_dead(api: &Api, node: u64) -> Result<String, Failed> {
    let body = NodeWord { id: node };
    let _: Done = api.call(PostNodesConfirmDead(&body)).await?;
    Ok(format!(
        "Node {node} is declared dead: its handles and floating IPs go to the other nodes."
    ))
}

async fn drain(api: &Api, node: u64, on: bool) -> Result<String, Failed> {
    let body = Drain {
        id: node,
        on,
        wait_s: 0,
    };
    let drained: Drained = api.call(PostNodesDrain(&body)).await?;
    Ok(match (on, drained.safe_to_stop) {
        (false, _) => format!("Node {node} is back in service."),
        _ if !drained.risks.is_empty() => {
            format!("Do not stop node {node}: {}.", drained.risks.join("; "))
        }
        (true, true) => format!("Node {node} has no clients left and can be stopped."),
        (true, false) => format!(
            "Node {node} has asked its clients to move. Remaining: {}. The overview shows the progress.",
            count(drained.handles, "handle")
        ),
    })
}

fn of_ended(client: &str, ended: Ended) -> String {
    format!(
        "{} and {} of {client} were closed.",
        count(ended.sessions, "session"),
        count(ended.handles, "handle")
    )
}

fn destination(fields: &Fields) -> Result<u64, Failed> {
    let to = fields.get("to").and_then(|to| to.parse().ok());
    to.ok_or_else(|| Failed {
        status: StatusCode::BAD_REQUEST,
        text: "choose a node".to_owned(),
    })
}

async fn acknowledge(api: &Api, fields: &Fields) -> Result<String, Failed> {
    let shown = fields.get(INCIDENTS).and_then(|count| count.parse().ok());
    let incidents = Some(shown.unwrap_or_default());
    let done = api
        .call(PostFailoversAcknowledge(&Acknowledgement { incidents }))
        .await?;
    Ok(format!(
        "Acknowledged crashes: {}. Acknowledged lost handles: {}.",
        done.crashes, done.lost_handles
    ))
}

async fn unblock(api: &Api, client: &str) -> Result<String, Failed> {
    let body = BlockRequest {
        client: client.to_owned(),
        reason: String::new(),
    };
    api.call(PostClientsUnblock(&body)).await?;
    Ok(format!("{client} is unblocked."))
}
