//! Sessions, handles and locks as operators see them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use admin_api::in_use::{HandleView, LockView, SessionView};
use holdfast_base::clock::time_text;
use persistence_model::{ByteRangeLock, LogTime, Open, Session, State as Records};

use crate::Admin;

/// Log time in the words of a clock on the wall.
#[derive(Clone, Copy)]
pub(super) struct Wall {
    now: LogTime,
    clock: SystemTime,
}

impl Wall {
    pub(super) fn of(admin: &Admin) -> Self {
        Self {
            now: admin.store.log_time(),
            clock: SystemTime::now(),
        }
    }

    /// The date of a log time. What is still to come is told as if no time without a leader came
    /// before it.
    pub(super) fn text(&self, records: &Records, at: LogTime) -> String {
        let ahead = Duration::from_millis(at.0.saturating_sub(self.now.0));
        let time = match records.dates().unix_ms(at) {
            Some(unix_ms) if at <= self.now => {
                UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms))
            }
            // The leader has not noted a date yet.
            None if at <= self.now => self
                .clock
                .checked_sub(Duration::from_millis(self.now.0 - at.0)),
            _ => self.clock.checked_add(ahead),
        };
        time.map_or_else(String::new, time_text)
    }

    pub(super) fn age_s(&self, at: LogTime) -> u64 {
        self.now.0.saturating_sub(at.0) / 1000
    }
}

/// Whose an open is.
pub(super) struct Client<'a> {
    pub(super) user: &'a str,
    pub(super) address: &'a str,
}

pub(super) fn client_of<'a>(records: &'a Records, open: &'a Open) -> Client<'a> {
    let session = open.owner.and_then(|owner| records.session(owner.session));
    match (session, &open.away) {
        (Some(session), _) => Client {
            user: &session.user_name,
            address: &session.client_address,
        },
        (None, Some(away)) => Client {
            user: &away.user_name,
            address: &away.client_address,
        },
        (None, None) => Client {
            user: "",
            address: "",
        },
    }
}

pub(super) fn session_view(records: &Records, session: &Session, wall: Wall) -> SessionView {
    SessionView {
        id: format!("{:#x}", session.id.0),
        node: session.node.0,
        user: session.user_name.to_string(),
        sid: session.user.to_string(),
        client: session.client_address.to_string(),
        client_guid: session.client_guid.to_string(),
        handles: records.opens_of_session(session.id).count(),
        since: wall.text(records, session.opened_at),
        age_s: wall.age_s(session.opened_at),
        protocol: None,
        error: None,
    }
}

pub(super) fn handle_view(records: &Records, open: &Open, wall: Wall) -> HandleView {
    let client = client_of(records, open);
    HandleView {
        id: format!("{:#x}", open.id.0),
        share: records
            .share(open.share)
            .map(|share| share.name.clone())
            .unwrap_or_default(),
        path: open.path.to_string(),
        node: open.owner.map(|owner| owner.node.0),
        session: open.owner.map(|owner| format!("{:#x}", owner.session.0)),
        class: format!("{:?}", open.class).to_lowercase(),
        user: client.user.to_owned(),
        sid: open.user.to_string(),
        client: client.address.to_owned(),
        client_guid: open.client_guid.to_string(),
        access: format!("{:#010x}", open.granted_access.0),
        share_access: format!("{:#x}", open.share_access.0),
        locks: records.lock_count(open.id),
        since: wall.text(records, open.opened_at),
        age_s: wall.age_s(open.opened_at),
        away_since: open
            .away
            .as_ref()
            .map(|away| wall.text(records, away.since)),
        away_until: open.expires_at().map(|until| wall.text(records, until)),
    }
}

pub(super) fn lock_view(
    records: &Records,
    open: &Open,
    lock: &ByteRangeLock,
    wall: Wall,
) -> LockView {
    let client = client_of(records, open);
    LockView {
        handle: format!("{:#x}", open.id.0),
        share: records
            .share(open.share)
            .map(|share| share.name.clone())
            .unwrap_or_default(),
        path: open.path.to_string(),
        node: open.owner.map(|owner| owner.node.0),
        user: client.user.to_owned(),
        client: client.address.to_owned(),
        offset: lock.offset,
        length: lock.length,
        exclusive: lock.exclusive,
        since: wall.text(records, open.opened_at),
        away_since: open
            .away
            .as_ref()
            .map(|away| wall.text(records, away.since)),
        away_until: open.expires_at().map(|until| wall.text(records, until)),
    }
}

#[cfg(test)]
mod tests {
    use persistence_model::{Command, DateMark};

    use super::*;

    #[test]
    fn an_hour_without_a_leader_moves_no_time_of_what_came_before_it() {
        let (mut records, hour) = (Records::new(), 3_600_000);
        // It is 10:00:01 by all clocks, 1970; there was no leader from 8 to 9.
        let wall = Wall {
            now: LogTime(2 * hour + 1000),
            clock: UNIX_EPOCH + Duration::from_millis(10 * hour + 1000),
        };
        let opened = LogTime(hour / 2);
        assert_eq!(wall.text(&records, opened), "1970-01-01T08:30:00.000Z");
        let init = Command::ClusterInit {
            net_name: "HF".to_owned(),
            server_guid: smb_types::Guid([7; 16]),
        };
        records.apply(LogTime(0), &init);
        for (since, unix_ms) in [(1, 7 * hour + 1), (hour + 1, 9 * hour + 1)] {
            let since = LogTime(since);
            records.apply(since, &Command::DateNote(DateMark { since, unix_ms }));
        }
        for (at, text) in [
            (opened, "1970-01-01T07:30:00.000Z"),
            (LogTime(hour), "1970-01-01T08:00:00.000Z"),
            (LogTime(hour + 5000), "1970-01-01T09:00:05.000Z"),
            (LogTime(3 * hour), "1970-01-01T11:00:00.000Z"),
        ] {
            assert_eq!(wall.text(&records, at), text);
        }
    }
}
