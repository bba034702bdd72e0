//! Everything at one look.

use std::{cmp::Reverse, collections::BTreeSet};

use admin_api::{
    health::Finding,
    in_use::{Activity, ShareUse},
    load::OfLoad,
    nodes::{NodeCondition, ShareRate},
    routes::{GetEventsRecent, GetLoad, GetNodes, GetStatus},
    status::{NodeState, NodeView, Status},
};
use maud::{Html, html};

use super::{Section, action, bytes, edit, events, handles, shares};
use crate::{
    api::{Api, Failed},
    verdict,
};

/// Events that are shown here.
const EVENTS: usize = 8;
/// Shares that are shown here.
const SHARES: usize = 20;

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    let (status, nodes, activity, recent, load) = tokio::join!(
        api.call(GetStatus),
        api.call(GetNodes),
        api.activity(),
        api.call(GetEventsRecent),
        api.call(GetLoad(&OfLoad {
            cluster: true,
            last_s: Some(3600)
        })),
    );
    let (status, nodes, activity, mut recent) = (status?, nodes?, activity?, recent?);
    recent.truncate(EVENTS);
    let findings = &status.findings;
    let is_operator = api.is_operator();
    Ok(vec![
        Section::new("verdict", verdict::markup(findings, &activity, &nodes)),
        Section::new("incidents", incidents(findings, is_operator)),
        Section::new("readiness", verdict::readiness(&status.readiness)),
        Section::new("numbers", numbers(&status, &activity)),
        Section::new("nodes", of_nodes(&status, &nodes, is_operator)),
        Section::new("load", super::load::overview(&load?)),
        Section::new("shares", of_shares(&status, &nodes, &activity, is_operator)),
        Section::new("waits", handles::waits(&nodes, is_operator)),
        Section::new(
            "events",
            html! { h2 { "Last events" } (events::table(api, &recent)) },
        ),
    ])
}

fn numbers(status: &Status, activity: &Activity) -> Html {
    let numbers = [
        ("Clients", activity.clients_all, "/clients"),
        ("Sessions", status.sessions, "/clients"),
        ("Handles", status.opens, "/handles"),
        ("Disconnected handles", activity.away, "/handles?away=true"),
        ("Leases", activity.leases, "/handles"),
        ("Lease breaks", activity.breaks.len(), "/handles"),
    ];
    html! {
        dl .numbers {
            @for (name, number, to) in numbers {
                div { dt { (name) } dd { a href=(to) { (number) } } }
            }
        }
        p .quiet { "Cluster " strong { (status.net_name) } ", seen from node " (status.node) "." }
    }
}

fn of_nodes(status: &Status, nodes: &[NodeCondition], is_operator: bool) -> Html {
    let newest = nodes.iter().map(|node| node.applied).max();
    html! {
        h2 { "Nodes" }
        table {
            thead {
                tr {
                    th { "Node" } th { "State" } th { "Entries behind" } th { "Disk free" }
                    th { "Certificate" } th { "Connections" } th { "Handles" } th { "Traffic" }
                    @if is_operator { th { "Actions" } }
                }
            }
            tbody {
                @for node in &status.nodes {
                    @let told = nodes.iter().find(|told| told.node == node.id);
                    @let told = told.filter(|told| told.error.is_none());
                    (of_node(node, told, (status.leader, newest), is_operator))
                }
            }
        }
    }
}

fn of_node(
    node: &NodeView,
    told: Option<&NodeCondition>,
    (leader, newest): (Option<u64>, Option<u64>),
    is_operator: bool,
) -> Html {
    let id = node.id.to_string();
    let is_good = node.state == NodeState::Up && node.reach == "answers";
    let behind = told.map(|told| newest.unwrap_or_default() - told.applied);
    let free = told.and_then(|told| told.disk_free_bytes);
    let days = told.and_then(|told| told.certificate_days);
    html! {
        tr {
            th scope="row" data-label="Node" {
                a href={ "https://" (node.admin) "/" } { (node.name) }
                " " span .quiet { "(" (id) ")" }
            }
            td data-label="State" {
                span .state .good[is_good] .bad[node.state == NodeState::Down] .doubtful[!is_good] {
                    (node.state.word())
                }
                @if node.smb.is_empty() { " " span .tag { "voter only" } }
                @if leader == Some(node.id) { " " span .tag { "leader" } }
                @if !is_good && node.reach != "answers" { " " span .quiet { (node.reach) } }
            }
            td data-label="Entries behind" { (or_dash(behind)) }
            td data-label="Disk free" { (or_dash(free.map(bytes))) }
            td data-label="Certificate" { (or_dash(days.map(|days| format!("{days} days")))) }
            td data-label="Connections" { (or_dash(told.map(|told| told.connections))) }
            td data-label="Handles" { a href={ "/handles?node=" (id) } { (node.opens) } }
            td data-label="Traffic" { (or_dash(told.map(|told| rate(told.shares.iter())))) }
            @if is_operator {
                td data-label="Actions" {
                    @match node.state {
                        _ if node.fence_failure.is_some() => {
                            (action("confirm-dead", &[("node", &id)], "Confirm dead …"))
                        },
                        _ if node.smb.is_empty() => "–",
                        NodeState::Up => (action("drain", &[("node", &id)], "Drain …")),
                        NodeState::Draining => (action("undrain", &[("node", &id)], "Return to service …")),
                        _ => "–",
                    }
                }
            }
        }
    }
}

fn or_dash(value: Option<impl std::fmt::Display>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}

