//! The pages that follow what happens, in sections.

mod addresses;
mod audit;
mod audit_text;
mod clients;
mod events;
mod failovers;
pub(crate) mod file_acl;
mod file_audit;
mod handles;
mod listing;
mod load;
mod overview;
pub(crate) mod provenance;
mod settings;
pub(crate) mod shares;
mod storage;
mod top;
mod users;

use admin_api::options::{OptionInfo, OptionValue};
pub(crate) use admin_api::size::bytes;
use admin_api::{escaped, in_use::Filter, top::TopOrder};
use axum::{extract::Query, http::Uri};
use maud::{Html, html};

use self::listing::{Key, Listing};
use crate::{
    Fields,
    api::{Api, Failed, Provenance},
};

/// A part of a page that changes by itself.
pub(crate) struct Section {
    pub(crate) id: &'static str,
    pub(crate) markup: Html,
}

impl Section {
    fn new(id: &'static str, markup: Html) -> Self {
        Self { id, markup }
    }
}

/// One page with its choices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum View {
    Overview,
    Clients(Listing),
    /// With the name of a node, if the filter has that instead of its id.
    Handles(Filter, Option<String>),
    Events(Listing),
    Failovers,
    Load {
        is_cluster: bool,
    },
    Top(TopOrder),
    Shares(Listing),
    Share(String),
    FileAcl(Fields),
    Users(Listing),
    Addresses,
    Settings,
    Audit(Listing),
    FileAudit(Fields),
}

impl View {
    /// The page at a path.
    pub(crate) fn of(path: &str, fields: &Fields) -> Option<Self> {
        Some(match path {
            "/" => Self::Overview,
            "/clients" => Self::Clients(Listing::of(fields)),
            "/handles" => {
                let filter = filter_of(fields);
                let name = fields.get("node").map(|name| name.trim().to_owned());
                let name = name.filter(|name| !name.is_empty() && filter.node.is_none());
                Self::Handles(filter, name)
            }
            "/events" => Self::Events(Listing::of(fields)),
            "/failovers" => Self::Failovers,
            "/load" => Self::Load {
                is_cluster: !fields.contains_key("here"),
            },
            "/top" => {
                let is_chosen = |word: &str| fields.get("sort").is_some_and(|sort| sort == word);
                let chosen = top::ORDERS.iter().find(|(_, word, _)| is_chosen(word));
                Self::Top(chosen.map(|(order, ..)| *order).unwrap_or_default())
            }
            "/shares" => Self::Shares(Listing::of(fields)),
            "/share" => Self::Share(fields.get("name")?.clone()),
            "/acl" => Self::FileAcl(fields.clone()),
            "/users" => Self::Users(Listing::of(fields)),
            "/addresses" => Self::Addresses,
            "/settings" => Self::Settings,
            "/audit" => Self::Audit(Listing::of(fields)),
            "/file-audit" => Self::FileAudit(fields.clone()),
            _ => return None,
        })
    }

    /// The page at a path with a query.
    pub(crate) fn of_address(address: &str) -> Option<Self> {
        let uri: Uri = address.parse().ok()?;
        let fields = Query::<Fields>::try_from_uri(&uri).ok()?;
        Self::of(uri.path(), &fields.0).filter(Self::is_live)
    }

    /// It follows what happens. The others change only when an operator changes them, or cost the
    /// storage something.
    pub(crate) fn is_live(&self) -> bool {
        !matches!(
            self,
            Self::Share(_)
                | Self::FileAcl(_)
                | Self::Users(_)
                | Self::Settings
                | Self::Audit(_)
                | Self::FileAudit(_)
        )
    }

    pub(crate) fn path(&self) -> &'static str {
        match self {
            Self::Overview => "/",
            Self::Clients(_) => "/clients",
            Self::Handles(..) => "/handles",
            Self::Events(_) => "/events",
            Self::Failovers => "/failovers",
            Self::Load { .. } => "/load",
            Self::Top(_) => "/top",
            Self::Shares(_) | Self::Share(_) | Self::FileAcl(_) => "/shares",
            Self::Users(_) => "/users",
            Self::Addresses => "/addresses",
            Self::Settings => "/settings",
            Self::Audit(_) => "/audit",
            Self::FileAudit(_) => "/file-audit",
        }
    }

    /// Path and query, the same for the same choices.
    pub(crate) fn address(&self) -> String {
        match self {
            Self::Handles(filter, name) => {
                let address = filter.applied_to(self.path());
                let separator = if address.contains('?') { '&' } else { '?' };
                let node = name
                    .iter()
                    .map(|it| format!("{separator}node={}", escaped(it)));
                [address].into_iter().chain(node).collect()
            }
            Self::Load { is_cluster: false } => "/load?here=true".to_owned(),
            Self::Top(order) => format!("/top{}", top::query(*order)),
            Self::Shares(listing) | Self::Events(listing) | Self::Clients(listing) => {
                self.path().to_owned() + &listing.query(&[])
            }
            _ => self.path().to_owned(),
        }
    }

    pub(crate) fn title(&self) -> String {
        if let Self::Share(name) = self {
            return format!("Share {name}");
        } else if let Self::FileAcl(_) = self {
            return "File permissions".to_owned();
        }
        let item = crate::frame::pages().find(|(path, _)| *path == self.path());
        item.map_or("", |(_, title)| title).to_owned()
    }

    /// Its sections as they are now, and the provenance of their data.
    pub(crate) async fn render(&self, api: &Api) -> Result<(Vec<Section>, Provenance), Failed> {
        let api = api.anew();
        Ok((self.sections(&api).await?, api.provenance()))
    }

    async fn sections(&self, api: &Api) -> Result<Vec<Section>, Failed> {
        match self {
            Self::Overview => overview::sections(api).await,
            Self::Clients(listing) => clients::sections(api, listing).await,
            Self::Handles(filter, node) => handles::sections(api, filter, node.as_deref()).await,
            Self::Events(listing) => events::sections(api, listing).await,
            Self::Failovers => failovers::sections(api).await,
            Self::Load { is_cluster } => load::sections(api, *is_cluster).await,
            Self::Top(order) => top::sections(api, *order).await,
            Self::Shares(listing) => shares::list(api, listing).await,
            Self::Share(name) => shares::one(api, name).await,
            Self::FileAcl(fields) => file_acl::sections(api, fields).await,
            Self::Users(listing) => users::sections(api, listing).await,
            Self::Addresses => addresses::sections(api).await,
            Self::Settings => settings::sections(api).await,
            Self::Audit(listing) => audit::sections(api, listing).await,
            Self::FileAudit(fields) => file_audit::sections(api, fields).await,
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
        node: text("node").and_then(|node| node.trim_start_matches("node ").parse().ok()),
        share: text("share"),
        path: text("path"),
        away: fields.contains_key("away"),
        ..Filter::default()
    }
}

