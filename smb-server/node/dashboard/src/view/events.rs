//! The last events.

use admin_api::{events::RecentEvent, routes::GetEventsRecent};
use maud::{Html, html};

use super::{Key, Listing, Section, clock, link};
use crate::api::{Api, Failed};

const COLUMNS: [&str; 3] = ["Time", "Event", "What"];
const NONE: &str = "No events since this node was started.";

pub(super) async fn sections(api: &Api, listing: &Listing) -> Result<Vec<Section>, Failed> {
    let events: Vec<RecentEvent> = api.call(GetEventsRecent).await?;
    let keys = |it: &RecentEvent| [&it.time, &it.event.kind, &it.event.text].map(Key::text);
    let markup = html! {
        p .quiet {
            "The last events that this node has seen since it was started. "
            code { "holdfast events --follow" } " shows all of them."
        }
        (listing.table(("events", COLUMNS, NONE), &events, keys, |it| row(api, it)))
    };
    Ok(vec![listing.search(), Section::new("events", markup)])
}

pub(super) fn table(api: &Api, events: &[RecentEvent]) -> Html {
    super::table(COLUMNS, events.iter().map(|it| row(api, it)), NONE)
}

fn row(api: &Api, recent: &RecentEvent) -> [Html; 3] {
    let event = &recent.event;
    // Only the audit log knows the operator.
    let search = match event.kind.as_str() {
        "share_changed" => event.share_name.as_deref(),
        "user_changed" => event.user.as_deref(),
        "group_changed" | "settings_changed" => event.kind.split('_').next(),
        _ => None,
    };
    let who = search
        .filter(|_| api.is_operator())
        .map(|search| link("/audit", &[("q", search)], "By whom?"));
    [
        clock(&recent.time),
        html! { (event.kind.replace('_', " ")) },
        html! {
            (event.text)
            @if recent.count > 1 { " " span .quiet { "and " (recent.count - 1) " more of this kind" } }
            @if let Some(who) = who { " " (who) }
        },
    ]
}
