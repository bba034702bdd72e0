//! Open pages follow what happens: server-sent events with the sections that have changed.
//!
//! All pages that show the same get the same rendering. The pause before the next one is
//! [`PAUSES`] times as long as it kept a processor busy, for each page that is followed: however
//! much there is to show, and to however many, it costs half a hundredth of a core.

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
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    Dashboard, Fields,
    api::{Api, PAUSES, timed},
    view::{Section, View},
};

/// Header of a stream of events.
const EVENTS: (HeaderName, &str) = (header::CONTENT_TYPE, "text/event-stream");
/// Shortest pause between two renderings.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest pause between two renderings.
const PAUSE_MAX: Duration = Duration::from_secs(300);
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

type Rendering = Arc<Vec<Sent>>;
/// What a page shows, and whether with the buttons of operators.
type Key = (String, bool);

/// The pages that are followed now.
pub(crate) struct Live {
    /// The node itself: views ask for nothing that viewers may not see.
    own: Api,
    stop: CancellationToken,
    feeds: Arc<Mutex<BTreeMap<Key, watch::Sender<Rendering>>>>,
}

impl Live {
    pub(crate) fn new(own: Api, stop: CancellationToken) -> Self {
        Self {
            own,
            stop,
            feeds: Arc::default(),
        }
    }

    /// The renderings of a page; None when too many different ones are followed.
    fn follow(&self, view: View, is_operator: bool) -> Option<watch::Receiver<Rendering>> {
        let key = (view.address(), is_operator);
        let mut feeds = self.feeds.lock();
        if let Some(feed) = feeds.get(&key) {
            let mut receiver = feed.subscribe();
            // It begins with everything that there is.
            receiver.mark_changed();
            return Some(receiver);
        }
        if feeds.len() >= FEEDS_MAX {
            return None;
        }
        let (sender, receiver) = watch::channel(Rendering::default());
        feeds.insert(key.clone(), sender);
        let (own, feeds) = (self.own.as_role(is_operator), Arc::clone(&self.feeds));
        let rendered = render(own, view, key, feeds);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(rendered));
        Some(receiver)
    }
}

/// Renders a page again and again, until no page shows it.
async fn render(
    api: Api,
    view: View,
    key: Key,
    feeds: Arc<Mutex<BTreeMap<Key, watch::Sender<Rendering>>>>,
) {
    let mut number = 0;
    loop {
        let (sections, busy) = timed(view.sections(&api)).await;
        let followed = u32::try_from(feeds.lock().len()).unwrap_or(u32::MAX);
        if let Ok(sections) = sections {
            number += 1;
            let feeds = feeds.lock();
            let Some(feed) = feeds.get(&key) else { return };
            feed.send_if_modified(|before| {
                let now = changed(before, sections, number);
                let is_new = now.iter().any(|section| section.changed == number);
                *before = Arc::new(now);
                is_new
            });
        }
        tokio::time::sleep(
            busy.saturating_mul(PAUSES.saturating_mul(followed))
                .clamp(PAUSE_MIN, PAUSE_MAX),
        )
        .await;
        let mut feeds = feeds.lock();
        if feeds
            .get(&key)
            .is_none_or(|feed| feed.receiver_count() == 0)
        {
            feeds.remove(&key);
            return;
        }
    }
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
    let Some(receiver) = dashboard.live.follow(view, api.is_operator()) else {
        return last_word("still");
    };
    let following = Following {
        receiver,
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
        let rendering = Arc::clone(&self.receiver.borrow_and_update());
        let news = rendering
            .iter()
            .filter(|section| section.changed > self.seen);
        let text: String = news.map(|section| &*section.text).collect();
        let newest = rendering.iter().map(|section| section.changed).max();
        self.seen = newest.unwrap_or(self.seen);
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