/// A link to the page that says what an action does, before it is done.
pub(crate) fn action(name: &str, fields: &[(&str, &str)], text: &str) -> Html {
    link(&format!("/do/{name}"), fields, text)
}

/// A link to a form.
pub(crate) fn edit(name: &str, fields: &[(&str, &str)], text: &str) -> Html {
    link(&format!("/edit/{name}"), fields, text)
}

/// The same, for operators only.
fn offer(api: &Api, name: &str, fields: &[(&str, &str)], text: &str) -> Html {
    html! { @if api.is_operator() { (edit(name, fields, text)) " " } }
}

fn link(path: &str, fields: &[(&str, &str)], text: &str) -> Html {
    let fields = fields.iter();
    let fields: Vec<String> = fields
        .map(|(name, value)| format!("{name}={}", escaped(value)))
        .collect();
    html! { a .action href={ (path) "?" (fields.join("&")) } { (text) } }
}

/// A table whose first column names its rows; `if_empty` instead if it has none.
fn table<const N: usize>(
    columns: [&str; N],
    rows: impl IntoIterator<Item = [Html; N]>,
    if_empty: &str,
) -> Html {
    table_with_headings(columns, |at| text(columns[at]), rows, if_empty)
}

/// A [`table`] whose headings are more than the names of its columns.
fn table_with_headings<const N: usize>(
    columns: [&str; N],
    heading: impl Fn(usize) -> Html,
    rows: impl IntoIterator<Item = [Html; N]>,
    if_empty: &str,
) -> Html {
    let rows: Vec<[Html; N]> = rows.into_iter().collect();
    let is_shown = |at: usize| {
        rows.iter()
            .any(|row| !row[at].clone().into_string().is_empty())
    };
    let shown: Vec<usize> = (0..N).filter(|at| is_shown(*at)).collect();
    html! {
        @if rows.is_empty() { p .quiet { (if_empty) } } @else {
            table {
                thead { tr { @for at in &shown { th { (heading(*at)) } } } }
                tbody {
                    @for row in &rows {
                        tr {
                            @for at in shown.iter().copied() {
                                @if at == 0 { th scope="row" { (row[at]) } }
                                @else { td data-label=(columns[at]) { (row[at]) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn text(value: impl std::fmt::Display) -> Html {
    html! { (value) }
}

/// A row with the label and the value of each option.
fn option_rows(all: &[OptionInfo], values: &[(&str, OptionValue)]) -> Vec<[Html; 2]> {
    let row = |info: &OptionInfo| {
        let (_, value) = values.iter().find(|(name, _)| *name == info.name)?;
        Some([text(info.label), text(value)])
    };
    all.iter().filter_map(row).collect()
}

/// Names with commas; of a long list only the first ones.
fn some_names(names: &[String]) -> Html {
    let (first, more) = names.split_at(names.len().min(10));
    html! {
        (first.join(", "))
        @if !more.is_empty() { details { summary { "and " (more.len()) " more" } (more.join(", ")) } }
    }
}

/// The time of a day, of a date and time in RFC 3339. The script shows it in local time.
pub(crate) fn clock(time: &str) -> Html {
    let short = time.get(11..19).unwrap_or(time);
    html! { time datetime=(time) title=(time) { (short) " UTC" } }
}

/// The same with its date.
fn date(time: &str) -> Html {
    let short = time.get(..19).unwrap_or(time).replace('T', " ");
    html! { time .date datetime=(time) title=(time) { (short) " UTC" } }
}

#[cfg(test)]
pub(crate) mod tests {
    use admin_api::status::{NodeState, NodeView, Status};

    use super::*;

    /// Two nodes that serve.
    pub(crate) fn status() -> Status {
        let node = |id: u64| NodeView {
            fence_failure: None,
            mapper: ([192, 0, 2, 1], 135).into(),
            id,
            name: format!("fs{id}"),
            state: NodeState::Up,
            reach: "answers".to_owned(),
            incarnation: 1,
            smb: vec![([192, 0, 2, 1], 445).into()],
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
            "disconnected_opens": 0, "connections": 0, "registrations": 0, "findings": [],
            "readiness": {"state": "ready", "summary": "ready", "pause_s": 2, "gaps": []},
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
        let by_name = View::of_address("/handles?node=fs2").unwrap();
        assert_eq!(by_name.address(), "/handles?node=fs2");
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
