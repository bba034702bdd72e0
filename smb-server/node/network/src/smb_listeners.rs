//! The addresses at which clients reach this node: their listeners, and their change while it
//! serves.
//!
//! The node's record says which there are. A change opens the new ones first, then has the record
//! changed, and closes the lost ones when that is applied: what clients are told is true at every
//! moment. When a process starts, its configuration counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use holdfast_base::{config::Config, exit::Failure, peers::PeerCall};
use nix::sys::socket::{setsockopt, sockopt::IpTransparent};
use parking_lot::Mutex;
use persistence::{Scope, Store, StoreError, WatchError};
use persistence_model::{Command, Event, NodeId, Outcome, Rejection};
use serde::{Deserialize, Serialize};
use smb_server::{Server, executor::Spawner, transport::direct::Direct};
use tokio::{net::TcpListener, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    bind::{bind, bind_ahead},
    direct,
    quic::Quic,
};

/// Where nothing else is configured.
const SMB_PORT: u16 = 445;
/// Pause before an address that is still taken is tried again.
const BIND_PAUSE: Duration = Duration::from_millis(100);
/// Longest wait until the connections to an address that is lost have ended.
const CLOSE_MAX: Duration = Duration::from_secs(10);

/// Why a node's SMB addresses stay as they are.
#[derive(Debug, thiserror::Error)]
enum ListenError {
    #[error("node {0} is out of service: try again when `holdfast status` shows it as up")]
    OutOfService(NodeId),
    #[error("node {0} is voter-only: remove voter_only from its configuration and restart it")]
    VoterOnly(NodeId),
    #[error("node {node}: {source}")]
    Bind { node: NodeId, source: Failure },
    #[error("another live node has one of these addresses")]
    Taken,
    #[error(
        "node {0} would have no address left for its clients: add one, or drain it and stop it"
    )]
    LastAddress(NodeId),
    #[error("unexpected response from the cluster: {0:?}")]
    Unexpected(Box<Outcome>),
    #[error("{0}")]
    Rejected(Rejection),
    #[error(transparent)]
    Store(StoreError),
}

/// What one node's program asks another one's, as JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenRequest {
    /// Change your addresses.
    Listen {
        /// To be opened.
        add: Vec<SocketAddr>,
        /// To be closed.
        remove: Vec<SocketAddr>,
    },
}

/// The answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// Clients reach the node there now.
    Listens {
        /// All its addresses.
        smb: Vec<SocketAddr>,
    },
    /// Nothing was changed.
    Refused {
        /// Why, and what to do.
        because: String,
    },
}

/// The SMB listeners of a node.
pub struct SmbListeners {
    store: Store,
    /// Taken already, without a task that accepts.
    bound: Mutex<BTreeMap<SocketAddr, TcpListener>>,
    /// Those that there should be.
    wanted: watch::Sender<BTreeSet<SocketAddr>>,
    /// Public addresses that this node has: no client is told of them.
    public: watch::Sender<BTreeSet<SocketAddr>>,
    /// Their port.
    port: u16,
    /// Those that there are, without public ones; one that is being closed is there until its last
    /// connection has ended.
    open: watch::Sender<BTreeSet<SocketAddr>>,
    /// After which a connection whose peer acknowledges nothing ends.
    silence: Duration,
    /// Serves the connections.
    connections: Spawner,
    quic: Quic,
    /// None: SMB Direct is off.
    direct: Option<Direct>,
    /// One change at a time.
    turn: tokio::sync::Mutex<()>,
}

impl SmbListeners {
    /// With what the configuration names, which is bound already.
    #[must_use]
    pub fn new(
        store: Store,
        bound: BTreeMap<SocketAddr, TcpListener>,
        config: &Config,
        connections: Spawner,
    ) -> Arc<Self> {
        let silence = config.silence.of_connection();
        let memory_bytes = usize::from(config.smb.direct_memory_mib) << 20;
        let direct = || Direct::new(memory_bytes, silence, Some(connections.clone()));
        let wanted = watch::Sender::new(bound.keys().copied().collect());
        let port = bound.keys().next().map_or(SMB_PORT, SocketAddr::port);
        Arc::new(Self {
            quic: Quic::default(),
            direct: config.smb.direct.then(direct),
            public: watch::Sender::default(),
            port,
            store,
            bound: Mutex::new(bound),
            wanted,
            open: watch::Sender::default(),
            silence,
            connections,
            turn: tokio::sync::Mutex::default(),
        })
    }

    /// The port of public addresses.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Listens at a public address, which no interface need have yet.
    ///
    /// # Errors
    /// Another program listens there, or the system refuses.
    pub async fn open_public(&self, address: IpAddr) -> Result<(), holdfast_base::exit::Failure> {
        let address = SocketAddr::new(address, self.port);
        if !self.public.borrow().contains(&address) {
            let listener = self.bind_public(address)?;
            self.bound.lock().insert(address, listener);
            self.public.send_modify(|public| _ = public.insert(address));
        }
        Ok(())
    }

