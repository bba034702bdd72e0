//! The node-wide tables (MS-SMB2 3.3.1.5): connections, sessions, local opens, shares, and the
//! interfaces to store, clock and backends.

mod connected;
mod journals;
mod opens;
mod shares;
mod users;

use self::shares::Volume;
use self::users::acceptor_config;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use dcerpc_rs::{AssociationGroups, EndpointMap, SecurityProvider};
use parking_lot::{Mutex, RwLock};
use persistence_model::{Command, OpenId, Outcome, SessionId, ShareId};
use smb_auth::AcceptorConfig;
use smb_types::{ClientGuid, CreateGuid, Guid, NtStatus, Sid};
use tokio::sync::Semaphore;

use super::{
    backup_marks::BackupMarks,
    client_table::ClientTable,
    connection::{Connection, ConnectionId},
    connection_table::{ConnectionTable, Entered, LogonPlace, LogonTable},
    features::LiveShare,
    kernel_handle_queue::KernelHandleQueue,
    open::Open,
    session::Session,
    share::Share,
    share_health::ShareHealth,
    waits::Waits,
};
use crate::{
    audit::ChangeLog,
    clock::Clock,
    config::{BackendFactory, ServerConfig},
    error::{Disconnect, Refusal},
    failed_logons::FailedLogons,
    file_watch::FileWatches,
    limits::{Limit, Refusals},
    notify::NotifyRegistry,
    permits::{NoPermit, Permit, Permits},
    share_maker::ShareMaker,
    state::pending_breaks::PendingBreaks,
    store::{Store, StoreError},
};

/// Pipe opens are numbered from here on, far above every record's id.
const PIPE_ID_FIRST: u64 = 1 << 63;

/// Failed logons that may be on their way to the records; further ones count for the delays of this
/// node only.
const FAILURES_TO_COUNT_MAX: usize = 64;

/// Sockets beyond the limit of connections: those that are being closed.
const LEAVING_SOCKETS_MAX: usize = 256;
/// Most pipes that anonymous sessions have open, on all connections together.
const ANONYMOUS_OPENS_MAX: usize = 1024;

/// One node's SMB service.
pub struct Server {
    /// Options and limits.
    pub config: ServerConfig,
    /// ServerGuid: the same on every node of the cluster.
    pub server_guid: Guid,
    /// The replicated records.
    pub store: Arc<dyn Store>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// GlobalClientTable.
    pub clients: ClientTable,
    /// Who watches directories.
    pub notify: NotifyRegistry,
    /// Snapshots that this node is making.
    pub snapshots: crate::snapshots::Snapshots,
    /// Who waits for a file to be let go.
    pub file_watches: Arc<FileWatches>,
    /// Requests that wait for a file to be let go.
    pub waits: Arc<Waits>,
    /// The memory for requests and responses.
    pub memory: Arc<super::MemoryBudget>,
    /// Answered requests.
    pub requests: crate::metrics::Requests,
    /// Which files are known to belong into the next backup.
    pub(crate) backup_marks: BackupMarks,
    /// Reports which opens have unsynced writes.
    pub(crate) reporter: crate::cached_writes::Reporter,
    pub(crate) kernel_handles: Mutex<KernelHandleQueue>,
    /// Held by the task that takes the fence locks of unfenced nodes.
    pub(crate) seizes_locks: tokio::sync::Mutex<()>,
    /// The files that are watched for changes by local programs.
    pub(crate) local_changes: super::local_changes::LocalChanges,
    pub(crate) journals: super::journals::LocalJournals,
    /// Breaks on their way to clients of this node.
    pub pending_breaks: Arc<PendingBreaks>,
    /// Kerberos authenticators that have been used.
    pub(crate) replay_cache: crate::replay_cache::ReplayCache,
    /// Who has failed to log on lately.
    pub failed_logons: Arc<FailedLogons>,
    backends: Arc<dyn BackendFactory>,
    connections: ConnectionTable,
    /// Logons begun and not ended.
    pub(crate) logons: Arc<LogonTable>,
    /// Who hears of limits that refuse.
    refusals: Refusals,
    /// KiB of messages beyond [`crate::transport::SMALL_BYTES`] that may come before a user has
    /// proved himself.
    pub(crate) room_before_logon: Arc<Semaphore>,
    /// Sockets of all listeners: the connections in the table, and those that are on their way out.
    pub(crate) sockets: Arc<Semaphore>,
    /// Opens, and CREATEs under way, of each user.
    pub(crate) open_places: Arc<Permits<Sid>>,
    /// CHANGE_NOTIFY requests of each user.
    pub(crate) notify_places: Arc<Permits<Sid>>,
    /// Watched directories of each user.
    pub(crate) watch_places: Arc<Permits<Sid>>,
    sessions: RwLock<BTreeMap<SessionId, Arc<Session>>>,
    opens: RwLock<BTreeMap<OpenId, Arc<Open>>>,
    /// CurrentByteOffset of durable opens whose client may come back to this node; the oldest are
    /// forgotten.
    positions: Mutex<BTreeMap<OpenId, u64>>,
    shares: Mutex<BTreeMap<ShareId, Arc<Share>>>,
    /// Counts changes of shares: what was read before one is not kept after it.
    share_changes: AtomicU64,
    /// What the tree connects of each share have in common.
    live_shares: Mutex<BTreeMap<ShareId, Arc<LiveShare>>>,
    /// A share with limits was used.
    pub(crate) has_usage_to_report: tokio::sync::Notify,
    /// The file systems of shares that are in use, by share: a share whose record changes keeps its
    /// own.
    volumes: Mutex<BTreeMap<ShareId, Volume>>,
    /// Health of the shares' file systems at this node.
    pub share_health: ShareHealth,
    /// Counts changes of users and groups: a session's token is made anew when it is older.
    accounts_changed: AtomicU64,
    ipc: Arc<Share>,
    /// What logons are told and allowed.
    acceptor: Arc<AcceptorConfig>,
    /// Failed logons on their way to the records.
    pub(crate) failures_to_count: Arc<Semaphore>,
    /// CREATEs with a CreateGuid that are not answered yet: a replay must not overtake its elder.
    pub(crate) creates_under_way: Mutex<BTreeSet<(ClientGuid, CreateGuid)>>,
    /// Who checks RPC binds that bring their own security; set by the program that knows the
    /// accounts.
    pub(crate) pipe_security: OnceLock<Arc<dyn SecurityProvider>>,
    /// Where changes over RPC are noted.
    pub(crate) changes: OnceLock<Arc<dyn ChangeLog>>,
    pub(crate) share_maker: OnceLock<Arc<dyn ShareMaker>>,
    /// What the pipe of the endpoint mapper answers from; without it there is no such pipe.
    pub(crate) endpoints: OnceLock<Arc<EndpointMap>>,
    /// The association groups of all pipes of this node.
    pub(crate) pipe_groups: Arc<AssociationGroups>,
    began_at: Instant,
    next_connection: AtomicU64,
    next_session: AtomicU64,
    next_pipe: AtomicU64,
}

