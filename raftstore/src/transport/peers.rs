//! The calling side: one lasting connection per peer and lane, shared by all requests, made when it
//! is needed.

mod connection;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::connection::Connection;
use super::admission::PeerAdmission;
use super::moved::MovedPeers;
use super::tls::Credentials;
use super::traffic::Counters;
use crate::environment::Network;
use crate::error::CallError;
use crate::faults::{Faults, Passed, Point};
use crate::status::Probe;
use crate::wire::{Request, Response};

/// A connection is given up when requests wait and nothing has arrived for so long.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// While requests wait, a probe is sent after so much silence: a host that lost power
/// closes no connection.
const ASK_PAUSE: Duration = Duration::from_secs(1);
/// How long a request waits on a connection that has become silent.
const GIVEN_UP_AFTER: Duration = SILENCE_MAX.saturating_add(ASK_PAUSE);
/// TCP's first retransmission timeout on a LAN. Each further one is twice as long.
const RETRANSMIT_FIRST: Duration = Duration::from_millis(200);
/// When requests have timed out for so long, a second connection is tried. One connection can be
/// stuck while the peer is well: a packet filter forgot it, or TCP has backed off during an outage.
/// Waiting for [`SILENCE_MAX`] would outlast a node lease, and a healthy node would be fenced.
const STUCK_AFTER: Duration = Duration::from_millis(250);
/// Longest wait for one try of a second connection.
const REPLACE_MAX: Duration = Duration::from_millis(500);
/// Pause before a failed connection is tried again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);
/// Longest wait for a connection, whatever the request allows.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// While a connection is not established, another attempt begins beside it after so long. TCP
/// repeats a SYN that an outage lost only after a second, and then after two more.
const CONNECT_AGAIN: Duration = Duration::from_millis(250);
/// Longest wait of a probe.
const PROBE_MAX: Duration = Duration::from_millis(200);
/// Frames that wait for the writer of a connection at most.
const QUEUE_FRAMES_MAX: usize = 4096;

/// Separate connections, so that one kind of traffic does not wait behind another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Append, vote, heartbeat.
    Raft,
    /// Snapshots.
    Bulk,
    /// Proposals, reads, calls.
    Requests,
}

/// Everybody whom this node can call.
pub(crate) struct Peers {
    own_id: u64,
    cluster: Uuid,
    network: Arc<dyn Network>,
    security: Arc<Credentials>,
    peer_admission: Arc<PeerAdmission>,
    faults: Faults,
    frame_bytes_max: usize,
    addresses: RwLock<BTreeMap<u64, String>>,
    moved: MovedPeers,
    links: Mutex<BTreeMap<(u64, Lane), Arc<Link>>>,
    /// Counters of the traffic sent, of both sides.
    pub(crate) counters: Arc<Counters>,
    stop: CancellationToken,
}

#[derive(Default)]
struct Link {
    state: tokio::sync::Mutex<LinkState>,
    /// Held while a second connection is tried.
    replacing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct LinkState {
    connection: Option<Arc<Connection>>,
    failed: Option<(Instant, CallError)>,
}

struct Shared {
    next_id: AtomicU64,
    waiting: Mutex<BTreeMap<u64, oneshot::Sender<Response>>>,
    received: Mutex<Instant>,
    /// When the first request was sent that was given up with nothing received since.
    unanswered_since: Mutex<Option<Instant>>,
    closed: CancellationToken,
}

impl Peers {
    pub(crate) fn new(
        (own_id, cluster): (u64, Uuid),
        network: Arc<dyn Network>,
        (security, peer_admission): (Arc<Credentials>, Arc<PeerAdmission>),
        faults: Faults,
        moved: MovedPeers,
        frame_bytes_max: usize,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let (addresses, links, counters) = (RwLock::default(), Mutex::default(), Arc::default());
        Arc::new(Self {
            own_id,
            cluster,
            network,
            security,
            peer_admission,
            faults,
            frame_bytes_max,
            addresses,
            moved,
            links,
            counters,
            stop,
        })
    }

