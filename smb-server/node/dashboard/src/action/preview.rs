//! What an action will do, and to whom.

use admin_api::{
    in_use::{ClientView, Filter, HandleView, SessionView},
    nodes::NodeWord,
    routes::{GetHandles, GetNodesDrain, GetSessions, GetStatus},
    status::{NodeState, Status},
};
use maud::{Html, html};

use super::{Action, INCIDENTS, Preview};
use crate::{
    api::{Api, Failed},
    verdict,
};

/// Handles that are shown; all are counted.
const HANDLES_SHOWN: usize = 20;
/// Handles that are counted.
const HANDLES_MAX: usize = 10_000;

/// What an action will do.
pub(super) async fn of(api: &Api, action: &Action) -> Result<Preview, Failed> {
    match action {
        Action::Acknowledge => acknowledge(api).await,
        Action::Drain { node, on: true } => drain(api, *node).await,
        Action::ConfirmDead { node } => Ok(Preview {
            title: format!("Confirm that node {node} is dead"),
            lines: vec![
                "Other nodes take over its files and floating IPs without fencing it.".to_owned(),
                "If its machine still runs, it can corrupt those files. Switch it off first."
                    .to_owned(),
            ],
            handles: Vec::new(),
            choice: html! {},
            button: "The machine is off",
        }),
        Action::Drain { node, on: false } => Ok(Preview {
            title: format!("Return node {node} to service"),
            lines: vec![
                "Clients can connect to it again. Clients that have moved stay on their current \
                 nodes."
                    .to_owned(),
            ],
            handles: Vec::new(),
            choice: html! {},
            button: "Return to service",
        }),
        Action::MoveClient { client } => Ok(Preview {
            title: format!("Move {client} to another node"),
            lines: vec![
                "The witness asks the client to move. Its handles stay open; its users notice a short pause."
                    .to_owned(),
            ],
            handles: Vec::new(),
            choice: destinations(api).await?,
            button: "Move",
        }),
        Action::MoveShare { share } => move_share(api, share).await,
        Action::Close { id, place } => close(api, id, place).await,
        Action::LogOff { client } => {
            let title = format!("Close the sessions of {client}");
            let what = "Its handles are closed, and data that it has cached is lost. It can log on \
                again immediately.";
            of_client(api, client, title, what, "Close the sessions").await
        }
        Action::Block { client } => {
            let title = format!("Block {client}");
            let what = "All nodes refuse the client until it is unblocked. Its handles are closed, and data that it has cached is lost.";
            let mut preview = of_client(api, client, title, what, "Block").await?;
            preview.choice = html! {
                label for="reason" { "Reason (shown to other operators)" }
                input #reason name="reason" maxlength="200";
            };
            Ok(preview)
        }
        Action::Unblock { client } => Ok(Preview {
            title: format!("Unblock {client}"),
            lines: vec!["All nodes accept the client again.".to_owned()],
            handles: Vec::new(),
            choice: html! {},
            button: "Unblock",
        }),
    }
}

/// The nodes that serve, to choose from.
async fn destinations(api: &Api) -> Result<Html, Failed> {
    let status: Status = api.call(GetStatus).await?;
    Ok(html! {
        label for="to" { "To node" }
        select #to name="to" {
            @for node in status.nodes.iter().filter(|node| node.state == NodeState::Up) {
                option value=(node.id) { (node.name) " (" (node.id) ")" }
            }
        }
    })
}

