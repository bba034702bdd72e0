//! What a handler knows of the request it answers: session, tree, the open it names, its place in a
//! compound; and how to wait.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use persistence_model::OpenId;
use smb_proto::{Command, Header};
use smb_types::{Dialect, FileId, NtStatus};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tokio_util::sync::CancellationToken;

use super::verify::Verified;
use crate::{
    access::Asker,
    error::{Disconnect, Refusal},
    fs::{create::old_file_id, parent_lease},
    limits::Limit,
    send::{
        interim::interim,
        seal::{self, Outgoing},
    },
    state::{
        Connection, Negotiated, Open, Request, Server, Session, TreeConnect,
        memory_budget::{Pool, Reservation},
        open::CountedRequest,
    },
};

/// Credits are counted in units of this many bytes.
const CREDIT_BYTES: u64 = 65_536;

/// How long a request waits in silence: Windows clients give up a server that says nothing for a
/// minute.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(20);

/// A handle that ends so soon after its first use needs no record of that use.
const SHORT_LIFE: Duration = Duration::from_millis(50);

/// What related requests take over from those before them.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// The message began with a related request, and so those related to it are refused too.
    pub(crate) has_no_start: bool,
    pub(crate) tree: Option<Arc<TreeConnect>>,
    pub(crate) file_id: Option<FileId>,
    /// Status of a CREATE that failed, or of a request whose file was not found: those that build
    /// on it fail with the same.
    pub(crate) failed: Option<NtStatus>,
}

/// What a client hears of a request that has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waiting {
    /// STATUS_PENDING.
    Told,
    /// Nothing, unless it lasts [`SILENCE_MAX`]; those that follow it in its compound wait with it.
    Silent,
    /// It may not wait.
    Refused,
}

impl Waiting {
    // MS-SMB2 3.3.4.2, 3.3.5.2.7
    // The specification lets a server refuse whatever would wait in the middle of a compound. The
    // clients of Linux and macOS rename, link and delete in compounds, and fail then.
    // windows: no interim response for SET_INFO, wherever it stands; a CREATE has one in the middle
    // of a compound too.
    fn of(command: Command, is_last: bool) -> Self {
        match command {
            Command::Create => Self::Told,
            Command::SetInfo => Self::Silent,
            _ if is_last => Self::Told,
            // windows: it ends when something changes, if ever.
            Command::ChangeNotify => Self::Refused,
            _ => Self::Silent,
        }
    }
}

/// One request under way. The same context serves all elements of a compound, one after the other.
pub struct RequestContext {
    /// The node's service.
    pub server: Arc<Server>,
    /// Where the request came in; the response goes out there too.
    pub connection: Arc<Connection>,
    /// The session, found and checked; None in NEGOTIATE, SESSION_SETUP and a bare ECHO.
    pub session: Option<Arc<Session>>,
    /// The tree connect, found and checked; None for commands that have none.
    pub tree: Option<Arc<TreeConnect>>,
    /// The element's header.
    pub header: Header,
    /// The element from its header on, padding included: give it to `decode`. Slices of it share
    /// its memory.
    pub message: Bytes,
    /// The entry in the request table.
    pub request: Arc<Request>,
    /// The session whose keys decrypted the message; None when it came in clear. The answers to all
    /// its elements are encrypted with the same keys, whatever session an element names or has
    /// lost.
    pub(crate) sealed_by: Option<Arc<Session>>,
    /// The request carried a good signature.
    pub signed: bool,
    /// The session whose keys have checked the request.
    pub(crate) verified: Verified,
    /// First element of its message.
    pub is_first: bool,
    /// Last element of its message.
    pub is_last: bool,
    pub(crate) chain: Chain,
    /// Responses of earlier elements, not sent yet.
    pub(crate) finished: Vec<Outgoing>,
    /// Directories that they, and this one, have changed. Who has them cached hears of it when the
    /// responses are on their way, or their client waits.
    // windows: a client that renames or links a file under its own lease on the directory has the
    // answer first.
    pub(crate) changed_directories: parent_lease::Changes,
    /// Counts the request in its open's channel sequence until it ends.
    pub(crate) counted: Option<CountedRequest>,
    /// When the client is to hear that the request waits, if it does so in silence.
    pub(crate) silent_until: Option<Instant>,
    /// Place among the messages worked on at one time; given back when the request begins to wait.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    /// The message's part of the memory budget.
    pub(crate) memory: Option<Reservation>,
    /// The request has passed a rate limit early, to free that memory.
    pub(crate) debt: Option<Box<crate::fs::throttle::Debt>>,
    /// The request has waited long for a storage that is busy.
    pub(crate) is_overloading: bool,
    /// Set by [`Self::disconnect`].
    pub(crate) doom: Option<Disconnect>,
}

