//! The busiest and the slowest files, clients and users.

use admin_api::{
    routes::GetTop,
    top::{IoRate, OfTop, TopOrder, TopView},
};
use maud::{Html, html};

use super::{Section, bytes, table, text};
use crate::api::{Api, Failed};

/// Each order with its word in an address, and its label.
pub(super) const ORDERS: [(TopOrder, &str, &str); 3] = [
    (TopOrder::Iops, "iops", "Most requests"),
    (TopOrder::Throughput, "throughput", "Most data"),
    (TopOrder::Latency, "latency", "Slowest"),
];

/// The query that chooses an order.
pub(super) fn query(order: TopOrder) -> String {
    let words = ORDERS.iter().filter(|(known, ..)| *known == order);
    words.map(|(_, word, _)| format!("?sort={word}")).collect()
}

pub(super) async fn sections(api: &Api, order: TopOrder) -> Result<Vec<Section>, Failed> {
    let top: TopView = api.call(GetTop(&OfTop { sort: order })).await?;
    Ok(vec![Section::new("top", markup(&top, order))])
}

fn markup(top: &TopView, chosen: TopOrder) -> Html {
    html! {
        p .quiet {
            "Reads and writes of the last few seconds. Queue is a request's time in Holdfast, and "
            "storage its time in the file system."
        }
        p {
            @for (order, _, label) in ORDERS {
                @if order == chosen { strong { (label) } }
                @else { a .action href={ "/top" (query(order)) } { (label) } }
                " "
            }
        }
        h2 { "Files" } (list("File", &top.files))
        h2 { "Clients" } (list("Client", &top.clients))
        h2 { "Users" } (list("User", &top.users))
    }
}

fn list(subject: &str, rates: &[IoRate]) -> Html {
    let row = |rate: &IoRate| {
        let nodes: Vec<String> = rate.nodes.iter().map(u64::to_string).collect();
        [
            text(&rate.name),
            html! { @if subject == "File" { (rate.client) } },
            text(format!("node {}", nodes.join(", "))),
            text(format!("{:.0}", rate.iops().ceil())),
            text(format!("{}/s", bytes(rate.read_bytes))),
            text(format!("{}/s", bytes(rate.written_bytes))),
            text(format!("{:.1}", rate.depth)),
            text(format!("{:.2} ms", rate.queue_ms)),
            match rate.stalled {
                true => html! { strong { "stalled" } },
                false => text(format!("{:.2} ms", rate.storage_ms)),
            },
        ]
    };
    let columns = [
        subject, "Client", "At", "IOPS", "Read", "Written", "Depth", "Queue", "Storage",
    ];
    table(
        columns,
        rates.iter().map(row),
        "Nothing is read or written.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_beside_its_figures() {
        let disk = IoRate {
            name: r"vms\<b>.vhdx".to_owned(),
            writes: 419.2,
            storage_ms: 21.5,
            ..IoRate::default()
        };
        let top = TopView {
            files: vec![disk],
            ..TopView::default()
        };
        let page = markup(&top, TopOrder::Latency).into_string();
        for words in [
            r"vms\&lt;b&gt;.vhdx",
            ">420<",
            "21.50 ms",
            "<strong>Slowest",
        ] {
            assert!(page.contains(words), "{words}: {page}");
        }
    }
}
