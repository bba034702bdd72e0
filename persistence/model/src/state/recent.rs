//! The names behind the ids in events. An event is read after its session, open or share is gone,
//! so the latest of those are remembered. This is no record, and no command depends on it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::State;
use crate::{
    Incarnation, LogTime, NodeId,
    id::{OpenId, SessionId, ShareId},
    record::Share,
};

/// Entries of each kind.
const REMEMBERED_MAX: usize = 1024;
/// Handles whose timeout was restarted.
const RESTARTS_MAX: usize = 1 << 16;

/// The client of a session or an open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Party {
    /// The user's name.
    pub user: Arc<str>,
    /// The client's address.
    pub client: Arc<str>,
    /// Share and path of an open.
    pub file: Option<(ShareId, Arc<str>)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Recent {
    sessions: VecDeque<(SessionId, Party)>,
    opens: VecDeque<(OpenId, Party)>,
    shares: VecDeque<(ShareId, String)>,
    reclaims: VecDeque<(OpenId, (NodeId, LogTime))>,
    /// The last restart of a handle's timeout, and the time of its disconnect.
    restarts: BTreeMap<OpenId, (LogTime, LogTime)>,
    ends: VecDeque<(Incarnation, LogTime)>,
}

fn push<K, V>(list: &mut VecDeque<(K, V)>, key: K, value: Option<V>) {
    list.extend(value.map(|value| (key, value)));
    if list.len() > REMEMBERED_MAX {
        list.pop_front();
    }
}

fn find<'a, K: PartialEq, V>(list: &'a VecDeque<(K, V)>, key: &K) -> Option<&'a V> {
    let found = list.iter().rfind(|(known, _)| known == key);
    found.map(|(_, value)| value)
}

impl State {
    /// The client of a session that exists or has ended lately.
    #[must_use]
    pub fn party_of_session(&self, id: SessionId) -> Option<Party> {
        let Some(session) = self.sessions.get(&id) else {
            return find(&self.recent.sessions, &id).cloned();
        };
        Some(Party {
            user: Arc::clone(&session.user_name),
            client: Arc::clone(&session.client_address),
            file: None,
        })
    }

    /// The client and file of an open that exists or was taken away lately.
    #[must_use]
    pub fn party_of_open(&self, id: OpenId) -> Option<Party> {
        let Some(open) = self.opens.get(&id) else {
            return find(&self.recent.opens, &id).cloned();
        };
        let file = Some((open.share, Arc::clone(&open.path)));
        match (open.owner, &open.away) {
            (Some(owner), _) => Some(Party {
                file,
                ..self.party_of_session(owner.session)?
            }),
            (None, Some(away)) => Some(Party {
                user: away.user_name.clone(),
                client: away.client_address.clone(),
                file,
            }),
            (None, None) => None,
        }
    }

    /// The name of a share that exists or was removed lately.
    #[must_use]
    pub fn name_of_share(&self, id: ShareId) -> Option<&str> {
        let present = self.shares.get(&id).map(|share| &share.name);
        let name = present.or_else(|| find(&self.recent.shares, &id));
        name.map(String::as_str)
    }

    /// Where and when an open that was reclaimed lately had been disconnected.
    #[must_use]
    pub fn reclaimed_from(&self, id: OpenId) -> Option<(NodeId, LogTime)> {
        find(&self.recent.reclaims, &id).copied()
    }

    /// When an incarnation has ended, if that was lately.
    #[must_use]
    pub fn end_of(&self, incarnation: Incarnation) -> Option<LogTime> {
        find(&self.recent.ends, &incarnation).copied()
    }

    /// When a handle was disconnected whose timeout runs from `since`.
    #[must_use]
    pub fn disconnected_at(&self, id: OpenId, since: LogTime) -> LogTime {
        let restart = self
            .recent
            .restarts
            .get(&id)
            .filter(|(restart, _)| *restart == since);
        restart.map_or(since, |(_, disconnect)| *disconnect)
    }

    pub(crate) fn remember_disconnect(&mut self, id: OpenId, restart: LogTime) {
        if let Some(away) = self.opens.get(&id).and_then(|open| open.away.as_ref()) {
            let times = (
                restart.max(away.since),
                self.disconnected_at(id, away.since),
            );
            if self.recent.restarts.len() >= RESTARTS_MAX {
                self.recent.restarts.pop_first();
            }
            self.recent.restarts.insert(id, times);
        }
    }

    pub(crate) fn remember_reclaim(&mut self, id: OpenId) {
        self.remember_open(id);
        let away = self.opens.get(&id).and_then(|open| open.away.as_ref());
        if away.is_none() {
            self.recent.reclaims.retain(|(known, _)| *known != id);
        }
        let from = away.map(|away| (away.node, self.disconnected_at(id, away.since)));
        push(&mut self.recent.reclaims, id, from);
    }

    pub(crate) fn remember_end(&mut self, incarnation: Incarnation, now: LogTime) {
        push(&mut self.recent.ends, incarnation, Some(now));
    }

    pub(crate) fn remember_session(&mut self, id: SessionId) {
        let party = self.party_of_session(id);
        push(&mut self.recent.sessions, id, party);
    }

    pub(crate) fn remember_open(&mut self, id: OpenId) {
        let party = self.party_of_open(id);
        push(&mut self.recent.opens, id, party);
    }

    pub(crate) fn remember_share(&mut self, share: Share) {
        push(&mut self.recent.shares, share.id, Some(share.name));
    }
}
