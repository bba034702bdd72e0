//! The pages that follow what happens, in sections.

mod clients;
mod events;
mod failovers;
mod handles;
mod load;
mod overview;

use admin_api::{escaped, in_use::Filter};
use axum::{extract::Query, http::Uri};
use maud::{Markup, html};

use crate::{
    Fields,
    api::{Api, Failed},
};

/// A part of a page that changes by itself.
pub(crate) struct Section {
    pub(crate) id: &'static str,
    pub(crate) markup: Markup,
}

impl Section {
    fn new(id: &'static str, markup: Markup) -> Self {
        Self { id, markup }
    }
}

/// One page with its choices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum View {
    Overview,
    Clients,
    Handles(Filter),
    Events,
    Failovers,
    Load,
}

impl View {
    /// The page at a path.
    pub(crate) fn of(path: &str, fields: &Fields) -> Option<Self> {
        Some(match path {
            "/" => Self::Overview,
            "/clients" => Self::Clients,
            "/handles" => Self::Handles(filter_of(fields)),
            "/events" => Self::Events,
            "/failovers" => Self::Failovers,
            "/load" => Self::Load,
            _ => return None,
        })
    }

    /// The page at a path with a query.
    pub(crate) fn of_address(address: &str) -> Option<Self> {
        let uri: Uri = address.parse().ok()?;
        let fields = Query::<Fields>::try_from_uri(&uri).ok()?;
        Self::of(uri.path(), &fields.0)
    }

    pub(crate) fn path(&self) -> &'static str {
        match self {
            Self::Overview => "/",
            Self::Clients => "/clients",
            Self::Handles(_) => "/handles",
            Self::Events => "/events",
            Self::Failovers => "/failovers",
            Self::Load => "/load",
        }
    }

    /// Path and query, the same for the same choices.
    pub(crate) fn address(&self) -> String {
        match self {
            Self::Handles(filter) => filter.applied_to(self.path()),
            _ => self.path().to_owned(),
        }
    }

    pub(crate) fn title(&self) -> &'static str {
        match self {
            Self::Overview => "Overview",
            Self::Clients => "Clients",
            Self::Handles(_) => "Handles",
            Self::Events => "Events",
            Self::Failovers => "Failovers",
            Self::Load => "Load",
        }
    }

    /// Its sections as they are now.
    pub(crate) async fn sections(&self, api: &Api) -> Result<Vec<Section>, Failed> {
        match self {
            Self::Overview => overview::sections(api).await,
            Self::Clients => clients::sections(api).await,
            Self::Handles(filter) => handles::sections(api, filter).await,
            Self::Events => events::sections(api).await,
            Self::Failovers => failovers::sections(api).await,
            Self::Load => load::sections(api).await,
        }
    }
}

/// A filter from the fields of a form: empty ones choose nothing.
pub(crate) fn filter_of(fields: &Fields) -> Filter {
    let text = |name: &str| {
        let text = fields.get(name).map(|text| text.trim().to_owned());
        text.filter(|text| !text.is_empty())
    };
    Filter {
        user: text("user"),
        client: text("client"),
        node: text("node").and_then(|node| node.parse().ok()),
        share: text("share"),
        path: text("path"),
        away: fields.contains_key("away"),
        limit: None,
    }
}

/// A link to the page that says what an action does, before it is done.
pub(crate) fn action(name: &str, fields: &[(&str, &str)], text: &str) -> Markup {
    let fields = fields.iter();
    let fields: Vec<String> = fields
        .map(|(name, value)| format!("{name}={}", escaped(value)))
        .collect();
    html! { a .action href={ "/do/" (name) "?" (fields.join("&")) } { (text) } }
}

/// The time of a day, of a date and time in RFC 3339.
pub(crate) fn clock(time: &str) -> Markup {
    let short = time.get(11..19).unwrap_or(time);
    html! { time datetime=(time) title=(time) { (short) } }
}

/// A number of bytes in words.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut whole, mut rest, mut unit) = (count, 0, 0);
    while whole >= 1024 && unit + 1 < UNITS.len() {
        (whole, rest, unit) = (whole >> 10, whole & 1023, unit + 1);
    }
    if unit == 0 || whole >= 10 {
        format!("{whole} {}", UNITS[unit])
    } else {
        format!("{whole}.{} {}", rest * 10 / 1024, UNITS[unit])
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use admin_api::status::{NodeView, Status};

    use super::*;

    /// Two nodes that serve.
    pub(crate) fn status() -> Status {
        let node = |id: u64| NodeView {
            fence_failure: None,
            id,
            name: format!("fs{id}"),
            state: "up".to_owned(),
            reach: "answers".to_owned(),
            incarnation: 1,
            smb: Vec::new(),
            admin: ([192, 0, 2, 1], 8450).into(),
            opens: 0,
            voter: true,
            raft: String::new(),
            newest_level: None,
        };
        let status = serde_json::json!({
            "node": 1, "net_name": "HF", "serving": true, "incarnation": 1, "leader": 1,
            "majority": true, "problem": null, "term": 1, "role": "Leader", "applied": 7,
            "log_time_ms": 1, "nodes": [node(1), node(2)], "sessions": 0, "opens": 0,
            "disconnected_opens": 0, "connections": 0, "registrations": 0,
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn an_address_leads_back_to_the_same_page() {
        let fields = [
            ("share", "a&b=<c>"),
            ("user", ""),
            ("node", "2"),
            ("away", "on"),
        ];
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let view = View::of("/handles", &fields.into()).unwrap();
        assert_eq!(
            view.address(),
            "/handles?share=a%26b%3D%3Cc%3E&node=2&away=true"
        );
        assert_eq!(View::of_address(&view.address()), Some(view));
        for path in ["", "/x", "//", "/api/v1/users"] {
            assert_eq!(View::of_address(path), None, "{path}");
        }
    }

    #[test]
    fn bytes_in_words() {
        for (count, words) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1536, "1.5 KiB"),
            (20 << 20, "20 MiB"),
            (5 << 40, "5.0 TiB"),
            (5000 << 40, "5000 TiB"),
        ] {
            assert_eq!(bytes(count), words);
        }
    }
}
