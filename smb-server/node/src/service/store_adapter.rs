//! The SMB server's `Store` over the replicated records.

use std::sync::Arc;

use persistence::{Scope, WatchError};
use persistence_model::{
    Command, Event, FileKey, Incarnation, LogTime, NodeId, OpenId, Outcome, State,
};
use smb_server::{
    StoreError,
    store::{BoxFuture, EventError, EventStream, IoGuard},
};

/// One incarnation of this node, as the SMB server sees the records.
pub struct IncarnationStore {
    store: persistence::Store,
    incarnation: Incarnation,
}

impl IncarnationStore {
    /// For one incarnation.
    #[must_use]
    pub fn new(store: persistence::Store, incarnation: Incarnation) -> Arc<Self> {
        Arc::new(Self { store, incarnation })
    }
}

impl smb_server::Peers for IncarnationStore {
    fn ask(
        &self,
        node: NodeId,
        message: Vec<u8>,
        timeout: std::time::Duration,
    ) -> BoxFuture<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let answer = self.store.ask_service(node, message, timeout).await;
            answer
                .inspect_err(|error| tracing::debug!(%error, "no answer from a file service"))
                .ok()
        })
    }
}

/// The events of the records, as the SMB server takes them.
struct Events(persistence::EventStream);

fn event_error(error: WatchError) -> EventError {
    match error {
        WatchError::Gap { .. } => EventError::Missed,
        WatchError::Stopped => EventError::Stopped,
    }
}

impl EventStream for Events {
    fn next_ready(&mut self) -> Result<Option<Arc<Event>>, EventError> {
        let next = self.0.next_ready().map_err(event_error)?;
        Ok(next.map(|placed| placed.event))
    }

    fn changed(&mut self) -> BoxFuture<'_, Result<(), EventError>> {
        Box::pin(async { self.0.changed().await.map_err(event_error) })
    }
}

/// The error as the SMB server knows it.
fn told(error: persistence::StoreError) -> StoreError {
    match error {
        persistence::StoreError::Stopping => StoreError::Stopping,
        persistence::StoreError::Unknown => StoreError::Unknown,
        error => {
            tracing::debug!(%error, "the records did not answer");
            StoreError::NoLeader
        }
    }
}

impl smb_server::Store for IncarnationStore {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, StoreError>> {
        self.propose_in(None, command)
    }

    fn propose_in(
        &self,
        folder: Option<FileKey>,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, StoreError>> {
        Box::pin(async move {
            match self.store.propose_in(folder, command).await {
                // No later try would fit into a log entry.
                Err(persistence::StoreError::TooLarge { .. }) => Ok(Outcome::Refused(
                    smb_types::NtStatus::INSUFFICIENT_RESOURCES,
                )),
                result => result.map_err(told),
            }
        })
    }

    fn read(&self, look: &mut dyn FnMut(&State)) {
        self.store.with_state(|state| look(state));
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.store.read_barrier().await.map_err(told) })
    }

    fn begin_io(&self, file: FileKey, open: OpenId) -> IoGuard {
        IoGuard::new(self.store.begin_io(file, open))
    }

    fn drained_on(&self, volumes: std::collections::BTreeSet<u64>) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.store.drained_on(&volumes).await })
    }

    fn note_removed(&self, open: OpenId) -> bool {
        self.store.note_removed(open)
    }

    fn lease_valid(&self) -> bool {
        self.store.lease_valid() && self.store.incarnation() == Some(self.incarnation)
    }

    fn is_fenced_or_alone(&self) -> bool {
        self.store.is_fenced_or_alone()
    }

    fn has_leader(&self) -> bool {
        self.store.has_leader()
    }

    fn log_time(&self) -> LogTime {
        self.store.log_time()
    }

    fn node(&self) -> NodeId {
        self.store.node()
    }

    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn watch(&self) -> Box<dyn EventStream> {
        // `smb_service::observe` tells of each `FileChanged`.
        Box::new(Events(self.store.watch_new(Scope::News)))
    }

    fn suspect(&self, node: NodeId) {
        self.store.suspect(node);
    }
}
