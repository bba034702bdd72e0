//! Open handles by class, who waits for whom, what clients were told to give up.

use admin_api::{
    in_use::{Activity, BreakView, Filter, HandleView},
    nodes::NodeCondition,
    routes::{GetHandles, GetNodes, GetStatus},
};
use axum::http::StatusCode;
use maud::{Html, html};

use super::{Section, action, clock};
use crate::api::{Api, Failed};

/// Handles that are listed; the filter finds the others.
const HANDLES_MAX: usize = 200;

pub(super) async fn sections(
    api: &Api,
    filter: &Filter,
    node_name: Option<&str>,
) -> Result<Vec<Section>, Failed> {
    let node = match node_name {
        Some(name) => Some(id_of(api, name).await?),
        None => filter.node,
    };
    let limited = Filter {
        node,
        limit: Some(HANDLES_MAX),
        ..filter.for_search()
    };

    let (activity, nodes, handles) = tokio::join!(
        api.activity(),
        api.call(GetNodes),
        api.call(GetHandles(&limited)),
    );
    let (activity, nodes) = (activity?, nodes?);
    let is_operator = api.is_operator();
    Ok(vec![
        Section::new("classes", classes(&activity)),
        Section::new("waits", waits(&nodes, is_operator)),
        Section::new("breaks", breaks(&activity.breaks)),
        // Typed in, and so never changed from here.
        Section::new("filter", form(filter, node_name)),
        Section::new("handles", list(&handles?, is_operator)),
    ])
}

async fn id_of(api: &Api, name: &str) -> Result<u64, Failed> {
    let nodes = api.call(GetStatus).await?.nodes;
    // The overview shows a node as `fs2 (2)`.
    let wanted = name.split(" (").next().unwrap_or(name).to_lowercase();
    let found = nodes.iter().find(|it| it.name.to_lowercase() == wanted);
    found.map(|it| it.id).ok_or_else(|| Failed {
        status: StatusCode::NOT_FOUND,
        text: format!(
            "there is no node {name}; the nodes are {}",
            Vec::from_iter(nodes.iter().map(|it| &*it.name)).join(", ")
        ),
    })
}

fn classes(activity: &Activity) -> Html {
    let classes = [
        (
            "Persistent",
            activity.persistent,
            "survive the failure of a node or of the whole cluster",
        ),
        (
            "Durable",
            activity.durable,
            "survive the loss of a connection",
        ),
        (
            "Volatile",
            activity.volatile,
            "closed with their connection",
        ),
        (
            "Disconnected",
            activity.away,
            "wait for their client to reconnect",
        ),
        (
            "Leases",
            activity.leases,
            "permissions of clients to cache files",
        ),
    ];
    html! {
        dl .numbers {
            @for (name, number, what) in classes {
                div title=(what) { dt { (name) } dd { (number) } }
            }
        }
    }
}

/// Requests that wait for other clients.
pub(super) fn waits(nodes: &[NodeCondition], is_operator: bool) -> Html {
    let mut waits: Vec<_> = nodes.iter().flat_map(|node| &node.waits).collect();
    waits.sort_by_key(|wait| std::cmp::Reverse(wait.waits_s));
    html! {
        @if !waits.is_empty() {
            h2 { "Blocked requests" }
            table {
                thead {
                    tr { th { "Waits" } th { "For" } th { "Blocked by" } th { "Since" } }
                }
                tbody {
                    @for wait in waits {
                        tr {
                            th scope="row" data-label="Waits" {
                                (wait.user) " " span .quiet { (wait.client) }
                            }
                            td data-label="For" {
                                (wait.command) " of " (wait.path) " on " (wait.share)
                            }
                            td data-label="Blocked by" {
                                @for holder in &wait.holders {
                                    span .holder {
                                        (holder.user) " " span .quiet { (holder.client) } " "
                                        @if is_operator {
                                            (action("close", &[
                                                ("id", &holder.handle),
                                                ("share", &wait.share),
                                                ("path", &wait.path),
                                            ], "Close …"))
                                        }
                                    }
                                }
                            }
                            td data-label="Since" { (wait.waits_s) " s" }
                        }
                    }
                }
            }
        }
    }
}

