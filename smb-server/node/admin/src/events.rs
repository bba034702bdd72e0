//! GET /api/v1/events: what happens in the cluster, one line of JSON each, from any place in the
//! recent past.
//!
//! `from=INDEX.NUMBER` is the position of the last line that was seen, on whichever node; without
//! it the answer begins with the oldest event that this node remembers, and with `now` at the
//! present. `kinds=a,b` and `node=N` choose; `seconds=N` ends the answer after that time, 0 when
//! everything known is told. Viewers see all of it.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use admin_api::{
    events::{EventLine, FILE_CHANGED, GAP, IDLE_LINE, KINDS},
    routes,
};
use axum::{
    Extension,
    body::Body,
    extract::Query,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use holdfast_monitor::observer::{Observer, event_names::named_line};
use parking_lot::Mutex;
use persistence::{EventStream, PlacedEvent, Scope, Store, WatchError};
use smb_server::{
    Limit, Limits,
    permits::{NoPermit, Permit, Permits},
    rate_limit::PerMinute,
};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{Admin, Problem, caller::Requester, routing::Routes};

/// Log lines about refused watchers per minute.
const LINES_PER_MINUTE: u32 = 6;
/// A watcher that hears nothing else hears after this time that the node is there, and how far it
/// is.
const IDLE: Duration = Duration::from_secs(2);
/// Lines that are sent at once have about so many bytes at most.
const PIECE_BYTES: usize = 64 << 10;

/// Counter of refused watchers.
const REFUSED: &str = "holdfast_event_watchers_refused_total";

struct Watching {
    admin: Arc<Admin>,
    places: Arc<Permits<String>>,
    lines: Mutex<PerMinute>,
    stop: CancellationToken,
}

/// The route. Answers end when `stop` fires.
pub(super) fn router(admin: Arc<Admin>, stop: CancellationToken) -> Routes {
    metrics::counter!(REFUSED).increment(0);
    let watching = Watching {
        admin,
        places: Arc::default(),
        lines: Mutex::new(PerMinute::new(LINES_PER_MINUTE)),
        stop,
    };
    let watching = Arc::new(watching);
    let handler = move |requester, query| events(Arc::clone(&watching), requester, query);
    Routes::default().on::<routes::GetEvents, _>(handler)
}

async fn events(
    watching: Arc<Watching>,
    Extension(requester): Extension<Requester>,
    Query(query): Query<routes::OfEvents>,
) -> Result<Response, Problem> {
    let kinds = kinds(query.kinds.as_deref())?;
    let scope = if kinds.contains(FILE_CHANGED) {
        Scope::All
    } else {
        Scope::News
    };
    let store = watching.admin.store.clone();
    let from = match query.from.as_deref() {
        None => store.oldest_event(scope),
        Some("now") => store.events_end(),
        Some(text) => text
            .parse()
            .map_err(|e| Problem::new(StatusCode::BAD_REQUEST, format!("from={text}: {e}")))?,
    };
    let place = place(
        &watching.places,
        &watching.lines,
        &watching.admin.config.smb.limits,
        requester.name(),
    )?;
    let end = query
        .seconds
        .map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let stream = store.watch(from, scope);
    let (greet, stop) = (query.from.as_deref() == Some("now"), watching.stop.clone());
    let lines = Lines {
        observer: Arc::clone(&watching.admin.observer),
        stream,
        store,
        kinds,
        node: query.node,
        end,
        stop,
        greet,
        over: false,
        requester,
        _place: place,
    };
    let body = Body::from_stream(futures::stream::unfold(lines, |mut lines| async move {
        let piece = lines.piece().await?;
        Some((Ok::<_, Infallible>(piece), lines))
    }));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

/// A place for one more watcher of a caller.
fn place(
    places: &Arc<Permits<String>>,
    lines: &Mutex<PerMinute>,
    limits: &Limits,
    caller: &str,
) -> Result<Permit<String>, Problem> {
    let (of_caller, of_all) = (limits.event_watchers_per_caller, limits.event_watchers);
    let refused = match places.take(caller.to_owned(), of_caller, of_all) {
        Ok(place) => return Ok(place),
        Err(refused) => refused,
    };
    metrics::counter!(REFUSED).increment(1);
    let (limit, because) = match refused {
        NoPermit::OfKey => (
            Limit::EventWatchersPerCaller,
            format!(
                "{caller} already has {of_caller} event streams at this node; close one, or use a token of your own"
            ),
        ),
        NoPermit::OfAll => (
            Limit::EventWatchers,
            format!("this node already has {of_all} event streams; use another node"),
        ),
    };
    metrics::counter!(smb_server::metrics::LIMIT_REFUSALS, "limit" => limit.name()).increment(1);
    if let Some(left_out) = lines.lock().take(std::time::Instant::now()) {
        let value = limits.get(limit);
        tracing::warn!(
            limit = limit.name(),
            value,
            caller,
            left_out,
            "event stream refused: {}",
            limit.advice()
        );
    }
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, because))
}

/// The kinds asked for; without a list everything but the changes of files.
fn kinds(list: Option<&str>) -> Result<BTreeSet<&'static str>, Problem> {
    let Some(list) = list else {
        return Ok(KINDS
            .into_iter()
            .filter(|kind| *kind != FILE_CHANGED)
            .collect());
    };
    let find = |word: &str| {
        let unknown = || {
            Problem::new(
                StatusCode::BAD_REQUEST,
                format!(
                    "unknown event kind {word:?}; valid kinds: {}",
                    KINDS.join(", ")
                ),
            )
        };
        KINDS
            .into_iter()
            .find(|kind| *kind == word)
            .ok_or_else(unknown)
    };
    list.split(',').map(find).collect()
}

