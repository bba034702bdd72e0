//! The Kerberos replay cache: the authenticators that any node has accepted recently.
//!
//! A node reports its authenticators to the others in the background. A logon does not wait for
//! that, because clients log on exactly when a node has just died (docs/design/security.md).

mod report;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use smb_auth::spnego::authenticator::AuthenticatorId;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::report::run;

/// An authenticator is valid from five minutes before its time until five minutes after it.
const KEPT: Duration = Duration::from_mins(10);
/// Beyond this the oldest entries are dropped: 1,700 logons a second for ten minutes.
const ENTRIES_MAX: usize = 1 << 20;
/// Authenticators in one message: 32 KiB.
const MESSAGE_ENTRIES_MAX: usize = 2048;

/// The cache of one node.
#[derive(Debug, Default)]
pub(crate) struct ReplayCache {
    entries: Mutex<Entries>,
    has_unreported: Notify,
}

#[derive(Debug, Default)]
struct Entries {
    known: BTreeSet<AuthenticatorId>,
    by_age: VecDeque<(Instant, AuthenticatorId)>,
    unreported: Vec<AuthenticatorId>,
}

impl Entries {
    /// False: it is known already.
    fn insert(&mut self, id: AuthenticatorId) -> bool {
        let now = Instant::now();
        while let Some(&(at, oldest)) = self.by_age.front()
            && (now >= at + KEPT || self.by_age.len() >= ENTRIES_MAX)
        {
            self.by_age.pop_front();
            self.known.remove(&oldest);
        }
        let is_new = self.known.insert(id);
        self.by_age.extend(is_new.then_some((now, id)));
        is_new
    }
}

impl ReplayCache {
    /// Records the authenticator of a valid ticket. False: it is a replay.
    pub(crate) fn admit(&self, id: AuthenticatorId) -> bool {
        let mut entries = self.entries.lock();
        let is_new = entries.insert(id);
        if is_new && entries.unreported.len() < MESSAGE_ENTRIES_MAX {
            entries.unreported.push(id);
            self.has_unreported.notify_one();
        }
        is_new
    }

    /// Records the authenticators that another node has accepted.
    pub(crate) fn learn(&self, ids: Vec<AuthenticatorId>) {
        let mut entries = self.entries.lock();
        for id in ids {
            entries.insert(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_authenticator_is_refused_for_as_long_as_it_is_valid() {
        let cache = ReplayCache::default();
        cache.learn(vec![[2; 16]]);
        assert!(cache.admit([1; 16]));
        tokio::time::advance(Duration::from_secs(599)).await;
        assert!(!cache.admit([1; 16]) && !cache.admit([2; 16]));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(cache.admit([3; 16]));
        assert_eq!(cache.entries.lock().known.len(), 1);
    }
}
