//! Searches one node's audit log of file access, the newest events first.

use std::{net::SocketAddr, path::Path};

use admin_api::{
    file_audit::{FileAccess, FileSearch, LIMIT_DEFAULT, LIMIT_MAX},
    in_use::place_of,
};
use holdfast_base::{
    may_hang,
    peers::{PagedCall, PeerCall},
};
use persistence_model::client_ip;
use serde::{Deserialize, Serialize};
use smb_server::file_audit::Operation;
use smb_types::upcase::{eq_ignore_case, upcase};

use super::file_access::files;

/// The form of a time; any beginning of it from the day on can be searched for.
const TIME: &str = "0000-00-00T00:00:00.000Z";
/// Lines are in the order of their times but for a few.
const OLDER_LINES_MAX: usize = 1000;

/// A search that was checked, with its texts in the form in which they are compared.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Search {
    wanted: FileSearch,
    /// Events of the time `until` that an earlier page has given.
    skip: usize,
}

/// Events, the newest first.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    /// The events that match.
    pub events: Vec<FileAccess>,
    /// It ends because of its size.
    pub(crate) is_cut: bool,
}

fn time_of(text: &str) -> Result<String, SearchError> {
    let time = text
        .trim()
        .trim_end_matches(['Z', 'z'])
        .replace([' ', 't'], "T");
    let fits = |(typed, form): (u8, u8)| typed == form || (form == b'0' && typed.is_ascii_digit());
    if [10, 13, 16, 19, 23].contains(&time.len()) && time.bytes().zip(TIME.bytes()).all(fits) {
        return Ok(time);
    }
    Err(SearchError::Time(text.to_owned()))
}

impl Search {
    /// # Errors
    /// A condition is wrong; the text says how it is written.
    pub fn of(mut wanted: FileSearch) -> Result<Self, SearchError> {
        wanted.since = wanted.since.as_deref().map(time_of).transpose()?;
        wanted.until = wanted.until.as_deref().map(time_of).transpose()?;
        let (share, path) = place_of(wanted.share.as_deref(), wanted.path.as_deref());
        (wanted.share, wanted.path) = (share, path.as_deref().map(upcase));
        if let Some(client) = &mut wanted.client {
            let address = client_ip(client).ok_or_else(|| SearchError::Client(client.clone()))?;
            *client = address.to_canonical().to_string();
        }
        let words = Operation::ALL.map(Operation::word);
        if let Some(operation) = &wanted.operation
            && !words
                .iter()
                .any(|word| word.eq_ignore_ascii_case(operation))
        {
            return Err(SearchError::Operation(operation.clone(), words.join(", ")));
        }
        if !(1..=LIMIT_MAX).contains(wanted.limit.get_or_insert(LIMIT_DEFAULT)) {
            return Err(SearchError::Limit);
        }
        Ok(Self { wanted, skip: 0 })
    }

    /// The most events that the search returns.
    pub fn limit(&self) -> usize {
        self.wanted.limit.unwrap_or(LIMIT_DEFAULT)
    }

    /// The search for what follows these events, which are all that it has found so far.
    pub fn after(&self, found: &[FileAccess]) -> Self {
        let mut next = self.clone();
        next.wanted.limit = Some(self.limit().saturating_sub(found.len()));
        // Of a few lines out of order the newest counts, so that none is passed over.
        if let Some(until) = found
            .iter()
            .rev()
            .take(OLDER_LINES_MAX)
            .map(|event| &event.time)
            .max()
        {
            next.skip = found.iter().filter(|event| event.time <= *until).count();
            next.wanted.until = Some(until.clone());
        }
        next
    }

    /// A gap may hide any event.
    fn fits(&self, event: &FileAccess) -> bool {
        let holds = |condition: &Option<String>, test: &dyn Fn(&str) -> bool| {
            condition.as_deref().is_none_or(test)
        };
        let (wanted, short_name) = (
            &self.wanted,
            event.user.rsplit('\\').next().unwrap_or_default(),
        );
        event.dropped.is_some()
            || (holds(&wanted.user, &|user| {
                [&event.user, short_name, &event.sid]
                    .iter()
                    .any(|own| eq_ignore_case(own, user))
            }) && holds(&wanted.client, &|ip| {
                event
                    .client
                    .parse()
                    .is_ok_and(|client: SocketAddr| client.ip().to_string() == ip)
            }) && holds(&wanted.share, &|share| {
                // A shadow copy is a share of its own, `NAME@{ID}`.
                let origin = event.share.split_once("@{").map(|(origin, _)| origin);
                origin
                    .into_iter()
                    .chain([&*event.share])
                    .any(|own| eq_ignore_case(share, own))
            }) && holds(&wanted.path, &|part| {
                event
                    .new_path
                    .iter()
                    .chain([&event.path])
                    .any(|path| upcase(path).contains(part))
            }) && holds(&wanted.operation, &|word| {
                word.eq_ignore_ascii_case(&event.operation)
            }) && (!wanted.denied || event.result != "ok"))
    }