/// An answer under way.
struct Lines {
    observer: Arc<Observer>,
    stream: EventStream,
    store: Store,
    kinds: BTreeSet<&'static str>,
    node: Option<u64>,
    end: Option<Instant>,
    stop: CancellationToken,
    /// Who begins at the present has to know where that is before anything happens.
    greet: bool,
    over: bool,
    requester: Requester,
    _place: Permit<String>,
}

impl Lines {
    /// The next lines; `None` when the answer is over.
    async fn piece(&mut self) -> Option<String> {
        let mut text = String::new();
        if std::mem::take(&mut self.greet) {
            self.say_position(&mut text);
        }
        while !self.over && text.len() < PIECE_BYTES {
            match self.stream.next_ready() {
                Ok(Some(placed)) => self.add(&mut text, &placed),
                Ok(None) if text.is_empty() => self.wait(&mut text).await,
                Ok(None) => break,
                Err(WatchError::Gap { oldest }) => {
                    let words =
                        "earlier events are no longer available; check the current state with `holdfast status`"
                            .to_owned();
                    push(
                        &mut text,
                        &EventLine {
                            position: oldest.to_string(),
                            kind: GAP.to_owned(),
                            text: words,
                            ..EventLine::default()
                        },
                    );
                }
                Err(WatchError::Stopped) => self.over = true,
            }
        }
        (!text.is_empty() && self.requester.is_admitted(&self.store)).then_some(text)
    }

    /// Waits for something to tell; says how far the node is when there is nothing.
    async fn wait(&mut self, text: &mut String) {
        let end = self.end.unwrap_or_else(|| Instant::now() + 2 * IDLE);
        let idle = Instant::now() + IDLE;
        tokio::select! {
            changed = self.stream.changed() => self.over = changed.is_err(),
            () = self.stop.cancelled() => self.over = true,
            () = sleep_until(end.min(idle)) => {
                self.over = self.end.is_some_and(|end| end <= Instant::now());
                self.say_position(text);
            }
        }
    }

    fn say_position(&self, text: &mut String) {
        let line = EventLine {
            position: self.stream.position().to_string(),
            kind: IDLE_LINE.to_owned(),
            serving: Some(self.store.lease_valid()),
            text: "no new events".to_owned(),
            ..EventLine::default()
        };
        push(text, &line);
    }

    fn add(&self, text: &mut String, placed: &PlacedEvent) {
        let Some(mut line) = self.store.with_state(|records| named_line(records, placed)) else {
            return;
        };
        if self.kinds.contains(line.kind.as_str())
            && self.node.is_none_or(|node| line.node == Some(node))
        {
            line.time = self.observer.history().time_of(placed.position);
            push(text, &line);
        }
    }
}

fn push(text: &mut String, line: &EventLine) {
    // It cannot fail: a line is made of texts and numbers.
    text.push_str(&serde_json::to_string(line).unwrap_or_default());
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use holdfast_monitor::observer::event_lines::line_of;
    use persistence_model::Event;
    use persistence_model::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn one_caller_leaves_places_to_others() {
        let (places, lines) = (Arc::default(), Mutex::new(PerMinute::new(LINES_PER_MINUTE)));
        let limits = Limits {
            event_watchers: 6,
            event_watchers_per_caller: 2,
            ..Limits::default()
        };
        let place = |caller| place(&places, &lines, &limits, caller);
        let mut held = Vec::new();
        for caller in ["ann", "bob", "eve"] {
            for _ in 0..2 {
                held.push(place(caller).unwrap());
            }
            assert_eq!(
                place(caller).map(drop).unwrap_err().status(),
                StatusCode::SERVICE_UNAVAILABLE
            );
        }
        assert!(place("zoe").is_err(), "all places are taken");
        held.pop();
        assert!(place("zoe").is_ok());
    }

    #[test]
    fn changes_of_files_are_told_only_when_asked_for() {
        let all = kinds(None).unwrap();
        assert!(all.contains("open_taken") && !all.contains(FILE_CHANGED));
        assert_eq!(kinds(Some("node_up")).unwrap(), BTreeSet::from(["node_up"]));
        assert!(
            kinds(Some("file_changed,node_up"))
                .unwrap()
                .contains(FILE_CHANGED)
        );
        assert_eq!(
            kinds(Some("node_up,")).unwrap_err().status(),
            StatusCode::BAD_REQUEST
        );
    }

    #[test]
    fn a_line_says_where_to_go_on_and_holds_only_what_there_is() {
        let event = Event::NodeDown {
            node: NodeId(2),
            incarnation: Incarnation(5),
        };
        let mut text = String::new();
        push(&mut text, &line_of("31.4".parse().unwrap(), &event));
        let expected = "{\"position\":\"31.4\",\"kind\":\"node_down\",\"node\":2,\"incarnation\":5,\"text\":\"node 2 is down\"}\n";
        assert_eq!(text, expected);
        assert_eq!(
            serde_json::from_str::<EventLine>(&text).unwrap().position,
            "31.4"
        );
    }
}
