//! One look: whether everything is well; if not, what it is, who is affected, what to do.

use admin_api::{in_use::Activity, nodes::NodeCondition, status::Status};
use maud::{Markup, html};

/// Free bytes of a data directory below which an operator should look.
const DISK_BYTES_LOW: u64 = 512 << 20;
/// Days of a certificate below which it was not renewed as it should be.
const CERTIFICATE_DAYS_LOW: i64 = 30;
/// Entries by which a node may be behind for a moment.
const LAG_ENTRIES_HIGH: u64 = 10_000;
/// A client that waits for another one for longer has a user who notices.
const WAIT_S_LONG: u64 = 10;

/// How much something matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Weight {
    /// Clients are not served as they should be, or the next fault would cost something.
    Bad,
    /// To be looked at.
    Doubtful,
}

/// Something that is not as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Matter {
    pub(crate) weight: Weight,
    /// What it is, and what to do where the API says so.
    pub(crate) what: String,
    /// The affected clients; empty where they are not known.
    pub(crate) who: String,
    /// What to do; empty where `what` says it.
    pub(crate) cure: String,
}

impl Matter {
    fn bad(what: String, who: String, cure: &str) -> Self {
        Self {
            weight: Weight::Bad,
            what,
            who,
            cure: cure.to_owned(),
        }
    }

    fn doubtful(what: String, who: String, cure: &str) -> Self {
        Self {
            weight: Weight::Doubtful,
            ..Self::bad(what, who, cure)
        }
    }
}

/// What the verdict is made from.
pub(crate) struct Facts<'a> {
    pub(crate) status: &'a Status,
    pub(crate) nodes: &'a [NodeCondition],
    pub(crate) activity: &'a Activity,
}

/// Everything that is not as it should be, what matters most first.
pub(crate) fn matters(facts: &Facts<'_>) -> Vec<Matter> {
    let status = facts.status;
    let mut found: Vec<Matter> = Vec::new();
    // The problem of the whole cluster is the first line of the node's own list.
    found.extend(status.attention.iter().map(|text| {
        let is_problem = status.problem.as_ref() == Some(text);
        let who = if is_problem {
            "all clients".to_owned()
        } else {
            String::new()
        };
        Matter {
            weight: if is_problem {
                Weight::Bad
            } else {
                Weight::Doubtful
            },
            what: text.clone(),
            who,
            cure: String::new(),
        }
    }));
    found.extend(of_nodes(facts));
    found.extend(of_shares(facts));
    found.extend(of_waits(facts));
    found.sort_by_key(|matter| matter.weight);
    found
}

fn clients(count: usize) -> String {
    match count {
        0 => "no client".to_owned(),
        1 => "1 client".to_owned(),
        _ => format!("{count} clients"),
    }
}

fn of_nodes(facts: &Facts<'_>) -> Vec<Matter> {
    let (status, mut found) = (facts.status, Vec::new());
    for node in &status.nodes {
        let name = format!("Node {} ({})", node.id, node.name);
        match node.state.as_str() {
            _ if node.fence_failure.is_some() => found.push(Matter::bad(
                format!("{name} is silent and cannot be fenced"),
                format!("{} handles are blocked", node.opens),
                "repair the fence, or switch the machine off and confirm that it is dead",
            )),
            "down" => {
                let away = facts.activity.away;
                let who = match away {
                    0 => "its clients are served by the other nodes".to_owned(),
                    1 => "1 handle waits for its client".to_owned(),
                    _ => format!("{away} handles wait for their clients"),
                };
                let cure = "start it there: systemctl start holdfast; its log says why it ended";
                found.push(Matter::bad(format!("{name} is down"), who, cure));
            }
            "draining" => found.push(Matter::doubtful(
                format!("{name} is drained"),
                format!("{} handles are still there", node.opens),
                "let it serve again when its maintenance has ended",
            )),
            _ => {}
        }
    }
    let newest = facts.nodes.iter().map(|node| node.applied).max();
    for node in facts.nodes {
        let (id, own) = (node.node, node.node == status.node);
        if let Some(because) = &node.error {
            let cure = "look at the network between the nodes";
            let what = format!("Node {id} tells nothing of itself: {because}");
            found.push(Matter::doubtful(what, String::new(), cure));
            continue;
        }
        let behind = newest.unwrap_or_default() - node.applied;
        if behind > LAG_ENTRIES_HIGH {
            let cure = "look at the load and the disk of that machine";
            let what = format!("Node {id} is {behind} entries behind the others");
            found.push(Matter::doubtful(what, String::new(), cure));
        }
        // The asked node says the same of itself, among what needs attention.
        if let Some(free) = node.disk_free_bytes.filter(|free| *free < DISK_BYTES_LOW)
            && !own
        {
            let what = format!("Node {id} has {} MiB left for its records", free >> 20);
            let who = "its clients, when the disk is full".to_owned();
            found.push(Matter::bad(
                what,
                who,
                "make room on the disk of its data directory",
            ));
        }
        if let Some(days) = node
            .certificate_days
            .filter(|days| *days < CERTIFICATE_DAYS_LOW)
            && !own
        {
            let what = format!("The certificate of node {id} expires in {days} days");
            let cure = "holdfast certificate show says why it was not renewed";
            found.push(Matter::doubtful(what, String::new(), cure));
        }
    }
    found
}

