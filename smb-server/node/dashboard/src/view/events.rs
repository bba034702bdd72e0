//! The last events.

use admin_api::events::RecentEvent;
use maud::{Markup, html};

use super::{Section, clock};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    let events: Vec<RecentEvent> = api.get("/api/v1/events/recent").await?;
    let markup = html! {
        p .quiet {
            "The last events that this node has seen since it was started. "
            code { "holdfast events --follow" } " shows all of them."
        }
        (table(&events))
    };
    Ok(vec![Section::new("events", markup)])
}

pub(super) fn table(events: &[RecentEvent]) -> Markup {
    html! {
        @if events.is_empty() {
            p .quiet { "No events since this node was started." }
        } @else {
            table {
                thead { tr { th { "Time" } th { "Event" } th { "What" } } }
                tbody {
                    @for recent in events {
                        tr {
                            td data-label="Time" { (clock(&recent.time)) }
                            td data-label="Event" {
                                (recent.event.kind.replace('_', " "))
                                @if recent.count > 1 { " ×" (recent.count) }
                            }
                            td data-label="What" { (recent.event.text) }
                        }
                    }
                }
            }
        }
    }
}