impl Server {
    /// Makes the service; nothing listens yet.
    #[must_use]
    pub fn new(
        config: ServerConfig,
        server_guid: Guid,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        backends: Arc<dyn BackendFactory>,
    ) -> Arc<Self> {
        let refusals = Refusals::new(&config.limits);
        let room_before_logon = Arc::new(Semaphore::new(config.limits.bytes_before_logon >> 10));
        let sockets = Arc::new(Semaphore::new(
            config.limits.connections + LEAVING_SOCKETS_MAX,
        ));
        Arc::new(Self {
            acceptor: Arc::new(acceptor_config(&config)),
            server_guid,
            store,
            clients: ClientTable::default(),
            notify: NotifyRegistry::default(),
            snapshots: Default::default(),
            replay_cache: Default::default(),
            file_watches: Arc::default(),
            memory: Arc::default(),
            waits: Arc::default(),
            requests: crate::metrics::Requests::default(),
            backup_marks: BackupMarks::default(),
            reporter: Default::default(),
            kernel_handles: Mutex::default(),
            seizes_locks: Default::default(),
            local_changes: Default::default(),
            journals: Default::default(),
            pending_breaks: Arc::default(),
            failed_logons: Arc::clone(&config.failed_logons),
            config,
            failures_to_count: Arc::new(Semaphore::new(FAILURES_TO_COUNT_MAX)),
            backends,
            connections: ConnectionTable::default(),
            logons: Arc::default(),
            refusals,
            room_before_logon,
            sockets,
            open_places: Arc::default(),
            notify_places: Arc::default(),
            watch_places: Arc::default(),
            sessions: RwLock::new(BTreeMap::new()),
            opens: RwLock::new(BTreeMap::new()),
            positions: Mutex::new(BTreeMap::new()),
            shares: Mutex::new(BTreeMap::new()),
            share_changes: AtomicU64::new(0),
            live_shares: Mutex::default(),
            has_usage_to_report: tokio::sync::Notify::new(),
            volumes: Mutex::new(BTreeMap::new()),
            share_health: ShareHealth::default(),
            accounts_changed: AtomicU64::new(0),
            ipc: Arc::new(Share::ipc()),
            creates_under_way: Mutex::new(BTreeSet::new()),
            pipe_security: OnceLock::new(),
            changes: OnceLock::new(),
            share_maker: OnceLock::new(),
            endpoints: OnceLock::new(),
            pipe_groups: AssociationGroups::new(),
            began_at: clock.instant(),
            clock,
            next_connection: AtomicU64::new(1),
            next_session: AtomicU64::new(1),
            next_pipe: AtomicU64::new(PIPE_ID_FIRST),
        })
    }

