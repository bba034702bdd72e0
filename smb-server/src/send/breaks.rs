//! Delivers lease and oplock breaks to the client that holds the rights (MS-SMB2 3.3.4.6, 3.3.4.7).
//!
//! Whether and to what something is broken is in the records, and so is the time the client has. A
//! notification is delivered when the client's kernel has acknowledged it: what is lost on one
//! channel goes out on the next, and a client that takes it on none is cut off.
//! docs/operations/failure-semantics.md has a row for each message that can be lost.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use persistence_model::{
    BreakTarget, Command, FileKey, Lease, LeaseId, OpenId, Outcome, SessionId,
};
use smb_proto::message::oplock_break::{
    LEASE_BREAK_ACK_REQUIRED, LeaseBreakNotification, OplockBreak,
};
use smb_types::{CreateAction, LeaseState, OplockLevel};
use tokio::time::Instant;

use super::notification::notify;
use crate::state::pending_breaks::PendingBreak;
use crate::{
    state::{Connection, Open, Server, Session},
    store::StoreExt as _,
};

/// So many silent channels are tried one after the other; then all others side by side.
const ONE_BY_ONE: usize = 3;
/// Those begin so far apart: the client gets the break in the order of its channels, and on no more
/// of them once it has answered.
const STAGGER: Duration = Duration::from_millis(25);
/// How soon, and then how often at least, the kernel is asked what the client has acknowledged.
const ACKNOWLEDGED_POLL_MIN: Duration = Duration::from_millis(1);
/// As above.
const ACKNOWLEDGED_POLL_MAX: Duration = Duration::from_millis(50);
/// How long a break waits for the answer to the CREATE that got what is to be broken.
const GRANT_WAIT: Duration = Duration::from_millis(500);
/// How often it looks.
const GRANT_POLL: Duration = Duration::from_millis(2);

/// A lease break to deliver.
#[derive(Debug, Clone)]
pub struct LeaseBreak {
    /// Which lease.
    pub lease: LeaseId,
    /// Which file.
    pub file: FileKey,
    /// Before.
    pub current: LeaseState,
    /// After.
    pub new: LeaseState,
    /// NewEpoch.
    pub epoch: u16,
    /// The client must acknowledge.
    pub ack_required: bool,
    /// No other node has opens of this lease: if it cannot be delivered here, it cannot be
    /// delivered.
    pub only_here: bool,
}

/// Delivers a lease break on any channel of the client.
// MS-SMB2 3.3.4.7
// Any connection of the client will do, the next one if sending fails. The notification has no
// session.
pub(crate) async fn lease_break(
    server: Arc<Server>,
    notice: LeaseBreak,
    pending_break: PendingBreak,
) {
    let holders = |server: &Server| -> Vec<Arc<Open>> {
        // The records know them: this node may have very many opens.
        let of_lease: Vec<OpenId> = server.store.with_state(|state| {
            state
                .lease(&notice.file, notice.lease)
                .map_or_else(Vec::new, |lease| lease.opens.iter().copied().collect())
        });
        of_lease
            .into_iter()
            .filter_map(|open| server.open(open))
            .collect()
    };
    let opens = until_known(|| Some(holders(&server)).filter(|opens| !opens.is_empty()))
        .await
        .unwrap_or_default();
    let version_2 = server.store.with_state(|state| {
        state
            .lease(&notice.file, notice.lease)
            .is_some_and(|lease| lease.version == 2)
    });
    let body = LeaseBreakNotification {
        new_epoch: if version_2 { notice.epoch } else { 0 },
        flags: if notice.ack_required {
            LEASE_BREAK_ACK_REQUIRED
        } else {
            0
        },
        lease_key: notice.lease.key,
        current_state: notice.current,
        new_state: notice.new,
    };
    let announcement = Announcement {
        file: notice.file,
        session_id: 0,
        body: Body::Lease(body),
        // Oldest first: that is the one most clients listen to.
        channels: &|| server.clients.connections(&notice.lease.client_guid),
        seal: &|connection| {
            opens.iter().find_map(|open| {
                connection
                    .session(open.session_id)
                    .filter(|session| seals(session, open))
            })
        },
        is_over: &|| {
            let waits = |lease: &Lease| {
                !notice.ack_required || (lease.breaking && lease.epoch == notice.epoch)
            };
            server
                .store
                .with_state(|state| !state.lease(&notice.file, notice.lease).is_some_and(waits))
        },
    };
    if announce(&server, &announcement, Some(pending_break)).await == BreakDelivery::Nowhere
        && notice.only_here
    {
        undeliverable(&server, BreakTarget::Lease(notice.lease)).await;
    }
}