fn of_shares(facts: &Facts<'_>) -> Vec<Matter> {
    let view = |trouble: &admin_api::shares::TroubleView| {
        let used = facts.activity.shares.iter();
        let used = used.filter(|share| share.share == trouble.share);
        let count = used.map(|share| share.clients).sum();
        let what = format!(
            "Share {} at node {}: {}",
            trouble.share, trouble.node, trouble.text
        );
        let cure = "look at the share's mount on that node";
        if trouble.served {
            Matter::doubtful(what, clients(count), cure)
        } else {
            Matter::bad(what, clients(count), cure)
        }
    };
    facts.status.troubles.iter().map(view).collect()
}

fn of_waits(facts: &Facts<'_>) -> Vec<Matter> {
    let waits = facts.nodes.iter().flat_map(|node| &node.waits);
    let long = waits.filter(|wait| wait.waits_s >= WAIT_S_LONG);
    long.map(|wait| {
        let holders: Vec<&str> = wait.holders.iter().map(|h| h.client.as_str()).collect();
        let what = format!(
            "{} waits for {} s for {} on {}, which {} has",
            wait.client,
            wait.waits_s,
            wait.path,
            wait.share,
            holders.join(", ")
        );
        let cure = "close the handle that is in the way if its client has gone";
        Matter::doubtful(what, wait.user.clone(), cure)
    })
    .collect()
}

/// The list, or that there is nothing on it.
pub(crate) fn markup(matters: &[Matter]) -> Markup {
    html! {
        @if matters.is_empty() {
            p .verdict .good { "All is well" }
        } @else {
            p .verdict .bad[matters[0].weight == Weight::Bad]
                .doubtful[matters[0].weight == Weight::Doubtful] {
                @if matters.len() == 1 { "One thing needs attention" }
                @else { (matters.len()) " things need attention" }
            }
            ul .matters {
                @for matter in matters {
                    li .bad[matter.weight == Weight::Bad] {
                        strong { (matter.what) }
                        @if !matter.who.is_empty() { span { "Affected: " (matter.who) } }
                        @if !matter.cure.is_empty() { span { "What to do: " (matter.cure) } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use admin_api::{in_use::ShareUse, shares::TroubleView};

    use super::*;
    use crate::view::tests::status;

    #[test]
    fn nothing_is_said_of_a_healthy_cluster() {
        let (status, activity) = (status(), Activity::default());
        let nodes = [NodeCondition {
            node: 2,
            disk_free_bytes: Some(1 << 40),
            certificate_days: Some(300),
            ..NodeCondition::default()
        }];
        let facts = Facts {
            status: &status,
            nodes: &nodes,
            activity: &activity,
        };
        assert_eq!(matters(&facts), []);
        assert!(markup(&[]).into_string().contains("All is well"));
    }

    #[test]
    fn a_dead_node_and_a_share_in_trouble_are_told_with_those_affected() {
        let (mut status, mut activity) = (status(), Activity::default());
        status.nodes[1].state = "down".to_owned();
        status.troubles = vec![TroubleView {
            share: "<script>".to_owned(),
            node: 1,
            served: true,
            trouble: "full".to_owned(),
            text: "its disk is full".to_owned(),
        }];
        activity.away = 3;
        activity.shares = vec![ShareUse {
            share: "<script>".to_owned(),
            clients: 2,
            ..ShareUse::default()
        }];
        let facts = Facts {
            status: &status,
            nodes: &[],
            activity: &activity,
        };
        let found = matters(&facts);
        assert_eq!(
            found.iter().map(|m| m.weight).collect::<Vec<_>>(),
            [Weight::Bad, Weight::Doubtful]
        );
        let text = markup(&found).into_string();
        for words in ["Node 2", "3 handles wait", "2 clients", "&lt;script&gt;"] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(!text.contains("<script>"), "{text}");
    }
}
