//! ReportWrites, and the rule that an open is reclaimed only with its writes
//! (docs/design/opens.md, Unsynced writes of durable handles).

use serde::{Deserialize, Serialize};
use smb_types::NtStatus;

use crate::arbiter::close::client_of;
use crate::class::Class;
use crate::effects::{CommandResult, Effects, refuse};
use crate::event::Event;
use crate::id::{OpenId, SessionId};
use crate::outcome::Outcome;
use crate::record::{CachedWrites, Open, Owner, WriteCache, WriteState};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// A statement about the writes that one session has made through an open.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WritesReport {
    /// The open.
    pub open: OpenId,
    /// The session.
    pub session: SessionId,
    /// Orders the reports: one that arrives after a report with a higher number is ignored.
    pub number: u64,
    /// Where the writes are.
    pub state: WriteState,
}

impl WritesReport {
    /// The number of the report after which the session writes no more. The first one counts.
    pub const FINAL: u64 = u64::MAX;
}

/// A forgotten `Synced` only refuses a reclaim; the others, forgotten, would admit one.
pub(crate) fn class(reports: &[WritesReport]) -> Class {
    if reports.iter().all(|r| r.state == WriteState::Synced) {
        Class::Volatile
    } else {
        Class::Persistent
    }
}

/// FILE_CLOSED if unsynced writes are reported too late: they must not be acknowledged.
pub(crate) fn report(
    state: &mut State,
    fx: &mut Effects,
    reports: &[WritesReport],
) -> CommandResult {
    let mut is_late = false;
    for report in reports {
        let Some(mut writes) = state.unsettled_writes(report.open, report.session) else {
            is_late |= report.state == WriteState::Unsynced;
            continue;
        };
        let Some(open) = state.open(report.open) else {
            continue;
        };
        let has_writer = !open.is_detached() && !state.is_over(&writes.writer);
        if report.state == WriteState::Unsynced && !has_writer {
            is_late = true;
            continue;
        }
        if report.number <= writes.report {
            continue;
        }
        if report.state == WriteState::Lost {
            let client = client_of(state, open, fx.now);
            fx.event(Event::WritesLost {
                open: open.id,
                node: writes.writer.node,
                share: open.share,
                path: open.path.to_string(),
                user: client.user_name.to_string(),
                client: client.client_address.to_string(),
            });
        }
        if let Some(file) = open.file.filter(|_| !has_writer) {
            fx.changed(file);
        }
        (writes.report, writes.state) = (report.number, report.state);
        state.set_cached_writes(writes);
    }
    if is_late {
        return refuse(NtStatus::FILE_CLOSED);
    }
    Ok(Outcome::Done)
}

/// An open is about to lose its session: notes which cache may hold its writes.
pub(crate) fn detach(state: &mut State, id: OpenId) {
    let Some(owner) = state.open(id).and_then(|open| open.owner) else {
        return;
    };
    let writes = state.unsettled_writes(id, owner.session);
    let Some(mut writes) = writes.filter(|writes| writes.state == WriteState::Unsynced) else {
        return;
    };
    let storage = state.node_storage(owner.node, owner.incarnation);
    let addresses = state.mount_addresses(owner.node, owner.incarnation);
    let sessions = storage.iter().flat_map(|storage| &storage.ceph);
    let ceph: Option<Vec<_>> = sessions
        .map(|session| addresses.iter().find(|mount| mount.is_of(session)).cloned())
        .collect();
    writes.cache = state.node(owner.node).map(|node| {
        Box::new(WriteCache {
            boot_id: node.boot_id.clone(),
            ceph: ceph.unwrap_or_default(),
        })
    });
    state.set_cached_writes(writes);
}

/// An open has a new session, which has written nothing yet.
pub(crate) fn attach(state: &mut State, open: OpenId, writer: Owner) {
    if state.cached_writes(open).is_some() {
        state.set_cached_writes(CachedWrites {
            open,
            writer,
            report: 0,
            state: WriteState::Synced,
            cache: None,
        });
    }
}

/// Refuses the reclaim of an open whose writes are not known to have survived.
// MS-SMB2 3.3.5.9.12
// deviation: a server that loses its cache loses its durable handles too; here they outlive it.
pub(crate) fn check_survived(state: &State, open: &Open) -> CommandResult<()> {
    match state.cached_writes(open.id).map(|writes| writes.state) {
        None | Some(WriteState::Synced) => Ok(()),
        Some(WriteState::Unsynced) => refuse(NtStatus::FILE_NOT_AVAILABLE),
        // Not OBJECT_NAME_NOT_FOUND: Linux then opens the file again and reports nothing.
        Some(WriteState::Lost) => refuse(NtStatus::FILE_INVALID),
    }
}

impl State {
    /// What is recorded about the writes of an open.
    #[must_use]
    pub fn cached_writes(&self, open: OpenId) -> Option<&CachedWrites> {
        self.cached_writes.get(&open)
    }

    /// The writes of a session through an open, as long as their final report is missing.
    #[must_use]
    pub fn unsettled_writes(&self, id: OpenId, session: SessionId) -> Option<CachedWrites> {
        let open = self.open(id).filter(|open| open.caches_writes())?;
        let writes = match self.cached_writes(id) {
            Some(writes) => writes.clone(),
            None => CachedWrites {
                open: id,
                writer: open
                    .owner
                    .filter(|_| self.level() >= level::CACHED_WRITES)?,
                report: 0,
                state: WriteState::Unsynced,
                cache: None,
            },
        };
        (writes.writer.session == session && writes.report != WritesReport::FINAL).then_some(writes)
    }

    fn set_cached_writes(&mut self, writes: CachedWrites) {
        self.touch(RecordKey::CachedWrites(writes.open));
        self.cached_writes.insert(writes.open, writes);
    }

    pub(crate) fn forget_cached_writes(&mut self, open: OpenId) {
        if self.cached_writes.remove(&open).is_some() {
            self.touch(RecordKey::CachedWrites(open));
        }
    }

    /// Every record of cached writes belongs to an open, and to its session if it has one.
    pub(crate) fn check_cached_writes(&self) -> Result<(), String> {
        let is_stray = |writes: &&CachedWrites| {
            let open = self.open(writes.open);
            open.is_none_or(|open| open.owner.is_some_and(|owner| owner != writes.writer))
        };
        let stray = self.cached_writes.values().find(is_stray);
        stray.map_or(Ok(()), |writes| {
            Err(format!("{:?}: cached writes of no writer", writes.open))
        })
    }
}