impl RequestContext {
    /// The session.
    ///
    /// # Errors
    /// USER_SESSION_DELETED; the dispatcher has checked already where one is needed.
    pub fn session(&self) -> Result<&Arc<Session>, Refusal> {
        self.session.as_ref().ok_or(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the request has no session",
        ))
    }

    /// The tree connect.
    ///
    /// # Errors
    /// NETWORK_NAME_DELETED; the dispatcher has checked already where one is needed.
    pub fn tree(&self) -> Result<&Arc<TreeConnect>, Refusal> {
        self.tree.as_ref().ok_or(Refusal::new(
            NtStatus::NETWORK_NAME_DELETED,
            "the request has no tree",
        ))
    }

    /// What the connection negotiated.
    #[must_use]
    pub fn negotiated(&self) -> &Arc<Negotiated> {
        self.connection
            .negotiated()
            .expect("the dispatcher lets nothing pass before NEGOTIATE")
    }

    /// Connection.Dialect.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        self.negotiated().dialect
    }

    /// Who asks, through this request's tree.
    ///
    /// # Errors
    /// As [`Server::asker`]; NETWORK_NAME_DELETED without a tree.
    pub(crate) fn asker(&self) -> Result<Asker, Refusal> {
        self.server.asker(
            self.session()?,
            &self.tree()?.share,
            self.connection.peer.ip(),
        )
    }

    /// Fires on CANCEL and when the connection ends. A request that waits, waits for this too and
    /// answers CANCELLED.
    #[must_use]
    pub fn cancelled(&self) -> CancellationToken {
        self.request.cancel.clone()
    }

    /// Refuses a request whose CreditCharge does not cover what it sends or expects.
    ///
    /// # Errors
    /// INVALID_PARAMETER.
    // MS-SMB2 3.3.5.2.5
    // One credit for each 64 KiB begun of the larger of both; a charge of 0 counts as 1.
    pub fn check_charge(&self, sent_bytes: u64, expected_bytes: u64) -> Result<(), Refusal> {
        let bytes = sent_bytes.max(expected_bytes);
        if !self.negotiated().supports_multi_credit {
            return if bytes > CREDIT_BYTES {
                Err(Refusal::invalid("more than 64 KiB without multi-credit"))
            } else {
                Ok(())
            };
        }
        let needed = bytes.saturating_sub(1) / CREDIT_BYTES + 1;
        if needed > u64::from(self.header.credit_charge.max(1)) {
            return Err(Refusal::invalid("CreditCharge is too small"));
        }
        Ok(())
    }

    /// The message came encrypted.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.sealed_by.is_some()
    }

    /// Finds the open a request names (in a related request: the one of the request before) and
    /// counts the request in it.
    ///
    /// # Errors
    /// FILE_CLOSED, the status of a failed CREATE before, or FILE_NOT_AVAILABLE by the channel
    /// sequence.
    // MS-SMB2 3.3.5.2.7.2, 3.3.5.2.10
    // Both halves of the id must match, but for the old id of a persistent handle. The open must
    // belong to the request's tree.
    pub async fn open(&mut self, file_id: FileId) -> Result<Arc<Open>, Refusal> {
        let file_id = self.resolve(file_id)?;
        let found = match self.session()?.open(file_id) {
            None => Box::pin(old_file_id::find(self, OpenId(file_id.persistent)))
                .await
                .inspect_err(|refusal| self.chain.failed = Some(refusal.status))?,
            found => found,
        };
        let Some(open) = found.filter(|open| !open.is_revoked()) else {
            // Related requests that follow mean the same missing file.
            self.chain.failed = Some(NtStatus::FILE_CLOSED);
            return Err(Refusal::new(
                NtStatus::FILE_CLOSED,
                "no such open in this session",
            ));
        };
        if self
            .tree
            .as_ref()
            .is_some_and(|tree| tree.tree_id != open.tree.tree_id)
        {
            return Err(Refusal::new(
                NtStatus::FILE_CLOSED,
                "the open belongs to another tree",
            ));
        }
        // Older dialects have no channel sequence; they are counted all the same, so that a
        // take-over can wait for them.
        let (sequence, replay) = if self.dialect().is_3x() {
            (self.header.channel_sequence(), self.header.is_replay())
        } else {
            (0, false)
        };
        let modifies = matches!(
            self.header.command,
            Command::Write | Command::SetInfo | Command::Ioctl
        );
        self.counted = None;
        self.counted = Some(CountedRequest::count_in(&open, sequence, replay, modifies)?);
        // A revocation waits for what is counted: so look again, now that this request is.
        if open.is_revoked() {
            self.counted = None;
            return Err(Refusal::new(
                NtStatus::FILE_CLOSED,
                "the open was taken away",
            ));
        }
        *self.request.file_id.lock() = Some(open.file_id);
        self.chain.file_id = Some(open.file_id);
        if self.header.command != Command::Close {
            self.end_replay(&open);
        }
        Ok(open)
    }

    /// The client uses the handle, so it has the answer to its CREATE: a replay of that would be a
    /// mistake from now on.
    // MS-SMB2 3.3.5.2.10 and the messages' own sections
    // The first use only; it is not waited for, since a replay that is answered once too often does
    // no harm. The records hear of other handles when their CreateGuid comes again. Most handles are
    // closed at once, and need no entry.
    fn end_replay(&self, open: &Open) {
        let was_eligible = (open.replay_eligible).swap(false, std::sync::atomic::Ordering::AcqRel);
        if was_eligible && open.is_persistent {
            let (server, ended, open) =
                (Arc::clone(&self.server), open.ended.clone(), open.open_id);
            tokio::spawn(async move {
                if tokio::time::timeout(SHORT_LIFE, ended.cancelled())
                    .await
                    .is_ok()
                {
                    return;
                }
                let command = persistence_model::Command::EndReplay {
                    open,
                    by: server.store.incarnation(),
                };
                if let Err(refusal) = server.propose(command).await {
                    tracing::debug!(because = refusal.because, "a handle stays open to replays");
                }
            });
        }
    }

    /// A CREATE has made (or found again) this open: related requests that follow mean it.
    pub fn opened(&mut self, file_id: FileId) {
        self.chain.file_id = Some(file_id);
        self.chain.failed = None;
    }

    fn resolve(&self, file_id: FileId) -> Result<FileId, Refusal> {
        if !self.header.is_related() || self.is_first {
            return Ok(file_id);
        }
        if let Some(status) = self.chain.failed {
            return Err(Refusal::new(status, "the request before it failed"));
        }
        match self.chain.file_id {
            Some(earlier) => Ok(earlier),
            None if file_id == FileId::ALL_ONES => Err(Refusal::new(
                NtStatus::INVALID_HANDLE,
                "no file in the requests before",
            )),
            None => Ok(file_id),
        }
    }

    /// Tells whether an interim response was sent.
    #[must_use]
    pub fn is_async(&self) -> bool {
        self.request.async_id().is_some()
    }

    /// To be called before a wait that may take long: the connection's other requests go on, and
    /// the client hears STATUS_PENDING where it is told of a wait; the final response follows with
    /// the same AsyncId then. Does nothing the second time.
    ///
    /// # Errors
    /// INTERNAL_ERROR for a CHANGE_NOTIFY that others follow in its compound;
    /// INSUFFICIENT_RESOURCES when too many wait, CANCELLED when the connection is gone.
    // MS-SMB2 3.3.4.2
    pub async fn go_async(&mut self) -> Result<(), Refusal> {
        if self.is_async() || self.silent_until.is_some() {
            return Ok(());
        }
        match Waiting::of(self.header.command, self.is_last) {
            Waiting::Told => self.send_interim().await,
            Waiting::Silent => {
                self.permit = None;
                self.silent_until = Some(Instant::now() + SILENCE_MAX);
                drop(std::mem::take(&mut self.changed_directories));
                self.hand_out_caches().await
            }
            Waiting::Refused => Err(Refusal::new(
                NtStatus::INTERNAL_ERROR,
                "would keep those that follow it in the compound waiting for ever",
            )),
        }
    }

    /// Lets the client know that a request waits which has done so in silence. Where too many are
    /// asynchronous already, it waits on as before.
    pub(crate) async fn end_silence(&mut self) {
        self.silent_until = None;
        if let Err(refusal) = self.send_interim().await {
            tracing::debug!(
                because = refusal.because,
                "a request goes on waiting in silence"
            );
        }
    }

    /// See [`crate::fs::Caller::tell_pending`].
    pub(crate) async fn tell_pending(&mut self) {
        let limit = self.server.config.limits.async_requests_per_connection;
        // The other half stays for requests that fail without a place, such as a lock that waits.
        if self.is_async() || self.connection.async_requests() >= limit.div_ceil(2) {
            return;
        }
        match self.silent_until {
            Some(until) if until <= Instant::now() => self.end_silence().await,
            _ => _ = self.go_async().await,
        }
    }

    /// The credits for the first response to the request.
    pub(crate) fn grant_credits(&self) -> u16 {
        let (header, mut window) = (&self.header, self.connection.window.lock());
        let is_charged = self.negotiated().supports_multi_credit;
        let charge = if is_charged { header.credit_charge } else { 1 };
        let is_over_share = self
            .connection
            .memory
            .get()
            .is_some_and(|it| it.is_over_share());
        window.answer(charge, header.credits, self.is_overloading || is_over_share)
    }

    /// Sends STATUS_PENDING with an AsyncId, after the responses of earlier elements.
    async fn send_interim(&mut self) -> Result<(), Refusal> {
        let limit = self.server.config.limits.async_requests_per_connection;
        let Some(async_id) = self.connection.make_async(&self.request, limit) else {
            self.server
                .refused(Limit::AsyncRequestsPerConnection, self.connection.peer.ip());
            return Err(Refusal::new(
                NtStatus::INSUFFICIENT_RESOURCES,
                "too many asynchronous requests",
            ));
        };
        self.permit = None;
        // It may wait for days, and the limit above bounds such requests.
        self.memory.take_if(|it| it.pool() == Pool::ShortRequests);
        let gone = |_| Refusal::new(NtStatus::CANCELLED, "the connection is gone");
        self.flush_finished().await?;
        if self.request.is_overdue() {
            return Ok(());
        }
        let credits = self.grant_credits();
        let session_id = self
            .session
            .as_ref()
            .map_or(self.header.session_id, |session| session.session_id.0);
        let outgoing = interim(&self.header, session_id, async_id, credits);
        let frame = seal::frame(&self.connection, vec![outgoing], self.sealed_by.as_deref())
            .map_err(|because| self.disconnect(because.because))?;
        self.connection.send(frame).await.map_err(gone)
    }

    /// A client cannot answer the break of a cache that it does not know it has: what an earlier
    /// CREATE has got goes out before a silent wait, which may be for just that. Related requests
    /// wait for others than their own open.
    async fn hand_out_caches(&mut self) -> Result<(), Refusal> {
        // MS-SMB2 2.2.14: the third byte is the OplockLevel.
        let has_cache = |earlier: &Outgoing| {
            earlier.header.command == Command::Create
                && !earlier.response.status.is_error()
                && earlier
                    .response
                    .body()
                    .get(2)
                    .is_some_and(|level| *level != 0)
        };
        if !self.header.is_related() && self.finished.iter().any(has_cache) {
            self.flush_finished().await?;
        }
        Ok(())
    }

    /// Sends the responses of earlier elements now.
    pub(super) async fn flush_finished(&mut self) -> Result<(), Refusal> {
        if self.finished.is_empty() {
            return Ok(());
        }
        let finished = std::mem::take(&mut self.finished);
        let frame = seal::frame(&self.connection, finished, self.sealed_by.as_deref())
            .map_err(|because| self.disconnect(because.because))?;
        let sent = self.connection.send(frame).await;
        drop(std::mem::take(&mut self.changed_directories));
        sent.map_err(|_| Refusal::new(NtStatus::CANCELLED, "the connection is gone"))
    }

    /// The connection must go: return what this gives.
    pub fn disconnect(&mut self, because: &'static str) -> Refusal {
        self.doom = Some(Disconnect::because(because));
        Refusal::new(NtStatus::CONNECTION_DISCONNECTED, because)
    }
}