/// An oplock break to deliver.
#[derive(Debug, Clone, Copy)]
pub struct OplockNotice {
    /// Whose oplock.
    pub open: OpenId,
    /// Its session.
    pub session: SessionId,
    /// After.
    pub level: OplockLevel,
    /// The client must acknowledge.
    pub ack_required: bool,
}

/// Delivers an oplock break on any channel of the open's session.
// MS-SMB2 3.3.4.6
pub(crate) async fn oplock_break(
    server: Arc<Server>,
    notice: OplockNotice,
    pending_break: Option<PendingBreak>,
) {
    let OplockNotice {
        open: open_id,
        session: session_id,
        level,
        ack_required,
    } = notice;
    let Some(open) = until_known(|| {
        server
            .open(open_id)
            .filter(|open| open.session_id == session_id)
    })
    .await
    else {
        return not_answered_in_time(&server, open_id).await;
    };
    let session = server.session(session_id);
    let channels = || {
        let mut connections: Vec<Arc<Connection>> = open.connection.upgrade().into_iter().collect();
        for id in session
            .iter()
            .flat_map(|session| session.channel_connections())
        {
            if let Some(connection) = server.connection(id)
                && !connections.iter().any(|known| known.connection_id == id)
            {
                connections.push(connection);
            }
        }
        connections
    };
    let announcement = Announcement {
        file: open.file,
        session_id: session_id.0,
        body: Body::Oplock(OplockBreak {
            oplock_level: level.to_wire(),
            file_id: open.file_id,
        }),
        channels: &channels,
        seal: &|_| session.clone().filter(|session| seals(session, &open)),
        is_over: &|| {
            let waits = |open: &persistence_model::Open| !ack_required || open.oplock.breaking;
            server
                .store
                .with_state(|state| !state.open(open_id).is_some_and(waits))
        },
    };
    if announce(&server, &announcement, pending_break).await == BreakDelivery::Nowhere {
        undeliverable(&server, BreakTarget::Open(open_id)).await;
    }
}

/// What is announced to one client, and where it can be.
struct Announcement<'a> {
    file: FileKey,
    /// 0 for leases.
    session_id: u64,
    body: Body,
    /// The client's channels as they are now, the best first.
    channels: &'a (dyn Fn() -> Vec<Arc<Connection>> + Send + Sync),
    /// Whose keys encrypt it on a channel, if any do.
    seal: &'a (dyn Fn(&Connection) -> Option<Arc<Session>> + Send + Sync),
    /// The client has answered, or has nothing left to answer for.
    is_over: &'a (dyn Fn() -> bool + Send + Sync),
}

enum Body {
    Lease(LeaseBreakNotification),
    Oplock(OplockBreak),
}

impl Body {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Lease(body) => body.encode(out),
            Self::Oplock(body) => body.encode(out),
        }
    }
}

/// How an announcement ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BreakDelivery {
    /// The client has it.
    Yes,
    /// The client acknowledged it on none of its channels. They are being closed, and the records
    /// hear of the end of its sessions as with any lost connection.
    Lost,
    /// The client has no channel here.
    Nowhere,
}

/// How an announcement ended on one channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Taken,
    /// The client's kernel acknowledges nothing.
    Silent,
    Gone,
}

/// Announces something on one channel after the other until the client's kernel has acknowledged
/// it. A client that does so on none of them is not told: it loses its connections, and with them
/// the handles that others wait for.
// MS-SMB2 3.3.4.6, 3.3.4.7
// Sending has failed where the client did not get it. That our own kernel took it says nothing of a
// client without power or network.
async fn announce(
    server: &Server,
    what: &Announcement<'_>,
    mut pending_break: Option<PendingBreak>,
) -> BreakDelivery {
    let (mut tried, mut silent, mut is_lost) =
        (BTreeSet::new(), Vec::<Arc<Connection>>::new(), false);
    loop {
        let mut untried = (what.channels)();
        untried.retain(|connection| !tried.contains(&connection.connection_id));
        // Those that were silent the last time, and are still, come last.
        untried.sort_by_key(|connection| connection.is_silent());
        if untried.is_empty() {
            if silent.is_empty() {
                return if is_lost {
                    BreakDelivery::Lost
                } else {
                    BreakDelivery::Nowhere
                };
            }
            silent
                .drain(..)
                .for_each(|connection| connection.give_up(what.file));
            is_lost = true;
            // Unless the client has opened another one meanwhile.
            continue;
        }
        if tried.len() < ONE_BY_ONE {
            untried.truncate(1);
        }
        tried.extend(untried.iter().map(|connection| connection.connection_id));
        let deliveries = (0..).zip(&untried).map(|(place, connection)| {
            let pending_break = pending_break.take();
            async move {
                if place > 0 {
                    tokio::time::sleep(STAGGER * place).await;
                    if (what.is_over)() {
                        return Delivery::Taken;
                    }
                }
                deliver(server, connection, what, pending_break).await
            }
        });
        let ends = futures::future::join_all(deliveries).await;
        if ends.contains(&Delivery::Taken) {
            return BreakDelivery::Yes;
        }
        silent.extend(
            untried
                .into_iter()
                .zip(ends)
                .filter(|(_, end)| *end == Delivery::Silent)
                .map(|(connection, _)| connection),
        );
    }
}