    /// Takes note of where a node is reached.
    pub(crate) fn set_address(&self, node: u64, address: &str) {
        let address = self.moved.address(node, address);
        if self.addresses.read().get(&node) != Some(&address) {
            self.addresses.write().insert(node, address);
        }
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn request(
        self: &Arc<Self>,
        node: u64,
        lane: Lane,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let answer = self.send(node, lane, request, timeout).await?;
        self.answer(answer).await
    }

    /// Calls the application on another node.
    pub(crate) async fn call(
        self: &Arc<Self>,
        node: u64,
        payload: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, CallError> {
        match self
            .request(
                node,
                Lane::Requests,
                &Request::Call(payload.into()),
                timeout,
            )
            .await?
        {
            Response::Call(answer) => Ok(answer.0.to_vec()),
            Response::Refused(because) => Err(CallError::Remote { node, because }),
            _ => Err(CallError::Remote {
                node,
                because: "an unexpected response".to_owned(),
            }),
        }
    }

    /// Waits for an answer.
    pub(crate) async fn answer(self: &Arc<Self>, answer: Answer) -> Result<Response, CallError> {
        let (node, deadline) = (answer.node, answer.deadline);
        // Raft sends nothing more until it has its answer, so the timeout of a vote would go unseen.
        let connection = &answer.connection;
        let is_watched =
            connection.lane == Lane::Raft || connection.shared.unanswered_since.lock().is_some();
        let watch = self.replace_when_stuck(Arc::clone(connection), node);
        let response = tokio::select! {
            biased;
            response = answer.wait() => response,
            never = watch, if is_watched => never,
        }?;
        if self.faults.is_cut(node, self.own_id) {
            return Err(self.behind_cut(node, deadline).await);
        }
        Ok(response)
    }

    /// The end of a request whose link is cut on purpose.
    async fn behind_cut(&self, node: u64, deadline: Instant) -> CallError {
        tokio::select! {
            biased;
            error = silence(node, deadline) => error,
            () = retransmitted(&self.faults, self.own_id, node) => CallError::Lost { node },
        }
    }

    /// Replaces a connection once requests have timed out on it. No further request may come to do
    /// that: all callers may be waiting for their answers.
    async fn replace_when_stuck<T>(self: &Arc<Self>, connection: Arc<Connection>, node: u64) -> T {
        loop {
            tokio::time::sleep(STUCK_AFTER).await;
            let link = self.links.lock().get(&(node, connection.lane)).cloned();
            let address = self.addresses.read().get(&node).cloned();
            if let (true, Some(link), Some(address)) = (connection.is_stuck(), link, address) {
                self.replace(link, &connection, (node, connection.lane), address);
            }
        }
    }

    /// Sends a request and gives the answer to wait for. Requests that are sent one after the other
    /// arrive in this order, while the connection lasts.
    pub(crate) async fn send(
        self: &Arc<Self>,
        node: u64,
        lane: Lane,
        request: &Request,
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        let deadline = Instant::now() + timeout;
        let passed = self
            .faults
            .reach(self.own_id, Point::RequestBeforeSend)
            .await;
        if passed == Passed::Failed {
            return Err(CallError::Unreachable {
                node,
                because: "a fault on purpose".to_owned(),
            });
        }
        if passed == Passed::Lost {
            return Err(silence(node, deadline).await);
        }
        if self.faults.is_cut(self.own_id, node) {
            return Err(self.behind_cut(node, deadline).await);
        }
        let address = self
            .addresses
            .read()
            .get(&node)
            .cloned()
            .ok_or(CallError::UnknownNode { node })?;
        let link = self.links.lock().entry((node, lane)).or_default().clone();
        let connection = match link.ready(&address) {
            Some(connection) => {
                if connection.is_stuck() {
                    self.replace(link, &connection, (node, lane), address);
                }
                connection
            }
            None => self.connect(link, node, lane, address, deadline).await?,
        };
        let (id, frame) = connection.frame(request, self.frame_bytes_max)?;
        if self.faults.is_too_long(self.own_id, node, frame.len()) {
            return Err(silence(node, deadline).await);
        }
        if passed == Passed::Twice {
            // A message that the network delivered twice.
            connection.send_unasked(connection.frame(request, self.frame_bytes_max)?.1);
        }
        connection.send(node, id, frame, deadline).await
    }

    /// In a task of its own: other callers that want the same connection wait for it, and must not
    /// wait for a request that was given up.
    async fn connect(
        self: &Arc<Self>,
        link: Arc<Link>,
        node: u64,
        lane: Lane,
        address: String,
        deadline: Instant,
    ) -> Result<Arc<Connection>, CallError> {
        let unreachable = |because: &str| CallError::Unreachable {
            node,
            because: because.to_owned(),
        };
        let peers = Arc::clone(self);
        let connecting = tokio::spawn(async move {
            tokio::select! {
                connection = link.connection(&peers, node, lane, address) => Some(connection),
                () = peers.stop.cancelled() => None,
            }
        });
        match timeout_at(deadline, connecting).await {
            Ok(Ok(Some(connection))) => connection,
            Ok(Ok(None) | Err(_)) => Err(unreachable("this node is stopping")),
            Err(_) => Err(unreachable("the connection timed out")),
        }
    }

    /// Begins one attempt after the other, and gives the result of the first that ends.
    async fn open_first(
        &self,
        node: u64,
        lane: Lane,
        address: String,
    ) -> Result<Connection, CallError> {
        let mut attempts = FuturesUnordered::new();
        loop {
            attempts.push(Connection::open(self, node, lane, address.clone()));
            if let Ok(Some(result)) = tokio::time::timeout(CONNECT_AGAIN, attempts.next()).await {
                return result;
            }
        }
    }

    /// Opens a second connection in the background. It replaces the first if that is still stuck.
    fn replace(
        self: &Arc<Self>,
        link: Arc<Link>,
        first: &Connection,
        (node, lane): (u64, Lane),
        address: String,
    ) {
        let Ok(replacing) = link.replacing.clone().try_lock_owned() else {
            return;
        };
        // Its requests may only have been slow: the answer to a probe then keeps it.
        first.probe();
        let peers = Arc::clone(self);
        tokio::spawn(async move {
            let _replacing = replacing;
            let open = Connection::open(&peers, node, lane, address);
            let Ok(Ok(second)) = tokio::time::timeout(REPLACE_MAX, open).await else {
                return tokio::time::sleep(RECONNECT_PAUSE).await;
            };
            let mut state = link.state.lock().await;
            if let Some(stuck) = state.connection.take_if(|first| first.is_stuck()) {
                tracing::debug!(node, ?lane, "a stuck connection to a peer is replaced");
                stuck.shared.closed.cancel();
                state.connection = Some(Arc::new(second));
            }
        });
    }

    /// Looks whether a node's port accepts connections.
    pub(crate) async fn probe(&self, node: u64) -> Probe {
        if self.faults.is_cut(self.own_id, node) || self.faults.is_cut(node, self.own_id) {
            return Probe::Silent;
        }
        let Some(address) = self.addresses.read().get(&node).cloned() else {
            return Probe::Silent;
        };
        let connect = async {
            loop {
                match self.network.connect(address.clone()).await {
                    Ok(_) => return Probe::Alive,
                    Err(err) if err.kind() == io::ErrorKind::ConnectionRefused => {
                        return Probe::Refused;
                    }
                    // A reset is a port in the middle of closing: look again.
                    Err(_) => tokio::time::sleep(RECONNECT_PAUSE / 4).await,
                }
            }
        };
        tokio::time::timeout(PROBE_MAX, connect)
            .await
            .unwrap_or(Probe::Silent)
    }

    /// Says whether a process with the certificate of `node` answers at an address.
    pub(crate) async fn is_served_by(&self, node: u64, address: &str, timeout: Duration) -> bool {
        self.try_address(node, address, timeout).await.is_ok()
    }

    /// Tries whether `node` answers at an address, or says why not.
    pub(crate) async fn try_address(
        &self,
        node: u64,
        address: &str,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let greeted = tokio::time::timeout(
            timeout,
            Connection::open(self, node, Lane::Requests, address.to_owned()),
        )
        .await;
        let greeted = greeted.unwrap_or(Err(CallError::Timeout { node }));
        if greeted.is_err() {
            self.peer_admission.forget_refusal(node);
        }
        greeted.map(drop)
    }

    /// Closes every connection.
    pub(crate) fn close(&self) {
        self.stop.cancel();
        self.links.lock().clear();
    }
}

impl Link {
    /// The connection, if there is one and no caller is busy with it.
    fn ready(&self, address: &str) -> Option<Arc<Connection>> {
        let state = self.state.try_lock().ok()?;
        state
            .connection
            .as_ref()
            .filter(|connection| connection.is_to(address))
            .cloned()
    }

    async fn connection(
        &self,
        peers: &Peers,
        node: u64,
        lane: Lane,
        address: String,
    ) -> Result<Arc<Connection>, CallError> {
        let mut state = self.state.lock().await;
        if let Some(connection) = state
            .connection
            .as_ref()
            .filter(|connection| connection.is_to(&address))
        {
            return Ok(connection.clone());
        }
        state.connection = None;
        if let Some((when, err)) = &state.failed
            && when.elapsed() < RECONNECT_PAUSE
        {
            return Err(err.clone());
        }
        let connected =
            tokio::time::timeout(CONNECT_MAX, peers.open_first(node, lane, address)).await;
        let connected = connected.unwrap_or_else(|_| {
            Err(CallError::Unreachable {
                node,
                because: "the connection timed out".to_owned(),
            })
        });
        match connected {
            Ok(connection) => {
                let connection = Arc::new(connection);
                *state = LinkState {
                    connection: Some(connection.clone()),
                    failed: None,
                };
                Ok(connection)
            }
            Err(err) => {
                state.failed = Some((Instant::now(), err.clone()));
                Err(err)
            }
        }
    }
}

/// The answer to a request that was sent.
pub(crate) struct Answer {
    connection: Arc<Connection>,
    id: u64,
    answer: oneshot::Receiver<Response>,
    node: u64,
    sent: Instant,
    deadline: Instant,
    /// How much longer it is waited for if the connection still delivers other answers.
    pub(crate) grace: Duration,
}

impl Answer {
    /// Waits for it until the request's deadline.
    async fn wait(mut self) -> Result<Response, CallError> {
        let mut answered = timeout_at(self.deadline, &mut self.answer).await;
        if answered.is_err()
            && !self.grace.is_zero()
            && self.connection.shared.received.lock().elapsed() < STUCK_AFTER
        {
            answered = timeout_at(self.deadline + self.grace, &mut self.answer).await;
        }
        match answered {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) => Err(CallError::Lost { node: self.node }),
            Err(_) => Err(self.connection.timed_out(self.node)),
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        // Callers with a timeout of their own drop a request before its deadline.
        let shared = &self.connection.shared;
        if shared.waiting.lock().remove(&self.id).is_some() && *shared.received.lock() <= self.sent
        {
            shared.unanswered_since.lock().get_or_insert(self.sent);
        }
    }
}

/// Returns when a retransmission would get through between two nodes, or the connection would be
/// given up. TCP loses no single message, so a link that is cut on purpose must not keep one longer.
pub(super) async fn retransmitted(faults: &Faults, one: u64, other: u64) {
    let (given_up, mut pause) = (Instant::now() + GIVEN_UP_AFTER, RETRANSMIT_FIRST);
    while Instant::now() < given_up {
        tokio::time::sleep_until(given_up.min(Instant::now() + pause)).await;
        if !faults.is_cut(one, other) && !faults.is_cut(other, one) {
            return;
        }
        pause *= 2;
    }
}

/// The end of a request that never arrives: it times out, or its connection is given up.
async fn silence(node: u64, deadline: Instant) -> CallError {
    let given_up = Instant::now() + GIVEN_UP_AFTER;
    tokio::time::sleep_until(deadline.min(given_up)).await;
    if deadline <= given_up {
        CallError::Timeout { node }
    } else {
        CallError::Lost { node }
    }
}
