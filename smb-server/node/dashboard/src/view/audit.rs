//! The newest lines of all nodes' audit logs.

use admin_api::audit::{AuditResult, Entries, Entry};
use maud::{Markup, html};

use super::{Section, date, table, text};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    api.require_operator()?;
    let log: Entries = api.get("/api/v1/audit?all_nodes=true").await?;
    let markup = html! {
        p .quiet { "The newest changes and refusals. " code { "holdfast audit" } " shows older ones." }
        @if !log.unanswered.is_empty() { p .bad { "The entries of " (log.unanswered.len()) " nodes are missing: they do not answer." } }
        (table(["Time", "Who", "Request", "Result"], log.entries.iter().rev().map(row), "The log is empty."))
    };
    Ok(vec![Section::new("audit", markup)])
}

fn row(entry: &Entry) -> [Markup; 4] {
    let result = match entry.result {
        AuditResult::Done => "done",
        AuditResult::Forbidden => "refused",
        AuditResult::Failed => "failed",
    };
    [
        date(&entry.time),
        html! { (entry.who) @if let Some(from) = entry.from.address { " " span .quiet { (from.ip()) } } },
        html! {
            (entry.route.trim_start_matches("/api/v1/"))
            @if let Some(body) = &entry.body { " " small .quiet { (body) } }
        },
        text(
            entry
                .error
                .as_ref()
                .map_or_else(|| result.to_owned(), |error| format!("{result}: {error}")),
        ),
    ]
}