    fn bind_public(
        &self,
        address: SocketAddr,
    ) -> Result<TcpListener, holdfast_base::exit::Failure> {
        let listener = bind_ahead("SMB", address, self.silence)?;
        // Connections end after their address is gone. IPv6 sends their FIN all the same; IPv4 only
        // with this option, which they inherit.
        if address.is_ipv4()
            && let Err(error) = setsockopt(&listener, IpTransparent, &true)
        {
            tracing::debug!(%address, %error, "only the next holder can end its connections");
        }
        Ok(listener)
    }

    /// Ends the connections to a public address.
    pub fn close_public(&self, address: IpAddr) {
        let address = SocketAddr::new(address, self.port);
        self.public
            .send_modify(|public| _ = public.remove(&address));
        self.bound.lock().remove(&address);
    }

    /// Follows the record until cancelled.
    pub async fn follow(self: Arc<Self>, stop: CancellationToken) {
        let own = self.store.node();
        let mut events = self.store.watch_new(Scope::News);
        self.quic.refresh(&self.store);
        loop {
            let event = tokio::select! {
                () = stop.cancelled() => return,
                event = events.next() => event,
            };
            match event.as_ref().map(|placed| &*placed.event) {
                Ok(Event::NodeAddresses { node }) if *node == own => self.follow_record(),
                Ok(Event::NodeDraining { node, .. }) if *node == own => {
                    self.wanted.send_modify(|_| {})
                }
                Ok(Event::SettingsChanged) => self.quic.refresh(&self.store),
                Ok(_) => {}
                Err(WatchError::Gap { .. }) => {
                    self.wanted.send_modify(|_| {});
                    self.follow_record();
                    self.quic.refresh(&self.store);
                }
                Err(WatchError::Stopped) => return,
            }
        }
    }

    /// Wants what the record of this incarnation says.
    fn follow_record(&self) {
        let Some(incarnation) = self.store.incarnation() else {
            return;
        };
        let recorded: Option<BTreeSet<SocketAddr>> = self.store.with_state(|state| {
            let node = state
                .node(self.store.node())
                .filter(|node| node.is_live() && node.incarnation == incarnation)?;
            Some(node.addresses.smb.iter().copied().collect())
        });
        if let Some(recorded) = recorded {
            self.wanted.send_if_modified(|wanted| {
                let is_new = *wanted != recorded;
                *wanted = recorded;
                is_new
            });
        }
    }

    /// Serves one incarnation at all its addresses; returns when it has ended and all connections
    /// have.
    pub async fn serve(&self, server: &Arc<Server>, ended: CancellationToken) {
        let tasks = TaskTracker::new();
        let mut served: BTreeMap<SocketAddr, CancellationToken> = BTreeMap::new();
        let (mut changes, mut public) = (self.wanted.subscribe(), self.public.subscribe());
        self.follow_record();
        self.quic.refresh(&self.store);
        let mut floating = BTreeSet::new();
        while !ended.is_cancelled() {
            let mut fixed = changes.borrow_and_update().clone();
            let mut is_missing = self.close_in_quarantine(&mut fixed);
            let before = std::mem::replace(&mut floating, public.borrow_and_update().clone());
            let wanted: BTreeSet<SocketAddr> = &fixed | &floating;
            for address in before.difference(&wanted) {
                smb_server::connection_loss::drop_address(server, address.ip());
            }
            served.retain(|address, token| {
                let stays = wanted.contains(address);
                if !stays {
                    token.cancel();
                }
                stays
            });

            for address in wanted {
                if served.contains_key(&address) {
                    continue;
                }
                match self.listener(address).await {
                    Ok(listener) => {
                        let token = ended.child_token();
                        let open = if fixed.contains(&address) {
                            self.open.clone()
                        } else {
                            watch::Sender::default()
                        };
                        open.send_modify(|open| _ = open.insert(address));
                        tasks.spawn(accept(
                            self.connections.clone(),
                            open,
                            Arc::clone(server),
                            address,
                            listener,
                            token.clone(),
                        ));
                        if served.keys().all(|other| other.ip() != address.ip()) {
                            self.serve_beside(server, address, &tasks, &token);
                        }
                        served.insert(address, token);
                    }
                    Err(failure) => {
                        tracing::warn!(%failure, "cannot listen on an SMB address, retrying: another process may use it");
                        is_missing = true;
                    }
                }
            }
            tokio::select! {
                () = ended.cancelled() => {}
                _ = changes.changed() => {}
                _ = public.changed() => {}
                () = tokio::time::sleep(BIND_PAUSE), if is_missing => {}
            }
        }
        tasks.close();
        tasks.wait().await;
    }

