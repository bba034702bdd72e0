//! Searches the file audit logs of all nodes.

use admin_api::{
    escaped,
    file_audit::{FileAccess, FileAccesses, LIMIT_DEFAULT},
    routes::GetAuditFiles,
};
use maud::{Html, html};

use super::{Section, date, table, text};
use crate::{
    Fields,
    api::{Api, Failed},
};

/// The fields of a search, with their labels and examples.
const INPUTS: [(&str, &str, &str); 7] = [
    ("user", "User", ""),
    ("client", "Client", ""),
    ("share", "Share", ""),
    ("path", "Path contains", ""),
    ("operation", "Operation", "delete"),
    ("since", "From (UTC)", "2026-01-31"),
    ("until", "Until (UTC)", "2026-01-31T14:00"),
];

pub(super) async fn sections(api: &Api, fields: &Fields) -> Result<Vec<Section>, Failed> {
    api.require_operator()?;
    let typed = |name: &str| fields.get(name).map_or("", |text| text.trim());
    let is_denied = fields.contains_key("denied");
    let mut route = format!("{}?denied={is_denied}", GetAuditFiles::PATH);
    for (name, ..) in INPUTS.iter().filter(|(name, ..)| !typed(name).is_empty()) {
        route += &format!("&{name}={}", escaped(typed(name)));
    }
    let found = api.get(&route).await;
    let markup = html! {
        form .filter role="search" {
            @for (name, label, example) in INPUTS {
                label { (label) input id=(name) name=(name) value=(typed(name)) placeholder=(example); }
            }
            label .check { input type="checkbox" name="denied" checked[is_denied]; "Only refused access" }
            button { "Search" }
        }
        @match &found {
            Ok(found) => (results(found)),
            Err(failed) => p .bad role="alert" { (failed.text) },
        }
    };
    Ok(vec![Section::new("file-audit", markup)])
}

fn results(found: &FileAccesses) -> Html {
    let columns = ["Time", "User", "Operation", "Share", "Path", "Result"];
    let none = "No event matches. Only shares with the option audit record file access.";
    html! {
        @if found.events.len() >= LIMIT_DEFAULT {
            p .quiet { "The newest " (LIMIT_DEFAULT) " events. Narrow the search to see older ones." }
        }
        (table(columns, found.events.iter().rev().map(row), none))
    }
}

fn row(event: &FileAccess) -> [Html; 6] {
    [
        date(&event.time),
        html! { (event.user) " " span .quiet { (event.client) } },
        text(&event.operation),
        text(&event.share),
        html! {
            (event.path)
            @if let Some(new) = &event.new_path { " → " (new) }
            @if let Some(count) = event.dropped { (count) " events are missing here" }
        },
        html! { span .bad[event.result != "ok"] { (event.result) } },
    ]
}
