//! The demo's fence: it kills a node of its own that blocks files, and confirms its death. That is
//! what an operator does with the power switch.

use admin_api::{nodes::NodeWord, routes::PostNodesConfirmDead, status::Status};
use holdfast_base::{data::identity, exit::Failure};

use super::{READY_MAX, ask, children::Children, layout::NodePlan};

/// Fences the nodes that `status` of the node `asked` names. Returns a line for each.
pub(super) async fn run(
    (asked, status): (&NodePlan, &Status),
    plans: &[NodePlan],
    children: &mut Children,
) -> Vec<String> {
    let is_unfenced = |id: u64| {
        let mut nodes = status.nodes.iter();
        nodes.any(|node| node.id == id && node.fence_failure.is_some())
    };
    let mut lines = Vec::new();
    if status.nodes.iter().all(|node| node.fence_failure.is_none()) {
        return lines;
    }
    // A node that was started by hand is not the demo's to kill.
    for plan in plans {
        let id = identity::load(&plan.config.data_dir).map(|own| own.node_id);
        if let Ok(id) = id
            && is_unfenced(id)
            && children.pid(plan.number).is_some()
        {
            let number = plan.number;
            lines.push(match fence(asked, number, id, children).await {
                Ok(()) => format!("node {number} did not respond, and was fenced"),
                Err(failure) => format!("node {number} is not fenced: {}", failure.message),
            });
        }
    }
    lines
}

async fn fence(
    asked: &NodePlan,
    number: u8,
    id: u64,
    children: &mut Children,
) -> Result<(), Failure> {
    children.kill(number).await?;
    let confirmed = ask(asked, PostNodesConfirmDead(&NodeWord { id }), READY_MAX).await;
    confirmed.map(drop)
}