    /// Reads a log of `log_bytes` until it has the limit, or lines of `page_bytes`. Blocks.
    pub fn page(&self, data_dir: &Path, log_bytes: u64, page_bytes: usize) -> Page {
        let mut page = Page {
            events: Vec::new(),
            is_cut: false,
        };
        let (mut skip, mut bytes, mut older) = (self.skip, 0, 0);
        files(data_dir, log_bytes).newest_first(|line| {
            let time = line
                .strip_prefix(r#"{"time":""#)
                .and_then(|rest| rest.get(..TIME.len()));
            let Some(time) = time.filter(|time| time.is_ascii()) else {
                return true;
            };
            if self
                .wanted
                .since
                .as_deref()
                .is_some_and(|since| time < since)
            {
                older += 1;
                return older < OLDER_LINES_MAX;
            }
            if self
                .wanted
                .until
                .as_deref()
                .is_some_and(|until| time.get(..until.len()) > Some(until))
            {
                return true;
            }
            let Some(event) = serde_json::from_str(line)
                .ok()
                .filter(|event| self.fits(event))
            else {
                return true;
            };
            if skip > 0 {
                skip -= 1;
                return true;
            }
            bytes += line.len();
            page.is_cut = bytes > page_bytes && !page.events.is_empty();
            page.events.extend((!page.is_cut).then_some(event));
            !page.is_cut && page.events.len() < self.limit()
        });
        page
    }

    /// [`Self::page`] of this node's log, on a thread that may block.
    pub async fn run(
        self,
        store: &persistence::Store,
        data_dir: &Path,
        page_bytes: usize,
    ) -> Option<Page> {
        let (log_bytes, data_dir) = (
            store
                .with_state(holdfast_base::policy::of_records)
                .audit_size,
            data_dir.to_owned(),
        );
        may_hang::start(move || self.page(&data_dir, log_bytes, page_bytes))
            .await
            .ok()
    }
}

impl PeerCall for Search {
    const NAME: &str = "file_audit";
    type Reply = Page;
}

impl PagedCall for Search {
    type Item = FileAccess;

    fn follow(
        &self,
        page: Self::Reply,
        items: &mut Vec<FileAccess>,
    ) -> Result<Option<Self>, &'static str> {
        items.extend(page.events);
        Ok((page.is_cut && items.len() < self.limit()).then(|| self.after(items)))
    }
}

/// A condition of a search is invalid.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The text is no time.
    #[error("{0:?} is no time: write it in UTC, like 2026-01-31 or 2026-01-31T14:00")]
    Time(String),
    /// The text is no address.
    #[error("{0:?} is no IP address")]
    Client(String),
    /// The unknown operation, and the known ones.
    #[error("there is no operation {0:?}; there are {1}")]
    Operation(String, String),
    /// The limit is out of range.
    #[error("limit must be 1 to {LIMIT_MAX}")]
    Limit,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_for_a_share_finds_its_shadow_copies_and_takes_what_the_list_shows() {
        let event = FileAccess {
            share: "data@{5f1c}".to_owned(),
            client: "192.0.2.7:50112".to_owned(),
            path: r"plans\Q1.xlsx".to_owned(),
            ..FileAccess::default()
        };
        for (search, is_found) in [
            (serde_json::json!({"share": "DATA"}), true),
            (serde_json::json!({"share": "dat"}), false),
            (serde_json::json!({"client": "192.0.2.7:50112"}), true),
            (serde_json::json!({"path": r"\\FILES\data\plans"}), true),
            (serde_json::json!({"path": r"\\FILES\other\plans"}), false),
        ] {
            let checked = Search::of(serde_json::from_value(search.clone()).unwrap()).unwrap();
            assert_eq!(checked.fits(&event), is_found, "{search}");
        }
    }

    #[test]
    fn pages_give_each_event_once_also_when_times_are_equal_or_out_of_order() {
        let directory = tempfile::tempdir().unwrap();
        let event = |number: u64| FileAccess {
            time: format!("2026-01-31T14:00:00.{:03}Z", number / 7 + number % 2),
            node: number,
            ..FileAccess::default()
        };
        let lines: Vec<String> = (0..60)
            .map(|number| serde_json::to_string(&event(number)).unwrap())
            .collect();
        files(directory.path(), 0)
            .write(&lines.join("\n"), false)
            .unwrap();
        let (search, mut found) = (Search::of(FileSearch::default()).unwrap(), Vec::new());
        loop {
            let page = search.after(&found).page(directory.path(), 0, 500);
            found.extend(page.events);
            if !page.is_cut {
                break;
            }
        }
        assert_eq!(found, (0..60).rev().map(event).collect::<Vec<_>>());
    }
}