/// Sends an announcement on one channel and waits until the client's kernel has acknowledged it. As
/// long as it acknowledges anything, it is only slow: much may be queued before the announcement.
async fn deliver(
    server: &Server,
    connection: &Connection,
    what: &Announcement<'_>,
    pending_break: Option<PendingBreak>,
) -> Delivery {
    let seal = (what.seal)(connection);
    let mut sending = pin!(async {
        let receipt = notify(connection, seal.as_deref(), what.session_id, |out| {
            what.body.encode(out)
        })
        .await
        .ok()?;
        let end = receipt.await.ok();
        // Answers that wait until the client is told do not wait longer than that.
        drop(pending_break);
        end
    });
    let (mut end, mut pause) = (None, ACKNOWLEDGED_POLL_MIN);
    let (mut heard, mut heard_at) = (connection.outgoing.progress(), Instant::now());
    loop {
        tokio::select! {
            biased;
            () = connection.ended.cancelled() => return Delivery::Gone,
            position = &mut sending, if end.is_none() => match position {
                Some(position) => end = Some(position),
                None => return Delivery::Gone,
            },
            () = tokio::time::sleep(pause) => pause = (2 * pause).min(ACKNOWLEDGED_POLL_MAX),
        }
        let Some(acknowledged) = connection.outgoing.acknowledged() else {
            return Delivery::Gone;
        };
        if end.is_some_and(|end| acknowledged >= end) || (what.is_over)() {
            return Delivery::Taken;
        }
        let progress = connection.outgoing.progress();
        if heard != progress {
            (heard, heard_at) = (progress, Instant::now());
        } else if heard_at.elapsed() >= server.config.break_silence {
            connection.set_silent(acknowledged);
            return Delivery::Silent;
        }
    }
}

/// Tells whether what is said about an open is encrypted: its session or its share demands that. A
/// client that cannot encrypt and was there before the share demanded it must hear of a break all
/// the same; nothing of the file is in it.
fn seals(session: &Session, open: &Open) -> bool {
    session.security().is_some_and(|security| {
        security.sealing.is_some() && (security.encrypt_data || open.tree.share.encrypts())
    })
}

/// Waits until the answer to a CREATE is on its way: a break that overtook it would speak of
/// something the client does not know.
async fn until_known<T>(look: impl Fn() -> Option<T>) -> Option<T> {
    let until = Instant::now() + GRANT_WAIT;
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if Instant::now() >= until {
            return None;
        }
        tokio::time::sleep(GRANT_POLL).await;
    }
}

/// Ends the oplock break of an open whose CREATE has not been answered. If that closes the open, the
/// CREATE fails or begins again, so it must not delete a file that it has only opened.
async fn not_answered_in_time(server: &Server, open: OpenId) {
    let would_delete = server.store.with_state(|state| {
        let is_closed = |it: &persistence_model::Open| it.oplock.breaking && !it.is_persistent();
        let record = state.open(open).filter(|it| is_closed(it));
        record.is_some_and(|it| it.create_action != CreateAction::Created)
            && state.is_withdrawn_by_abort(open)
    });
    let by = server.store.incarnation();
    if !would_delete || server.propose(Command::AbortOpen { open, by }).await != Ok(Outcome::Done) {
        undeliverable(server, BreakTarget::Open(open)).await;
    }
}

// MS-SMB2 3.3.4.6, 3.3.4.7
// The records know what the holder was promised, and so what becomes of it.
async fn undeliverable(server: &Server, target: BreakTarget) {
    if let Err(refusal) = server.propose(Command::BreakUndeliverable { target }).await {
        tracing::debug!(
            because = refusal.because,
            "a break stays until its time is over"
        );
    }
}