    /// A quarantined node refuses connections, so that clients try another node. True: it is so.
    fn close_in_quarantine(&self, fixed: &mut BTreeSet<SocketAddr>) -> bool {
        let until = self
            .store
            .with_state(|state| state.quarantined_until(self.store.node()));
        if until.is_some() {
            self.forget(&Vec::from_iter(std::mem::take(fixed)));
        }
        until.is_some()
    }

    /// Starts QUIC and SMB Direct beside a TCP listener.
    fn serve_beside(
        &self,
        server: &Arc<Server>,
        address: SocketAddr,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) {
        let service = (Arc::clone(server), self.connections.clone());
        tasks.spawn(
            self.quic
                .serve(service, address, self.silence, stop.clone()),
        );
        if let Some(direct) = self.direct.clone() {
            let server = Arc::clone(server);
            tasks.spawn(direct::serve(direct, server, address.ip(), stop.clone()));
        }
    }

    async fn listener(
        &self,
        address: SocketAddr,
    ) -> Result<TcpListener, holdfast_base::exit::Failure> {
        let bound = self.bound.lock().remove(&address);
        match bound {
            Some(listener) => Ok(listener),
            None if self.public.borrow().contains(&address) => self.bind_public(address),
            None => bind("SMB", address, self.silence).await,
        }
    }

    /// Has this node reached at other addresses: opens the new ones, has the record changed, and
    /// closes the lost ones.
    ///
    /// # Errors
    /// Says why nothing was changed, and what to do.
    async fn change(
        &self,
        add: Vec<SocketAddr>,
        remove: Vec<SocketAddr>,
    ) -> Result<Vec<SocketAddr>, ListenError> {
        let _turn = self.turn.lock().await;
        let node = self.store.node();
        let Some(by) = self
            .store
            .incarnation()
            .filter(|_| self.store.lease_valid())
        else {
            return Err(ListenError::OutOfService(node));
        };
        if self.wanted.borrow().is_empty() {
            return Err(ListenError::VoterOnly(node));
        }
        let mut opened = Vec::new();
        for address in &add {
            if self.wanted.borrow().contains(address) || opened.contains(address) {
                continue;
            }
            match bind("SMB", *address, self.silence).await {
                Ok(listener) => {
                    self.bound.lock().insert(*address, listener);
                    opened.push(*address);
                }
                Err(failure) => {
                    self.forget(&opened);
                    return Err(ListenError::Bind {
                        node,
                        source: failure,
                    });
                }
            }
        }
        let outcome = self
            .store
            .propose(Command::NodeListen {
                node,
                by,
                add,
                remove,
            })
            .await;
        let because = match outcome {
            Ok(outcome) => self.refusal(outcome),
            Err(error) => Some(ListenError::Store(error)),
        };
        if let Some(because) = because {
            self.forget(&opened);
            return Err(because);
        }
        self.follow_record();
        let wanted = self.wanted.borrow().clone();
        // Longer than that a connection does not hold up the answer; it is being ended.
        let settled = tokio::time::timeout(
            CLOSE_MAX,
            self.open.subscribe().wait_for(|open| *open == wanted),
        )
        .await
        .is_ok();
        tracing::info!(?wanted, settled, "this node's SMB addresses have changed");
        Ok(wanted.into_iter().collect())
    }

    /// Tells why the cluster has refused a change of addresses.
    fn refusal(&self, outcome: Outcome) -> Option<ListenError> {
        let node = self.store.node();
        match outcome {
            Outcome::Done => None,
            Outcome::Rejected(Rejection::Exists) => Some(ListenError::Taken),
            Outcome::Rejected(Rejection::LastAddress) => Some(ListenError::LastAddress(node)),
            Outcome::Rejected(rejection) => Some(ListenError::Rejected(rejection)),
            outcome => Some(ListenError::Unexpected(outcome.into())),
        }
    }

    fn forget(&self, opened: &[SocketAddr]) {
        let mut bound = self.bound.lock();
        for address in opened {
            bound.remove(address);
        }
    }

    /// Answers another node's program.
    pub async fn answer(&self, question: ListenRequest) -> Reply {
        let ListenRequest::Listen { add, remove } = question;
        match self.change(add, remove).await {
            Ok(smb) => Reply::Listens { smb },
            Err(error) => Reply::Refused {
                because: error.to_string(),
            },
        }
    }
}

/// Accepts at one address until `stop` fires; it is open until the last connection has ended.
async fn accept(
    connections: Spawner,
    open: watch::Sender<BTreeSet<SocketAddr>>,
    server: Arc<Server>,
    address: SocketAddr,
    listener: TcpListener,
    stop: CancellationToken,
) {
    smb_server::listen_on(connections, server, listener, stop).await;
    open.send_modify(|open| {
        open.remove(&address);
    });
}

impl PeerCall for ListenRequest {
    const NAME: &str = "addresses";
    type Reply = Reply;
}