fn breaks(breaks: &[BreakView]) -> Html {
    html! {
        @if !breaks.is_empty() {
            h2 { "Lease breaks" }
            p .quiet { "These clients were asked to write back and release their caches." }
            table {
                thead { tr { th { "Client" } th { "File" } th { "From" } th { "To" } } }
                tbody {
                    @for entry in breaks {
                        tr {
                            th scope="row" data-label="Client" {
                                (entry.user) " " span .quiet { (entry.client) }
                            }
                            td data-label="File" { (entry.path) " on " (entry.share) }
                            td data-label="From" { (entry.from) }
                            td data-label="To" { (entry.to) }
                        }
                    }
                }
            }
        }
    }
}

fn form(filter: &Filter, node_name: Option<&str>) -> Html {
    let node = (filter.node.map(|node| node.to_string())).or(node_name.map(str::to_owned));
    let fields = [
        ("user", "User", &filter.user),
        ("client", "Client", &filter.client),
        ("share", "Share", &filter.share),
        ("path", "Path", &filter.path),
        ("node", "Node", &node),
    ];
    html! {
        h2 { "Handles" }
        form .filter method="get" action="/handles" {
            @for (name, label, value) in fields {
                label { (label) input name=(name) value=[value.as_deref()]; }
            }
            label .check {
                input type="checkbox" name="away" value="true" checked[filter.away]; "Disconnected"
            }
            button { "Show" }
        }
    }
}

fn list(handles: &[HandleView], is_operator: bool) -> Html {
    html! {
        @if handles.is_empty() {
            p .quiet { "No handle matches." }
        } @else {
            table {
                thead {
                    tr {
                        th { "File" } th { "Share" } th { "User" } th { "Client" } th { "At" }
                        th { "Class" } th { "Since" }
                        @if is_operator { th { "Actions" } }
                    }
                }
                tbody { @for handle in handles { (of_handle(handle, is_operator)) } }
            }
            @if handles.len() >= HANDLES_MAX {
                p .quiet { "The first " (HANDLES_MAX) " are shown." }
            }
        }
    }
}

fn of_handle(handle: &HandleView, is_operator: bool) -> Html {
    html! {
        tr {
            th scope="row" data-label="File" {
                @if handle.path.is_empty() { "(the share itself)" } @else { (handle.path) }
                @if handle.locks > 0 { " " span .tag { (handle.locks) " locks" } }
            }
            td data-label="Share" { (handle.share) }
            td data-label="User" { (handle.user) }
            td data-label="Client" { (handle.client) }
            td data-label="At" {
                @match handle.node {
                    Some(node) => { "node " (node) }
                    None => span .state .doubtful { "away" }
                }
            }
            td data-label="Class" { (handle.class) }
            td data-label="Since" { (clock(&handle.since)) }
            @if is_operator {
                td data-label="Actions" {
                    (action("close", &[
                        ("id", &handle.id),
                        ("share", &handle.share),
                        ("path", &handle.path),
                    ], "Close …"))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use admin_api::in_use::{HolderView, WaitView};

    use super::*;

    #[test]
    fn who_waits_for_whom_is_told_with_the_way_out() {
        let wait = |waits_s| WaitView {
            user: "ann".to_owned(),
            command: "CREATE".to_owned(),
            path: "<b>.docx".to_owned(),
            share: "docs".to_owned(),
            waits_s,
            holders: vec![HolderView {
                user: "bob".to_owned(),
                client: "192.0.2.9:5".to_owned(),
                handle: "0x7".to_owned(),
            }],
            ..WaitView::default()
        };
        let node = NodeCondition {
            waits: vec![wait(1), wait(30)],
            ..NodeCondition::default()
        };
        let text = waits(&[node], true).into_string();
        assert!(
            text.contains("&lt;b&gt;.docx") && !text.contains("<b>"),
            "{text}"
        );
        assert!(
            text.contains("/do/close?id=0x7&amp;share=docs&amp;path=%3Cb%3E.docx"),
            "{text}"
        );
        assert!(
            text.find("30 s") < text.find("1 s"),
            "the longest is first: {text}"
        );
        assert!(waits(&[], true).into_string().is_empty());
    }
}
