//! Open pages follow what happens: server-sent events with the sections that have changed.
//!
//! All pages that show the same get the same rendering. The pause before the next one is
//! [`PAUSES`] times as long as it kept a processor busy, for each page that is followed, up to
//! [`PAUSE_MAX`]. So all pages together usually cost half a hundredth of a core. A page that has
//! just been loaded ends the pause, and gets no rendering that is older than itself.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    extract::{Query, Request, State},
    http::{HeaderName, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use futures::stream;
use parking_lot::Mutex;
use tokio::sync::{Notify, futures::OwnedNotified, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    Dashboard, Fields,
    api::{Api, PAUSE_MAX, PAUSES, timed},
    view::{Section, View, provenance},
};

/// Header of a stream of events.
const EVENTS: (HeaderName, &str) = (header::CONTENT_TYPE, "text/event-stream");
/// Shortest pause between two renderings.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Different pages that are followed at one time; the others show the moment of their loading.
const FEEDS_MAX: usize = 64;
/// A page without news hears that the node is there, and its token is looked at again.
const IDLE: Duration = Duration::from_secs(15);

/// A section as it goes to the pages, with the number of the rendering in which it changed.
#[derive(Clone)]
struct Sent {
    id: &'static str,
    text: Arc<str>,
    changed: u64,
}

#[derive(Default)]
struct Rendering {
    number: u64,
    sections: Vec<Sent>,
}

/// The renderings for all pages that show the same.
#[derive(Default)]
struct Feed {
    sender: watch::Sender<Rendering>,
    /// The number of the last rendering that has begun.
    begun: u64,
    /// The first rendering of the page that has joined last.
    awaited: u64,
    joined: Arc<Notify>,
}

type Feeds = Arc<Mutex<BTreeMap<Key, Feed>>>;
/// What a page shows, and whether with the buttons of operators.
type Key = (String, bool);

/// The pages that are followed now.
pub(crate) struct Live {
    /// The node itself: views ask for nothing that viewers may not see.
    own: Api,
    stop: CancellationToken,
    feeds: Feeds,
}

impl Live {
    pub(crate) fn new(own: Api, stop: CancellationToken) -> Self {
        Self {
            own,
            stop,
            feeds: Arc::default(),
        }
    }

    /// The renderings of a page, and the number of the first that is not older than the page. None
    /// when too many different pages are followed.
    fn follow(&self, view: View, is_operator: bool) -> Option<(watch::Receiver<Rendering>, u64)> {
        let key = (view.address(), is_operator);
        let mut feeds = self.feeds.lock();
        if !feeds.contains_key(&key) {
            if feeds.len() >= FEEDS_MAX {
                return None;
            }
            let own = self.own.as_role(is_operator);
            let rendered = render(own, view, key.clone(), Arc::clone(&self.feeds));
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(rendered));
        }
        let feed = feeds.entry(key).or_default();
        feed.awaited = feed.begun + 1;
        feed.joined.notify_waiters();
        Some((feed.sender.subscribe(), feed.awaited))
    }
}

/// Renders a page again and again, until no page shows it.
async fn render(api: Api, view: View, key: Key, feeds: Feeds) {
    let mut shown = None;
    while let Some((number, sender, joined)) = begin(&feeds, &key) {
        let (rendered, busy) = timed(view.render(&api)).await;
        let followed = u32::try_from(feeds.lock().len()).unwrap_or(u32::MAX);
        let awaited = feeds.lock().get(&key).map_or(0, |feed| feed.awaited);
        // After a failure each page keeps its other sections, which may be newer than the feed's.
        let (mut sections, failed) = match rendered {
            Ok((sections, provenance)) => {
                shown = Some(provenance);
                (sections, None)
            }
            Err(failed) => (Vec::new(), Some(failed)),
        };
        sections.push(provenance::section(
            shown.get_or_insert_default(),
            failed.as_ref(),
        ));
        sender.send_if_modified(|last| {
            let sections = changed(&last.sections, sections, number);
            let is_new = sections.iter().any(|section| section.changed == number);
            let is_awaited = last.number < awaited;
            *last = Rendering { number, sections };
            is_new || is_awaited
        });
        let pause = busy.saturating_mul(PAUSES.saturating_mul(followed));
        tokio::time::sleep(PAUSE_MIN).await;
        tokio::select! {
            () = tokio::time::sleep(pause.min(PAUSE_MAX).saturating_sub(PAUSE_MIN)) => {}
            () = joined => {}
            () = sender.closed() => {}
        }
    }
}

