//! The newest lines of all nodes' audit logs.

use admin_api::{
    audit::{Entries, Entry},
    routes::{GetAudit, OfAudit},
};
use maud::html;

use super::{Key, Listing, Section, audit_text::sentence, date, text};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api, listing: &Listing) -> Result<Vec<Section>, Failed> {
    api.require_operator()?;
    let log: Entries = api
        .call(GetAudit(&OfAudit {
            limit: Some(1000),
            all_nodes: Some(true),
        }))
        .await?;
    let lines: Vec<_> = log
        .entries
        .iter()
        .rev()
        .map(|entry| [entry.time.clone(), sentence(entry), origin(entry)])
        .collect();
    let table = ("audit", ["Time", "Change", "From"], "The log is empty.");
    let row = |[time, change, from]: &[String; 3]| [date(time), text(change), text(from)];
    let markup = html! {
        p .quiet { "The newest changes and refusals. " code { "holdfast audit" } " shows older ones." }
        (listing.table(table, &lines, |line| line.each_ref().map(Key::text), row))
    };
    Ok(vec![listing.search(), Section::new("audit", markup)])
}

fn origin(entry: &Entry) -> String {
    let local = || format!("node {}", entry.node);
    entry
        .from
        .address
        .map_or_else(local, |from| from.ip().to_string())
}
