//! What all pages have around them.

use maud::{DOCTYPE, Html, html};

use crate::{
    api::{Api, Failed},
    view::{Section, View, provenance},
};

/// The path and title of a page.
type Page = (&'static str, &'static str);

/// The pages by group. The last group is for operators.
const MENU: [(&str, &[Page]); 5] = [
    ("Overview", &[("/", "Overview")]),
    (
        "Monitoring",
        &[
            ("/failovers", "Failovers"),
            ("/events", "Events"),
            ("/load", "Load"),
            ("/top", "Top"),
        ],
    ),
    (
        "Clients",
        &[("/clients", "Clients"), ("/handles", "Handles")],
    ),
    (
        "Configuration",
        &[
            ("/shares", "Shares"),
            ("/users", "Users"),
            ("/addresses", "Floating IPs"),
            ("/settings", "Settings"),
        ],
    ),
    (
        "Audit",
        &[("/audit", "Audit log"), ("/file-audit", "File audit")],
    ),
];

pub(crate) fn pages() -> impl Iterator<Item = &'static Page> {
    MENU.into_iter().flat_map(|(_, pages)| pages)
}

fn document(title: &str, head: &Html, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " – Holdfast" }
                link rel="stylesheet" href="/style.css";
                (head)
            }
            body { (body) }
        }
    }
}

/// A page without a menu.
pub(crate) fn plain(title: &str, content: &Html) -> Html {
    document(title, &html! {}, &html! { main .narrow { (content) } })
}

/// Loads the page once more, as a request of this site.
pub(crate) fn again() -> Html {
    let head = html! { meta http-equiv="refresh" content="0"; };
    document(
        "One moment",
        &head,
        &html! { main { p { "One moment …" } } },
    )
}

/// A page that says what went wrong.
pub(crate) fn of_failure(text: &str) -> Html {
    plain(
        "Error",
        &html! {
            h1 { "Error" }
            p .bad role="alert" { (text) }
            p { a href="/" { "Back to the overview" } }
        },
    )
}

/// A page with menu; `content` is its main part.
pub(crate) fn with_menu(api: &Api, title: &str, path: &str, content: &Html) -> Html {
    let groups = &MENU[..MENU.len() - usize::from(!api.is_operator())];
    let is_open = |pages: &[Page]| pages.iter().any(|(to, _)| *to == path);
    let body = html! {
        a .skip href="#main" { "Skip to content" }
        header {
            nav aria-label="Pages" {
                strong { (api.net_name()) }
                @for (name, pages) in groups {
                    a href=(pages[0].0) aria-current=[is_open(pages).then_some("true")] { (name) }
                }
            }
            form method="post" action="/logout" {
                span .quiet { (api.name()) }
                button .plain { "Log off" }
            }
        }
        p #lost .bad hidden role="alert" {
            "This node does not answer, so this page may be out of date."
            @for (name, address) in api.other_nodes() { " " a href={ "https://" (address) "/" } { "Open " (name) } }
        }
        @for (group, pages) in groups.iter().filter(|(_, pages)| pages.len() > 1 && is_open(pages)) {
            nav.tabs aria-label=(group) {
                @for (to, name) in *pages {
                    a href=(to) aria-current=[(*to == path).then_some("page")] { (name) }
                }
            }
        }
        main #main { (content) }
    };
    let head = html! { script src="/script.js" defer {} };
    document(&format!("{title} – {}", api.net_name()), &head, &body)
}

/// A page whose sections follow what happens.
pub(crate) async fn of_view(api: &Api, view: &View) -> Result<Html, Failed> {
    let (mut sections, provenance) = view.render(api).await?;
    sections.insert(0, provenance::section(&provenance, None));
    let content = html! {
        h1 { (view.title()) }
        div data-live=[view.is_live().then(|| view.address())] {
            @for Section { id, markup } in &sections {
                section id=(id) { (markup) }
            }
        }
        noscript { p .quiet { "Without JavaScript the page does not refresh automatically." } }
    };
    Ok(with_menu(api, &view.title(), view.path(), &content))
}