async fn drain(api: &Api, node: u64) -> Result<Preview, Failed> {
    let status: Status = api.call(GetStatus).await?;
    let activity = api.activity().await?;
    let at_node = Filter {
        node: Some(node),
        limit: Some(HANDLES_SHOWN),
        ..Filter::default()
    };
    let handles = api.call(GetHandles(&at_node)).await?;
    let clients = activity.clients.iter();
    let clients: Vec<&ClientView> = clients.filter(|c| c.nodes.contains(&node)).collect();
    let others = status.nodes.iter();
    let others = others.filter(|other| other.id != node && other.state == NodeState::Up);
    let others: Vec<&str> = others.map(|other| other.name.as_str()).collect();
    let opens = status.nodes.iter().find(|known| known.id == node);
    let opens = opens.map_or(0, |known| known.opens);
    let mut lines = vec![match (clients.len(), others.as_slice()) {
        (0, _) => "No client is connected to it.".to_owned(),
        (number, []) => format!(
            "{} cannot move: no other node is in service.",
            count(number, "client")
        ),
        (number, others) => format!(
            "Asked to move to {}: {} with {}.",
            others.join(" or "),
            count(number, "client"),
            count(opens, "handle")
        ),
    }];
    lines.push(
        "Windows clients of continuously available shares move immediately and keep their handles; other clients stay until the node stops."
            .to_owned(),
    );
    let risks = api
        .call(GetNodesDrain(&NodeWord { id: node }))
        .await?
        .consequences;
    lines.extend(
        risks
            .iter()
            .map(|risk| format!("Do not stop this node now: {risk}.")),
    );
    if status.leader == Some(node) {
        lines.push("This node is the leader: another node will be elected.".to_owned());
    }
    Ok(Preview {
        title: format!("Drain node {node}"),
        lines,
        handles,
        choice: html! {},
        button: "Drain",
    })
}

async fn move_share(api: &Api, share: &str) -> Result<Preview, Failed> {
    let activity = api.activity().await?;
    let used = activity.shares.iter().find(|used| used.share == share);
    let (clients, handles) = used.map_or((0, 0), |used| (used.clients, used.handles));
    Ok(Preview {
        title: format!("Move the share {share}"),
        lines: vec![format!(
            "{} with {} will move to the new owner node.",
            count(clients, "client"),
            count(handles, "handle")
        )],
        handles: Vec::new(),
        choice: destinations(api).await?,
        button: "Move",
    })
}

async fn close(api: &Api, id: &str, place: &Filter) -> Result<Preview, Failed> {
    let place = Filter {
        limit: Some(HANDLES_MAX),
        ..place.clone()
    };
    let mut handles: Vec<HandleView> = api.call(GetHandles(&place)).await?;
    handles.retain(|handle| handle.id == id);
    let line = match handles.first() {
        Some(handle) => format!(
            "{} loses the handle immediately: cached data is lost, and the application gets an \
             error.",
            handle.user
        ),
        None => "The handle is already closed.".to_owned(),
    };
    Ok(Preview {
        title: "Close a handle".to_owned(),
        lines: vec![line],
        handles,
        choice: html! {},
        button: "Close the handle",
    })
}

async fn of_client(
    api: &Api,
    client: &str,
    title: String,
    what: &str,
    button: &'static str,
) -> Result<Preview, Failed> {
    let filter = Filter {
        client: Some(client.to_owned()),
        limit: Some(HANDLES_MAX),
        ..Filter::default()
    };
    let mut handles: Vec<HandleView> = api.call(GetHandles(&filter)).await?;
    let sessions: Vec<SessionView> = api.call(GetSessions(&filter)).await?;
    let line = format!(
        "It has {} and {}.",
        count(sessions.len(), "session"),
        count(handles.len(), "handle")
    );
    handles.truncate(HANDLES_SHOWN);
    Ok(Preview {
        title,
        lines: vec![line, what.to_owned()],
        handles,
        choice: html! {},
        button,
    })
}

pub(super) fn count(number: usize, what: &str) -> String {
    match number {
        1 => format!("1 {what}"),
        _ => format!("{number} {what}s"),
    }
}

async fn acknowledge(api: &Api) -> Result<Preview, Failed> {
    let status: Status = api.call(GetStatus).await?;
    let incidents = status.findings.iter().filter(|it| verdict::is_incident(it));
    let mut lines: Vec<String> = incidents.map(|it| it.message.clone()).collect();
    lines.push("These findings and their alerts end. The failover records stay.".to_owned());
    Ok(Preview {
        title: "Acknowledge crashes and lost handles".to_owned(),
        lines,
        handles: Vec::new(),
        choice: html! { input type="hidden" name=(INCIDENTS) value=(status.incidents); },
        button: "Acknowledge",
    })
}
