//! A store in one process: the record model without replication. For handler tests, and for serving
//! from a single machine without promises.

use std::{sync::Arc, time::Instant};

use parking_lot::Mutex;
use persistence_model::{
    Command, Event, FileKey, Incarnation, LogTime, NodeAddresses, NodeId, OpenId, Outcome, State,
};
use smb_types::Guid;
use tokio::sync::broadcast::{
    self,
    error::{RecvError, TryRecvError},
};
use tokio_util::sync::CancellationToken;

use super::{BoxFuture, EventError, EventStream, IoGuard, Store, StoreError};

/// Events a slow receiver may be behind before it is told that it lags.
const EVENTS_MAX: usize = 4096;
/// The only node.
const NODE: NodeId = NodeId(1);

/// The record model behind a mutex.
#[derive(Debug)]
pub struct LocalStore {
    state: Mutex<State>,
    events: broadcast::Sender<Arc<Event>>,
    started: Instant,
    incarnation: Incarnation,
    /// Set by tests: the node has lost its right to answer.
    fenced: std::sync::atomic::AtomicBool,
    /// Set by tests: commands are carried out, and their outcome is never heard.
    mute: std::sync::atomic::AtomicBool,
    /// Set by tests: the node cannot learn whether its records are current.
    lags: std::sync::atomic::AtomicBool,
    in_flight: Arc<Accesses>,
    after_read: Mutex<Option<Hook>>,
}

/// Set by tests: what happens between two steps of a handler.
struct Hook(Box<dyn FnMut() + Send>);

impl std::fmt::Debug for Hook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

/// Each access with the token that fires at its end.
type Accesses = Mutex<Vec<(FileKey, OpenId, CancellationToken)>>;

impl LocalStore {
    /// A cluster of one node, without shares and users.
    #[must_use]
    pub fn new(net_name: &str, server_guid: Guid) -> Self {
        let mut state = State::new();
        state.apply(
            LogTime(0),
            &Command::ClusterInit {
                net_name: net_name.to_owned(),
                server_guid,
            },
        );
        let any = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        let addresses = NodeAddresses {
            smb: Vec::new(),
            witness: any,
            mapper: any,
            admin: any,
            raft: any,
        };
        let join = Command::NodeJoin {
            node: NODE,
            name: "local".to_owned(),
            addresses,
            boot_id: String::new(),
        };
        let Outcome::Joined { incarnation } = state.apply(LogTime(0), &join).outcome else {
            panic!("the first node of a fresh cluster can join");
        };
        let (events, _) = broadcast::channel(EVENTS_MAX);
        let (fenced, mute, lags, in_flight, after_read) = Default::default();
        Self {
            state: Mutex::new(state),
            events,
            started: Instant::now(),
            incarnation,
            fenced,
            mute,
            lags,
            in_flight,
            after_read,
        }
    }

    /// Applies a command at once.
    pub fn apply(&self, command: &Command) -> Outcome {
        let applied = {
            let mut state = self.state.lock();
            let applied = state.apply(self.now(), command);
            // The changes are not stored; they must not pile up.
            state.take_changes();
            applied
        };
        for event in applied.events {
            // There may be no receiver.
            let _ = self.events.send(Arc::new(event));
        }
        applied.outcome
    }

    /// Applies `Expire` when something has run out. Call it now and then.
    pub fn scavenge(&self) {
        let due = self.state.lock().expiry_due(self.now());
        if due {
            self.apply(&Command::Expire { at_most: u32::MAX });
        }
    }

    /// Takes away, or gives back, the node's right to answer (for tests).
    pub fn set_lease_valid(&self, valid: bool) {
        self.fenced
            .store(!valid, std::sync::atomic::Ordering::Release);
    }

    /// Keeps the outcomes of commands to itself, or not (for tests).
    pub fn set_mute(&self, mute: bool) {
        self.mute.store(mute, std::sync::atomic::Ordering::Release);
    }