/// Begins the next rendering: its number, its destination, and a future that ends when a page joins
/// too late for it. Removes a feed that no page follows.
fn begin(feeds: &Feeds, key: &Key) -> Option<(u64, watch::Sender<Rendering>, OwnedNotified)> {
    let mut feeds = feeds.lock();
    let feed = feeds.get_mut(key)?;
    if feed.sender.is_closed() {
        feeds.remove(key);
        return None;
    }
    feed.begun += 1;
    let joined = Arc::clone(&feed.joined).notified_owned();
    Some((feed.begun, feed.sender.clone(), joined))
}

/// The sections, with the numbers of the renderings in which they changed.
fn changed(before: &[Sent], sections: Vec<Section>, number: u64) -> Vec<Sent> {
    let sent = |section: Section| {
        let html = admin_api::printable::printable_html(&section.markup.into_string());
        let event = serde_json::json!({"id": section.id, "html": html});
        let text: Arc<str> = format!("data: {event}\n\n").into();
        let known = before.iter().find(|known| known.id == section.id);
        match known.filter(|known| known.text == text) {
            Some(known) => known.clone(),
            None => Sent {
                id: section.id,
                text,
                changed: number,
            },
        }
    };
    sections.into_iter().map(sent).collect()
}

/// GET /live: the changes of the page that `of` names.
pub(crate) async fn stream(
    State(dashboard): State<Arc<Dashboard>>,
    Query(fields): Query<Fields>,
    request: Request,
) -> Response {
    let api = match dashboard
        .api_of(request.extensions(), request.headers())
        .await
    {
        Ok(api) => api,
        Err(_) => return last_word("over"),
    };
    let of = fields.get("of").map_or("", String::as_str);
    let Some(view) = View::of_address(of) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let Some((receiver, first)) = dashboard.live.follow(view, api.is_operator()) else {
        return last_word("still");
    };
    let following = Following {
        receiver,
        first,
        seen: 0,
        api,
        checked: Instant::now(),
        stop: dashboard.live.stop.child_token(),
        session: crate::logon::session_of(request.headers())
            .unwrap_or_default()
            .to_owned(),
        dashboard,
    };
    let pieces = stream::unfold(following, |mut following| async move {
        let piece = following.next().await?;
        Some((Ok::<_, Infallible>(piece), following))
    });
    ([EVENTS], Body::from_stream(pieces)).into_response()
}

/// An answer that ends with its only event: `over`, the caller has to log on again; `still`, the
/// page is not followed.
fn last_word(event: &str) -> Response {
    ([EVENTS], format!("event: {event}\ndata:\n\n")).into_response()
}

/// One open page.
struct Following {
    receiver: watch::Receiver<Rendering>,
    /// Renderings before this one may be older than the page.
    first: u64,
    /// The newest rendering that it has.
    seen: u64,
    api: Api,
    /// When its token was last found to be good.
    checked: Instant,
    session: String,
    dashboard: Arc<Dashboard>,
    stop: CancellationToken,
}

impl Following {
    /// The next events; `None` when there are no more.
    async fn next(&mut self) -> Option<String> {
        let changed = tokio::select! {
            () = self.stop.cancelled() => return None,
            changed = tokio::time::timeout(IDLE, self.receiver.changed()) => changed,
        };
        // Nothing renders the page any more.
        if let Ok(Err(_)) = changed {
            return None;
        }
        if self.checked.elapsed() >= IDLE {
            // A token that was removed or is over sees nothing more.
            if self.dashboard.sessions.token(&self.session).is_none()
                || self.api.know_caller().await.is_err()
            {
                self.stop.cancel();
                return Some("event: over\ndata:\n\n".to_owned());
            }
            self.checked = Instant::now();
        }
        let rendering = self.receiver.borrow_and_update();
        let mut text = String::new();
        if rendering.number >= self.first {
            let sections = rendering.sections.iter();
            let news = sections.filter(|section| section.changed > self.seen);
            text.extend(news.map(|section| &*section.text));
            self.seen = rendering.number;
        }
        // A comment: the browser sees that the node is there.
        Some(if text.is_empty() {
            ":\n\n".to_owned()
        } else {
            text
        })
    }
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn only_sections_that_are_others_count_as_changed() {
        let sections = |second: &str| {
            let section = |id, text: &str| Section {
                id,
                markup: html! { p { (text) } },
            };
            vec![section("one", "same"), section("two", second)]
        };
        let first = changed(&[], sections("a"), 1);
        let second = changed(&first, sections("<b>"), 2);
        let numbers: Vec<u64> = second.iter().map(|section| section.changed).collect();
        assert_eq!(numbers, [1, 2]);
        assert_eq!(
            &*second[1].text,
            "data: {\"html\":\"<p>&lt;b&gt;</p>\",\"id\":\"two\"}\n\n"
        );
    }
}
