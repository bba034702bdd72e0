//! Sessions of browsers. Browsers send a cookie to every HTTPS port of a host, so the cookie holds
//! a short-lived id, and the admin token stays in this node's memory.

use std::{collections::BTreeMap, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::HeaderValue;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A session without requests and without an open page expires after this time.
const IDLE_MAX: Duration = Duration::from_mins(15);
/// Every session expires after this time.
const AGE_MAX: Duration = Duration::from_hours(8);
/// A further logon with a token ends that token's oldest session.
const SESSIONS_PER_TOKEN_MAX: usize = 256;

struct Session {
    /// `Bearer …`
    token: HeaderValue,
    began: Instant,
    used: Instant,
}

impl Session {
    fn is_valid(&self) -> bool {
        self.used.elapsed() < IDLE_MAX && self.began.elapsed() < AGE_MAX
    }
}

/// By the hash of their ids: the time of a lookup reveals nothing about an id.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<Vec<u8>, Session>>);

fn key_of(id: &str) -> Vec<u8> {
    digest(&SHA256, id.as_bytes()).as_ref().to_vec()
}

impl Sessions {
    /// Begins a session for a token that the API has accepted. None: there is no randomness.
    pub(crate) fn begin(&self, token: HeaderValue) -> Option<String> {
        let mut random = [0; 32];
        aws_lc_rs::rand::fill(&mut random).ok()?;
        let (id, began) = (hex::encode(random), Instant::now());
        let mut all = self.0.lock();
        all.retain(|_, session| session.is_valid());
        let own = all.iter().filter(|(_, session)| session.token == token);
        if own.clone().count() >= SESSIONS_PER_TOKEN_MAX {
            let oldest = own.min_by_key(|(_, session)| session.began)?.0.clone();
            all.remove(&oldest);
        }
        all.insert(
            key_of(&id),
            Session {
                token,
                began,
                used: began,
            },
        );
        Some(id)
    }

    /// The token of a valid session, which counts as used.
    pub(crate) fn token(&self, id: &str) -> Option<HeaderValue> {
        let mut all = self.0.lock();
        let session = all
            .get_mut(&key_of(id))
            .filter(|session| session.is_valid())?;
        session.used = Instant::now();
        Some(session.token.clone())
    }

    pub(crate) fn end(&self, id: &str) {
        self.0.lock().remove(&key_of(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_session_expires_when_idle_and_after_eight_hours() {
        let sessions = Sessions::default();
        let begin = || {
            sessions
                .begin(HeaderValue::from_static("Bearer a"))
                .unwrap()
        };
        let (idle, busy) = (begin(), begin());
        for minutes in (10..=480).step_by(10) {
            tokio::time::advance(Duration::from_mins(10)).await;
            assert_eq!(sessions.token(&busy).is_some(), minutes < 480);
            assert!(minutes != 20 || sessions.token(&idle).is_none());
        }
    }
}
