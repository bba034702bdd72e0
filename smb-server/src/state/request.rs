//! Request: what a connection knows about a request under way, so that CANCEL and connection loss
//! find it (MS-SMB2 3.3.1.8).

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use persistence_model::SessionId;
use smb_proto::{Command, Header};
use smb_types::{CreateGuid, FileId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The AsyncId of an overdue request is its MessageId with this bit.
pub(super) const OVERDUE: u64 = 1 << 63;

/// What an interim response to a request needs.
#[derive(Debug)]
pub(crate) struct Unanswered {
    pub(crate) header: Header,
    /// The session whose keys decrypted the request.
    pub(crate) sealed_by: Option<SessionId>,
    /// How often [`crate::send::overdue`] has seen it.
    pub(crate) sweeps: u8,
}

#[derive(Debug)]
enum Silence {
    Lasts(Unanswered),
    /// It has an interim response without credits.
    Overdue,
    /// It has another response, or may not have an interim one.
    Ended,
}

/// An entry of Connection.RequestList.
#[derive(Debug)]
pub struct Request {
    /// Request.MessageId.
    pub message_id: u64,
    /// What was asked.
    pub command: Command,
    /// The SessionId of the request. Only a CANCEL of that session reaches it.
    pub(crate) session_id: u64,
    /// Request.AsyncId; 0 while the request is synchronous.
    async_id: AtomicU64,
    /// Request.CancelRequestId in effect: fires on CANCEL, and when the connection goes.
    pub cancel: CancellationToken,
    /// CreateGuid of a CREATE, for replays that meet their elder.
    pub create_guid: Mutex<Option<CreateGuid>>,
    /// The open a waiting request belongs to, so that CLOSE can end it.
    pub file_id: Mutex<Option<FileId>>,
    /// Told once the answer to an asynchronous request is on its way.
    pub(crate) answered: Notify,
    silence: Mutex<Silence>,
    /// Among the CHANGE_NOTIFY requests of its connection, until its open has queued it.
    pub(crate) place: Mutex<Option<super::arrival_order::Place>>,
}

impl Request {
    /// A request that has just come; `connection` is the connection's token.
    #[must_use]
    pub fn new(message_id: u64, command: Command, connection: &CancellationToken) -> Self {
        Self {
            message_id,
            command,
            session_id: 0,
            async_id: AtomicU64::new(0),
            cancel: connection.child_token(),
            create_guid: Mutex::new(None),
            file_id: Mutex::new(None),
            answered: Notify::new(),
            silence: Mutex::new(Silence::Ended),
            place: Mutex::new(None),
        }
    }

    /// A request of a client, which gets an interim response when it is overdue.
    pub(crate) fn received(
        header: &Header,
        sealed_by: Option<SessionId>,
        connection: &CancellationToken,
    ) -> Self {
        let mut request = Self::new(header.message_id, header.command, connection);
        request.session_id = header.session_id;
        // An asynchronous header has no TreeId, and a logon has its own time limit.
        if !matches!(
            header.command,
            Command::Negotiate | Command::SessionSetup | Command::TreeConnect | Command::Cancel
        ) {
            request.silence = Mutex::new(Silence::Lasts(Unanswered {
                header: header.clone(),
                sealed_by,
                sweeps: 0,
            }));
        }
        request
    }

    /// Calls `tell` with an AsyncId if the request has no response yet, and none can overtake it.
    /// It returns whether it has sent an interim response.
    pub(crate) fn while_silent(&self, tell: impl FnOnce(&mut Unanswered, u64) -> bool) {
        let mut silence = self.silence.lock();
        if let Silence::Lasts(unanswered) = &mut *silence
            && tell(unanswered, self.message_id | OVERDUE)
        {
            *silence = Silence::Overdue;
        }
    }

    /// A response is about to be sent. Returns the AsyncId that it must have, if it was overdue.
    pub(crate) fn end_silence(&self) -> Option<u64> {
        let mut silence = self.silence.lock();
        if matches!(*silence, Silence::Overdue) {
            return Some(self.message_id | OVERDUE);
        }
        *silence = Silence::Ended;
        None
    }

    /// Tells whether it has an interim response that granted no credits.
    pub(crate) fn is_overdue(&self) -> bool {
        matches!(*self.silence.lock(), Silence::Overdue)
    }

    /// The AsyncId, once an interim response was sent.
    #[must_use]
    pub fn async_id(&self) -> Option<u64> {
        match self.async_id.load(Ordering::Acquire) {
            0 => None,
            id => Some(id),
        }
    }

    /// Makes the request asynchronous.
    pub(crate) fn set_async_id(&self, id: u64) {
        assert!(id != 0, "zero means synchronous");
        self.async_id.store(id, Ordering::Release);
    }
}
