//! Long tables: search, sorting and pages. The choices are in the page's address.

use admin_api::escaped;
use maud::{Html, html};

use super::{Section, table_with_headings};
use crate::Fields;

const PAGE_ROWS: usize = 50;
const SEARCH: &str = "q";

/// The choices for the tables of a page. One search applies to all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listing(Fields);

/// What a cell is searched and sorted by.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    None,
    Number(u64),
    Text(String),
}

impl Key {
    pub(super) fn text(text: impl AsRef<str>) -> Self {
        Self::Text(text.as_ref().to_lowercase())
    }
}

impl Listing {
    pub(super) fn of(fields: &Fields) -> Self {
        let mut fields = fields.clone();
        fields.retain(|name, value| {
            !value.is_empty()
                && (name == SEARCH || name.ends_with("-sort") || name.ends_with("-page"))
        });
        Self(fields)
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The query of the same page with other choices; an empty value removes one.
    pub(super) fn query(&self, changes: &[(&str, &str)]) -> String {
        let mut fields = self.0.clone();
        fields.extend(
            changes
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
        );
        fields.retain(|_, value| !value.is_empty());
        let pairs: Vec<_> = fields
            .iter()
            .map(|(name, value)| format!("{}={}", escaped(name), escaped(value)))
            .collect();
        format!("?{}", pairs.join("&"))
    }

    /// The search form is a section of its own, so that a live update keeps what is typed.
    pub(super) fn search(&self) -> Section {
        let form = html! {
            form .filter role="search" {
                input id=(SEARCH) name=(SEARCH) type="search" value=(self.get(SEARCH)) aria-label="Search";
                @for (name, value) in self.0.iter().filter(|(name, _)| name.ends_with("-sort")) {
                    input type="hidden" name=(name) value=(value);
                }
                button { "Search" }
            }
        };
        Section::new("search", form)
    }

    fn page_links(&self, id: &str, (now, last): (usize, usize), count: usize) -> Html {
        let links = [
            ("First", 1),
            ("Previous", now - 1),
            ("Next", now + 1),
            ("Last", last),
        ];
        let links = links
            .into_iter()
            .filter(|(_, to)| *to != now && (1..=last).contains(to));
        html! {
            @if last > 1 {
                p {
                    span .quiet .action { "Page " (now) " of " (last) ", " (count) " entries" }
                    @for (text, to) in links {
                        " " a .action href={ (self.query(&[(&format!("{id}-page"), &to.to_string())])) "#" (id) } { (text) }
                    }
                }
            }
        }
    }

    /// One page of the items that contain every word of the search. `id`: that of the section.
    pub(super) fn table<T, const N: usize>(
        &self,
        (id, columns, if_empty): (&str, [&str; N], &str),
        items: &[T],
        keys: impl Fn(&T) -> [Key; N],
        row: impl Fn(&T) -> [Html; N],
    ) -> Html {
        let (sort, page) = (format!("{id}-sort"), format!("{id}-page"));
        let search = self.get(SEARCH).to_lowercase();
        let has = |keys: &[Key], word| {
            keys.iter()
                .any(|key| matches!(key, Key::Text(text) if text.contains(word)))
        };
        let mut found: Vec<_> = items.iter().map(|item| (keys(item), item)).collect();
        found.retain(|(keys, _)| search.split_whitespace().all(|word| has(keys, word)));
        let (order, is_descending) = (
            self.get(&sort).trim_start_matches('-'),
            self.get(&sort).starts_with('-'),
        );
        if let Some(at) = columns.iter().position(|column| *column == order) {
            found.sort_by(|(a, _), (b, _)| {
                if is_descending {
                    b[at].cmp(&a[at])
                } else {
                    a[at].cmp(&b[at])
                }
            });
        }
        let heading = |at: usize| {
            let column = columns[at];
            let (next, arrow) = match (column == order, is_descending) {
                (true, false) => (format!("-{column}"), " ▲"),
                (true, true) => (column.to_owned(), " ▼"),
                (false, _) => (column.to_owned(), ""),
            };
            let query = self.query(&[(&sort, &next), (&page, "")]);
            let is_sortable = found.iter().any(|(keys, _)| keys[at] != Key::None);
            html! { @if is_sortable { a href={ (query) "#" (id) } { (column) (arrow) } } @else { (column) } }
        };
        let last = found.len().div_ceil(PAGE_ROWS).max(1);
        let now = self.get(&page).parse().unwrap_or(1).clamp(1, last);
        let rows = found
            .iter()
            .skip((now - 1) * PAGE_ROWS)
            .take(PAGE_ROWS)
            .map(|(_, item)| row(item));
        let pages = self.page_links(id, (now, last), found.len());
        let if_empty = if items.is_empty() {
            if_empty
        } else {
            "Nothing matches the search."
        };
        html! { (pages) (table_with_headings(columns, heading, rows, if_empty)) (pages) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(choices: &[(&str, &str)]) -> Vec<u64> {
        let fields = choices
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let (listing, all) = (Listing::of(&fields.collect()), Vec::from_iter(1..=120));
        let keys = |it: &u64| [Key::Number(*it), Key::text(format!("Über {it}"))];
        let row = |it: &u64| [html! { "|" (it) "|" }, html! {}];
        let page = listing
            .table(("t", ["Size", "Name"], ""), &all, keys, row)
            .into_string();
        page.split('|')
            .filter_map(|part| part.parse().ok())
            .collect()
    }

    #[test]
    fn search_order_and_page_work_together() {
        assert_eq!(
            shown(&[("t-page", "x"), ("t-sort", "none")]),
            Vec::from_iter(1..=50)
        );
        assert_eq!(shown(&[("t-page", "99")]), Vec::from_iter(101..=120));
        assert_eq!(
            shown(&[("t-page", "3"), ("t-sort", "-Size")]),
            Vec::from_iter((1..=20).rev())
        );
        assert_eq!(
            shown(&[("q", " 12  üBER"), ("t-sort", "Name")]),
            [112, 12, 120]
        );
    }
}