    /// Lets RPC binds on pipes authenticate by themselves, beside the session that opened the pipe.
    /// Counts once; without it they are refused.
    // MS-RPCE 3.3.1.5.2
    pub fn secure_pipes(&self, security: Arc<dyn SecurityProvider>) {
        // Set before: the first one stays.
        let _ = self.pipe_security.set(security);
    }

    /// Has shares that are asked for over RPC made by this. Counts once.
    pub fn make_shares_with(&self, maker: Arc<dyn ShareMaker>) {
        // Set before: the first one stays.
        let _ = self.share_maker.set(maker);
    }

    /// Notes in this log what is changed over RPC. Counts once.
    pub fn note_changes(&self, log: Arc<dyn ChangeLog>) {
        // Set before: the first one stays.
        let _ = self.changes.set(log);
    }

    /// A moment, in s since the server began.
    pub(crate) fn age_s(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.began_at).as_secs()
    }

    /// Proposes a command, giving up after the configured time: the client is told to try again.
    ///
    /// # Errors
    /// FILE_NOT_AVAILABLE while the store cannot answer.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Refusal> {
        self.propose_in(None, command).await
    }

    /// The same, with the directory of [`Command::InFolder`].
    pub(crate) async fn propose_in(
        &self,
        folder: Option<persistence_model::FileKey>,
        command: Command,
    ) -> Result<Outcome, Refusal> {
        let outcome = self.store.propose_in(folder, command);
        match tokio::time::timeout(self.config.propose_timeout, outcome).await {
            Ok(outcome) => Ok(outcome?),
            Err(_) => Err(StoreError::Unknown.into()),
        }
    }

    /// A new SessionId: unique over all nodes and all their incarnations.
    #[must_use]
    pub fn next_session_id(&self) -> SessionId {
        let counter = self.next_session.fetch_add(1, Ordering::Relaxed);
        assert!(
            counter <= u64::from(u32::MAX),
            "session ids of this incarnation are used up"
        );
        SessionId::of(
            self.store.incarnation(),
            u32::try_from(counter).expect("checked above"),
        )
    }

    /// An id for a pipe open, which has no record.
    #[must_use]
    pub fn next_pipe_id(&self) -> OpenId {
        OpenId(self.next_pipe.fetch_add(1, Ordering::Relaxed))
    }

    /// A name for a new connection.
    pub(crate) fn next_connection_id(&self) -> ConnectionId {
        ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed))
    }

    /// ConnectionList: enters a connection; false when there are too many. One without a proved
    /// user may be closed for it.
    pub(crate) fn add_connection(&self, connection: &Arc<Connection>) -> bool {
        let mut limits = self.config.limits.clone();
        let free = self
            .config
            .descriptors
            .saturating_sub(self.open_places.count());
        limits.connections = limits.connections.min(free);
        match self.connections.enter(connection, &limits) {
            Entered::In => true,
            Entered::For(closed) => {
                for (limit, oldest) in closed {
                    self.refused(limit, oldest.peer.ip());
                    oldest.disconnect(Disconnect::because(
                        "unauthenticated connection replaced by a new connection",
                    ));
                }
                true
            }
            Entered::Refused(limit) => {
                self.refused(limit, connection.peer.ip());
                false
            }
        }
    }

    /// Removes a connection.
    pub(crate) fn remove_connection(&self, connection_id: ConnectionId) {
        self.connections.remove(connection_id);
    }

    /// The process has no file descriptors left: the oldest connection without a proved user goes.
    pub(crate) fn make_room(&self) {
        if let Some(oldest) = self.connections.take_oldest_unproved() {
            oldest.disconnect(Disconnect::because(
                "unauthenticated connection closed: too few file descriptors",
            ));
        }
    }

    /// A limit has refused this client: says so in log and metrics.
    pub(crate) fn refused(&self, limit: Limit, address: IpAddr) {
        self.refusals
            .report(&self.config.limits, limit, address.to_canonical());
    }

    /// Logons begun and not ended.
    #[must_use]
    pub fn logons_under_way(&self) -> usize {
        self.logons.count()
    }

    /// Begins a logon on a connection.
    ///
    /// # Errors
    /// INSUFFICIENT_RESOURCES when the connection, REQUEST_NOT_ACCEPTED when the node has too many
    /// under way.
    pub(crate) fn begin_logon(&self, connection: &Arc<Connection>) -> Result<LogonPlace, Refusal> {
        match self.logons.admit_logon(connection, &self.config.limits) {
            Ok((place, closed)) => {
                if let Some(oldest) = closed {
                    self.refused(Limit::LogonsUnderWay, oldest.peer.ip());
                    oldest.disconnect(Disconnect::because(
                        "too many logons are in progress, and this one is the oldest",
                    ));
                }
                Ok(place)
            }
            Err(limit) => {
                self.refused(limit, connection.peer.ip());
                let status = match limit {
                    Limit::LogonsUnderWay => NtStatus::REQUEST_NOT_ACCEPTED,
                    _ => NtStatus::INSUFFICIENT_RESOURCES,
                };
                Err(Refusal::new(status, "too many logons in progress"))
            }
        }
    }

    /// Takes a place for an open that a user is about to get.
    ///
    /// # Errors
    /// INSUFFICIENT_RESOURCES; TOO_MANY_OPENED_FILES when the node has as many as it may.
    pub(crate) fn open_place(
        &self,
        session: &Session,
        address: IpAddr,
    ) -> Result<Permit<Sid>, Refusal> {
        let limits = &self.config.limits;
        let user = session.user().ok_or(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session is not set up",
        ))?;
        let of_user = if user.is_anonymous && !session.has_disk_tree() {
            limits.opens_per_user.min(ANONYMOUS_OPENS_MAX)
        } else {
            limits.opens_per_user
        };
        let refuse = |limit, status| {
            self.refused(limit, address);
            Err(Refusal::new(status, "too many opens"))
        };
        if session.open_count() >= limits.opens_per_session {
            return refuse(Limit::OpensPerSession, NtStatus::INSUFFICIENT_RESOURCES);
        }
        let free = self
            .config
            .descriptors
            .saturating_sub(self.connections.count());
        match self
            .open_places
            .take(user.sid.clone(), of_user, limits.opens.min(free))
        {
            Ok(place) => Ok(place),
            Err(NoPermit::OfKey) => refuse(Limit::OpensPerUser, NtStatus::INSUFFICIENT_RESOURCES),
            Err(NoPermit::OfAll) => refuse(Limit::Opens, NtStatus::TOO_MANY_OPENED_FILES),
        }
    }

    /// Takes a place for a waiting CHANGE_NOTIFY request, or for a directory that is watched from
    /// now on.
    ///
    /// # Errors
    /// INSUFFICIENT_RESOURCES.
    pub(crate) fn watch_place(
        &self,
        limit: Limit,
        session: &Session,
        address: IpAddr,
    ) -> Result<Permit<Sid>, Refusal> {
        let user = session.user().ok_or(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session is not set up",
        ))?;
        let places = if limit == Limit::NotifyRequestsPerUser {
            &self.notify_places
        } else {
            &self.watch_places
        };
        places
            .take(user.sid.clone(), self.config.limits.get(limit), usize::MAX)
            .map_err(|_| {
                self.refused(limit, address);
                Refusal::new(
                    NtStatus::INSUFFICIENT_RESOURCES,
                    "too many directories are watched",
                )
            })
    }

    /// A live connection.
    #[must_use]
    pub fn connection(&self, connection_id: ConnectionId) -> Option<Arc<Connection>> {
        self.connections.get(connection_id)
    }

    /// ConnectionList.
    #[must_use]
    pub fn connections(&self) -> Vec<Arc<Connection>> {
        self.connections.all()
    }

    /// GlobalSessionTable lookup (this node's part).
    #[must_use]
    pub fn session(&self, session_id: SessionId) -> Option<Arc<Session>> {
        self.sessions.read().get(&session_id).cloned()
    }

    /// GlobalSessionTable (this node's part).
    #[must_use]
    pub fn sessions(&self) -> Vec<Arc<Session>> {
        self.sessions.read().values().cloned().collect()
    }

    /// Enters a session.
    pub(crate) fn add_session(&self, session: Arc<Session>) {
        self.sessions.write().insert(session.session_id, session);
    }

    /// The records have ended a session: no further request of it is taken, whatever becomes of
    /// what is under way.
    pub fn session_ended(&self, session_id: SessionId) {
        if let Some(session) = self.session(session_id) {
            session.end();
        }
    }

    /// Removes a session.
    pub(crate) fn remove_session(&self, session_id: SessionId) -> Option<Arc<Session>> {
        self.sessions.write().remove(&session_id)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("server_guid", &self.server_guid)
            .finish_non_exhaustive()
    }
}
