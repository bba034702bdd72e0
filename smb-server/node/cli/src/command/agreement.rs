//! `status --all`: each node's own view of the cluster, and where the views differ.

use std::collections::BTreeMap;

use admin_api::{
    nodes::{BEHIND_MAX, NodeCondition},
    routes::{GetNodes, GetStatus},
    status::Status,
};
use holdfast_base::exit::{Failure, UNAVAILABLE};
use serde::Serialize;

use crate::{
    client::AdminClient,
    command::{
        args::LookArgs,
        output::{say, say_json},
    },
};

/// The output with `--json`.
#[derive(Debug, Serialize)]
struct Agreement {
    agree: bool,
    differences: Vec<String>,
    nodes: Vec<NodeCondition>,
}

/// Asks one node, which asks the others.
pub(super) fn run(args: &LookArgs) -> Result<(), Failure> {
    let nodes = of_all_nodes(&AdminClient::of(&args.at)?)?.1;
    let differences = differences(&nodes);
    let agreement = Agreement {
        agree: differences.is_empty(),
        differences,
        nodes,
    };
    if args.json {
        say_json(&agreement)?;
    } else {
        say("NODE  SERVING  LEADER  TERM    APPLIED  LEVEL  PROGRAM  LIVE NODES");
        agreement.nodes.iter().for_each(|node| say(&row(node)));
        if agreement.agree {
            say("the nodes agree");
        }
    }
    if agreement.agree {
        return Ok(());
    }
    let differences = agreement.differences.join("; ");
    Err(Failure::new(
        UNAVAILABLE,
        format!("{differences}; if this persists, run `holdfast doctor`"),
    ))
}

/// The asked node's status, and a condition for each node, also for those that are down.
pub(super) fn of_all_nodes(client: &AdminClient) -> Result<(Status, Vec<NodeCondition>), Failure> {
    let mut nodes: Vec<NodeCondition> = client.call(GetNodes)?;
    let status: Status = client.call(GetStatus)?;
    for known in &status.nodes {
        if nodes.iter().all(|node| node.node != known.id) {
            nodes.push(NodeCondition {
                node: known.id,
                error: Some("it is down".to_owned()),
                ..NodeCondition::default()
            });
        }
    }
    nodes.sort_by_key(|node| node.node);
    Ok((status, nodes))
}

fn row(node: &NodeCondition) -> String {
    if let Some(error) = &node.error {
        return format!("{:<4}  {error}", node.node);
    }
    format!(
        "{:<4}  {:<7}  {:<6}  {:>4}  {:>9}  {:>5}  {:<7}  {}",
        node.node,
        if node.serving { "yes" } else { "NO" },
        ids(node.leader.as_slice()),
        node.term,
        node.applied,
        node.level,
        node.program,
        ids(&node.live_nodes)
    )
}

fn ids(nodes: &[u64]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    let each: Vec<String> = nodes.iter().map(u64::to_string).collect();
    each.join(",")
}

fn differences(nodes: &[NodeCondition]) -> Vec<String> {
    let newest = nodes.iter().map(|node| node.applied).max().unwrap_or(0);
    let of_one = |node: &NodeCondition| {
        let (id, behind) = (node.node, newest - node.applied);
        match &node.error {
            Some(error) => Some(format!("node {id} does not answer: {error}")),
            None if !node.serving => Some(format!("node {id} is out of service")),
            None => (behind > BEHIND_MAX).then(|| format!("node {id} is {behind} entries behind")),
        }
    };
    let compared = [
        compare(nodes, "leader", |node| ids(node.leader.as_slice())),
        compare(nodes, "term", |node| node.term.to_string()),
        compare(nodes, "live nodes", |node| ids(&node.live_nodes)),
        compare(nodes, "format level", |node| node.level.to_string()),
        compare(nodes, "program", |node| node.program.clone()),
    ];
    nodes.iter().map(of_one).chain(compared).flatten().collect()
}

/// The values of one subject with their nodes, if there are several.
fn compare(
    nodes: &[NodeCondition],
    subject: &str,
    value: fn(&NodeCondition) -> String,
) -> Option<String> {
    let mut by_value: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.error.is_none()) {
        by_value.entry(value(node)).or_default().push(node.node);
    }
    let views: Vec<String> = (by_value.iter())
        .map(|(value, nodes)| format!("{value} at node {}", ids(nodes)))
        .collect();
    (views.len() > 1).then(|| format!("{subject}: {}", views.join(" but ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_name_their_nodes() {
        let mut nodes = [1, 2, 3].map(|node| NodeCondition {
            node,
            serving: true,
            leader: Some(1),
            applied: 50_000 + node,
            ..NodeCondition::default()
        });
        assert_eq!(differences(&nodes), [""; 0]);
        (nodes[2].leader, nodes[2].applied) = (None, 2);
        assert_eq!(
            differences(&nodes),
            [
                "node 3 is 50000 entries behind",
                "leader: 1 at node 1,2 but none at node 3"
            ]
        );
        nodes[2].error = Some("it is down".to_owned());
        assert_eq!(differences(&nodes), ["node 3 does not answer: it is down"]);
    }
}