/// What moves each second.
fn rate<'a>(rates: impl Iterator<Item = &'a ShareRate>) -> String {
    let (mut operations, mut moved) = (0, 0);
    for rate in rates {
        operations += rate.operations;
        moved += rate.read_bytes + rate.written_bytes;
    }
    if operations == 0 {
        return "idle".to_owned();
    }
    format!("{operations}/s, {}/s", bytes(moved))
}

fn of_shares(
    status: &Status,
    nodes: &[NodeCondition],
    activity: &Activity,
    is_operator: bool,
) -> Html {
    let has_owners = activity.shares.iter().any(|share| share.owner.is_some());
    let mut shown: Vec<&ShareUse> = activity.shares.iter().collect();
    if shown.len() > SHARES {
        let troubled: BTreeSet<_> = status
            .troubles
            .iter()
            .filter(|it| !it.can_take_over)
            .map(|it| &it.share)
            .collect();
        shown.sort_by_key(|it| {
            Reverse((troubled.contains(&it.share), it.owner.is_some(), it.handles))
        });
        shown.truncate(SHARES);
    }
    html! {
        h2 { "Shares" }
        @if shown.len() < activity.shares.len() {
            p .quiet {
                "Shares with problems, asymmetric shares and the busiest come first. "
                a href="/shares" { "All " (activity.shares.len()) " shares" }
            }
        }
        @if activity.shares.is_empty() {
            p .quiet { "There are no shares. " @if is_operator { (edit("share-add", &[], "Add a share …")) } }
        } @else {
            table {
                thead {
                    tr {
                        th { "Share" } th { "State" } th { "Used" } th { "Clients" } th { "Handles" }
                        th { "Traffic" }
                        @if has_owners { th { "At" } }
                        @if has_owners && is_operator { th { "Actions" } }
                    }
                }
                tbody {
                    @for share in shown {
                        (of_share(share, status, nodes, (has_owners, is_operator)))
                    }
                }
            }
        }
    }
}

fn of_share(
    share: &ShareUse,
    status: &Status,
    nodes: &[NodeCondition],
    (has_owners, is_operator): (bool, bool),
) -> Html {
    let has_server =
        (status.nodes.iter()).any(|it| it.state != NodeState::Down && !it.smb.is_empty());
    let troubles = status.troubles.iter();
    let troubles: Vec<_> = troubles
        .filter(|t| t.share == share.share && !t.can_take_over)
        .collect();
    let rates = nodes.iter().flat_map(|node| &node.shares);
    let rates = rates.filter(|rate| rate.share == share.share);
    let handles = admin_api::in_use::Filter {
        share: Some(share.share.clone()),
        ..Default::default()
    };
    html! {
        tr {
            th scope="row" data-label="Share" {
                a href=(shares::address(&share.share)) { (share.share) }
                @if share.ca { " " span .tag title="Handles survive the failure of a \
                    node" { "CA" } }
                @if !share.comment.is_empty() { " " span .quiet { (share.comment) } }
            }
            td data-label="State" {
                @if !status.majority { span .state .bad { "not served: no quorum" } }
                @else if !has_server { span .state .bad { "not served: no file server is up" } }
                @else if troubles.is_empty() { span .state .good { "served" } }
                @for trouble in troubles {
                    span .state .bad[!trouble.served] .doubtful[trouble.served] {
                        "node " (trouble.node) ": " (trouble.text)
                    }
                }
            }
            td data-label="Used" { (shares::used(status.fullest_shares.iter().find(|space| space.share == share.share))) }
            td data-label="Clients" { (share.clients) }
            td data-label="Handles" { a href=(handles.applied_to("/handles")) { (share.handles) } }
            td data-label="Traffic" { (rate(rates)) }
            @if has_owners {
                td data-label="At" {
                    (or_dash(share.owner.map(|node| format!("node {node}"))))
                }
            }
            @if has_owners && is_operator {
                td data-label="Actions" {
                    @if share.owner.is_some() {
                        (action("move-share", &[("share", &share.share)], "Move …"))
                    }
                }
            }
        }
    }
}

fn incidents(findings: &[Finding], is_operator: bool) -> Html {
    html! {
        @if findings.iter().any(verdict::is_incident) {
            p {
                a.action href="/failovers" { "Show the failovers" } " "
                @if is_operator { (action("acknowledge", &[], "Acknowledge …")) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::tests::status;

    #[test]
    fn names_of_users_stay_text() {
        let name = "<script>alert(1)</script>\"'&";
        let activity = Activity {
            shares: vec![ShareUse {
                share: name.to_owned(),
                owner: Some(1),
                ..ShareUse::default()
            }],
            ..Activity::default()
        };
        let text = of_shares(&status(), &[], &activity, true).into_string();
        assert!(text.contains("&lt;script&gt;alert(1)"), "{text}");
        assert!(!text.contains("<script"), "{text}");
        // In a link it is a part of the address.
        assert!(
            text.contains("share=%3Cscript%3Ealert%281%29%3C%2Fscript%3E%22%27%26"),
            "{text}"
        );
    }

    #[test]
    fn without_a_quorum_no_share_is_served() {
        let state = |majority| {
            let status = Status {
                majority,
                ..status()
            };
            of_share(&ShareUse::default(), &status, &[], (false, false)).into_string()
        };
        assert!(state(true).contains(">served<") && !state(false).contains(">served<"));
    }

    #[test]
    fn viewers_get_no_actions() {
        let text = |is_operator| of_nodes(&status(), &[], is_operator).into_string();
        assert!(text(true).contains("/do/drain?node=2"));
        assert!(!text(false).contains("/do/"));
    }
}