    /// Makes `catch_up` fail, or succeed again (for tests).
    pub fn set_lagging(&self, lags: bool) {
        self.lags.store(lags, std::sync::atomic::Ordering::Release);
    }

    /// Calls `hook` after each read of the records, except its own (for tests).
    pub fn after_each_read(&self, hook: impl FnMut() + Send + 'static) {
        *self.after_read.lock() = Some(Hook(Box::new(hook)));
    }

    /// The accesses that are under way (for tests).
    #[must_use]
    pub fn in_flight(&self) -> Vec<(FileKey, OpenId)> {
        let all = self.in_flight.lock();
        all.iter().map(|(file, open, _)| (*file, *open)).collect()
    }

    fn now(&self) -> LogTime {
        LogTime(u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// Takes an access off the list when it is done.
struct Landing {
    ended: CancellationToken,
    among: Arc<Accesses>,
}

impl Drop for Landing {
    fn drop(&mut self) {
        self.ended.cancel();
        self.among
            .lock()
            .retain(|(.., ended)| !ended.is_cancelled());
    }
}

/// The events of a store from some time on.
struct LocalEvents {
    events: broadcast::Receiver<Arc<Event>>,
    /// Taken out while waiting.
    next: Option<Result<Arc<Event>, EventError>>,
}

impl EventStream for LocalEvents {
    fn next_ready(&mut self) -> Result<Option<Arc<Event>>, EventError> {
        if let Some(next) = self.next.take() {
            return next.map(Some);
        }
        match self.events.try_recv() {
            Ok(event) => Ok(Some(event)),
            Err(TryRecvError::Lagged(_)) => Err(EventError::Missed),
            Err(TryRecvError::Empty | TryRecvError::Closed) => Ok(None),
        }
    }

    fn changed(&mut self) -> BoxFuture<'_, Result<(), EventError>> {
        Box::pin(async {
            if self.next.is_none() {
                self.next = Some(match self.events.recv().await {
                    Ok(event) => Ok(event),
                    Err(RecvError::Lagged(_)) => Err(EventError::Missed),
                    Err(RecvError::Closed) => return Err(EventError::Stopped),
                });
            }
            Ok(())
        })
    }
}

impl Store for LocalStore {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, StoreError>> {
        Box::pin(async move {
            let outcome = self.apply(&command);
            if self.mute.load(std::sync::atomic::Ordering::Acquire) {
                Err(StoreError::Unknown)
            } else {
                Ok(outcome)
            }
        })
    }

    fn read(&self, look: &mut dyn FnMut(&State)) {
        look(&self.state.lock());
        if let Some(Some(Hook(hook))) = self.after_read.try_lock().as_deref_mut() {
            hook();
        }
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            match self.lags.load(std::sync::atomic::Ordering::Acquire) {
                true => Err(StoreError::NoLeader),
                false => Ok(()),
            }
        })
    }

    fn begin_io(&self, file: FileKey, open: OpenId) -> IoGuard {
        let ended = CancellationToken::new();
        self.in_flight.lock().push((file, open, ended.clone()));
        let among = Arc::clone(&self.in_flight);
        IoGuard::new(Landing { ended, among })
    }

    fn drained_on(&self, volumes: std::collections::BTreeSet<u64>) -> BoxFuture<'_, ()> {
        let earlier = self.in_flight.lock().clone();
        Box::pin(async move {
            for (.., ended) in earlier.iter().filter(|it| volumes.contains(&it.0.volume)) {
                ended.cancelled().await;
            }
        })
    }

    fn lease_valid(&self) -> bool {
        !self.fenced.load(std::sync::atomic::Ordering::Acquire)
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn log_time(&self) -> LogTime {
        self.now()
    }

    fn node(&self) -> NodeId {
        NODE
    }

    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn watch(&self) -> Box<dyn EventStream> {
        Box::new(LocalEvents {
            events: self.events.subscribe(),
            next: None,
        })
    }

    fn suspect(&self, _node: NodeId) {}
}
