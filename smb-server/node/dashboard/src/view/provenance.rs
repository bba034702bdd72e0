//! The head of every page: how old its data is, and what it lacks.

use maud::html;

use super::{Section, clock};
use crate::api::{Failed, Provenance};

/// `failed`: why there is no newer data.
pub(crate) fn section(provenance: &Provenance, failed: Option<&Failed>) -> Section {
    let at = time::OffsetDateTime::from(provenance.since);
    let (hour, minute, second) = at.to_hms();
    let at = format!("{}T{hour:02}:{minute:02}:{second:02}Z", at.date());
    let markup = html! {
        p .quiet { "As of " (clock(&at)) }
        @if let Some(failed) = failed { p .bad role="alert" { "This page cannot be updated: " (failed.text) } }
        @for line in provenance.gaps.lines() { p .bad { (line) } }
    };
    Section::new("provenance", markup)
}
