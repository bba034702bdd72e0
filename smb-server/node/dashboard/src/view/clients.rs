//! Connected clients by node, blocked ones, and registrations at the witness.

use admin_api::{
    in_use::{Activity, BlockView, ClientView, Filter, SessionView},
    routes::{GetClientsBlocked, GetSessions, GetWitness},
    witness::Found,
};
use maud::{Html, html};

use super::{Key, Listing, Section, action, clock, some_names, text};
use crate::api::{Api, Failed};

/// The page shows no more sessions.
const SESSIONS_MAX: usize = 100;

pub(super) async fn sections(api: &Api, listing: &Listing) -> Result<Vec<Section>, Failed> {
    let sessions = Filter {
        limit: Some(SESSIONS_MAX),
        ..Filter::default()
    };
    let (activity, sessions, blocks, witness) = tokio::join!(
        api.activity(),
        api.call(GetSessions(&sessions)),
        api.call(GetClientsBlocked),
        api.call(GetWitness),
    );
    let is_operator = api.is_operator();
    Ok(vec![
        listing.search(),
        Section::new("clients", of_clients(listing, &activity?, is_operator)),
        Section::new("sessions", of_sessions(&sessions?)),
        Section::new("blocked", of_blocks(&blocks?, is_operator)),
        Section::new("witness", of_witness(&witness?, is_operator)),
    ])
}

fn of_clients(listing: &Listing, activity: &Activity, is_operator: bool) -> Html {
    let shown = activity.clients.len();
    let columns = [
        "Client", "Users", "At", "Sessions", "Handles", "Away", "Actions",
    ];
    let keys = |it: &ClientView| {
        let [sessions, handles, away] =
            [it.sessions, it.handles, it.away].map(|count| Key::Number(count as u64));
        let node = it
            .nodes
            .first()
            .map_or(Key::None, |node| Key::Number(*node));
        [
            Key::text(&it.client),
            Key::text(it.users.join(" ")),
            node,
            sessions,
            handles,
            away,
            Key::None,
        ]
    };
    let table = ("clients", columns, "No client is connected.");
    html! {
        @if activity.clients_all > shown {
            p .quiet { "The " (shown) " clients with the most handles, of " (activity.clients_all) "." }
        }
        (listing.table(table, &activity.clients, keys, |it| of_client(it, is_operator)))
    }
}

fn of_client(client: &ClientView, is_operator: bool) -> [Html; 7] {
    let nodes: Vec<String> = client.nodes.iter().map(u64::to_string).collect();
    let address = client.client.as_str();
    [
        text(address),
        some_names(&client.users),
        html! { @if nodes.is_empty() { "–" } @else { "node " (nodes.join(", ")) } },
        text(client.sessions),
        html! { a href={ "/handles?client=" (admin_api::escaped(address)) } { (client.handles) } },
        text(client.away),
        html! {
            @if is_operator {
                (action("log-off", &[("client", address)], "Close sessions …")) " "
                (action("block", &[("client", address)], "Block …"))
            }
        },
    ]
}

fn of_sessions(sessions: &[SessionView]) -> Html {
    let known = sessions
        .iter()
        .filter_map(|s| Some((s, s.protocol.as_ref()?)));
    html! {
        @if !sessions.is_empty() {
            h2 { "Sessions" }
            @if sessions.len() == SESSIONS_MAX {
                p .quiet { "The first " (SESSIONS_MAX) ". " code { "holdfast sessions" } " lists all." }
            }
            table {
                thead {
                    tr {
                        th { "Client" } th { "User" } th { "At" } th { "SMB" } th { "Transport" }
                        th { "Channels" } th { "Signing" } th { "Encryption" }
                    }
                }
                tbody {
                    @for (session, with) in known {
                        tr {
                            th scope="row" data-label="Client" { (session.client) }
                            td data-label="User" { (session.user) }
                            td data-label="At" { "node " (session.node) }
                            td data-label="SMB" { (with.dialect) }
                            td data-label="Transport" { (with.transports.join(", ").to_uppercase()) }
                            td data-label="Channels" { (with.channels) }
                            td data-label="Signing" { (with.signing.as_deref().unwrap_or("optional")) }
                            td data-label="Encryption" { @if with.encrypted { "required" } @else { "optional" } }
                        }
                    }
                }
            }
        }
    }
}

fn of_blocks(blocks: &[BlockView], is_operator: bool) -> Html {
    html! {
        @if !blocks.is_empty() {
            h2 { "Blocked" }
            table {
                thead {
                    tr {
                        th { "Addresses" } th { "Why" } th { "Since" }
                        @if is_operator { th { "Actions" } }
                    }
                }
                tbody {
                    @for block in blocks {
                        tr {
                            th scope="row" data-label="Addresses" { (block.client) }
                            td data-label="Why" { (block.reason) }
                            td data-label="Since" { (clock(&block.since)) }
                            @if is_operator {
                                td data-label="Actions" {
                                    (action("unblock", &[("client", &block.client)], "Unblock …"))
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn of_witness(found: &Found, is_operator: bool) -> Html {
    html! {
        h2 { "Witness registrations" }
        @if found.registrations.is_empty() {
            p .quiet {
                "None. Windows clients of continuously available shares register here to be notified when their node fails."
            }
        } @else {
            table {
                thead {
                    tr {
                        th { "Client" } th { "Registered at" } th { "Uses" } th { "Share" }
                        th { "State" }
                        @if is_operator { th { "Actions" } }
                    }
                }
                tbody {
                    @for entry in &found.registrations {
                        tr {
                            th scope="row" data-label="Client" { (entry.client) }
                            td data-label="Registered at" { "node " (entry.node) }
                            td data-label="Uses" { (entry.address) }
                            td data-label="Share" { (entry.share.as_deref().unwrap_or("–")) }
                            td data-label="State" { (entry.state) }
                            @if is_operator {
                                td data-label="Actions" {
                                    (action("move", &[("client", &entry.client)], "Move …"))
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
