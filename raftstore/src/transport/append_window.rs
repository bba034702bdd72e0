//! When a follower gets its next append request.
//!
//! Normally it gets one when it has answered the last: more at once cost more messages, and were no
//! quicker. But a follower that answers a later heartbeat first has received the entries, and only
//! waits for its disk. It gets the next request too, so that it can keep applying. A silent
//! follower, or one behind a slow link, gets nothing extra.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// Unanswered requests to one follower at most.
pub(super) const APPENDS_MAX: usize = 1024;
/// A heartbeat counts if it was sent this long after the request. A healthy disk is quicker.
const OVERTAKEN_AFTER: Duration = Duration::from_millis(10);

/// The last request that was sent to a follower.
pub(super) struct Sent {
    pub(super) at: Instant,
    /// Fires if the follower has stored all of it, and is closed after any other outcome.
    pub(super) stored: oneshot::Receiver<()>,
}

/// Why the next request may be sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// No request is unanswered.
    Idle,
    /// The last request waits for the follower's disk, and so will the next.
    Overtaken,
}

/// For each follower, when the newest heartbeat that it has answered was sent.
#[derive(Default)]
pub(crate) struct AppendWindow(watch::Sender<BTreeMap<u64, Instant>>);

impl AppendWindow {
    pub(super) fn heartbeat_answered(&self, follower: u64, sent: Instant) {
        self.0.send_modify(|all| {
            all.insert(follower, sent);
        });
    }

    /// Waits until the next request may be sent. `None` if the last request has failed.
    pub(super) async fn turn(&self, follower: u64, last: Option<Sent>) -> Option<Turn> {
        let Some(Sent { at, stored }) = last else {
            return Some(Turn::Idle);
        };
        let (mut heartbeats, late) = (self.0.subscribe(), at + OVERTAKEN_AFTER);
        tokio::select! {
            biased;
            stored = stored => stored.ok().map(|()| Turn::Idle),
            _ = heartbeats.wait_for(|all| all.get(&follower) >= Some(&late)) => Some(Turn::Overtaken),
        }
    }
}
