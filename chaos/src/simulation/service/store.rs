//! The records as a node's SMB server gets them, with a bug between if one is planted.

use std::sync::Arc;
use std::time::Duration;

use holdfast::service::store_adapter::IncarnationStore;
use persistence_model::{
    Command, Event, FileKey, Incarnation, LogTime, NodeId, OpenId, Outcome, State,
};
use smb_server::store::{BoxFuture, EventError, EventStream, IoGuard, Store};
use smb_server::{StoreError, StoreExt as _};

use super::super::{Bug, digest};
use super::Service;
use crate::workload::{Feature, long_directory};

/// The longest call of slow storage.
const STORAGE_MAX_MS: u64 = 100;

/// A node's records.
pub(super) struct Records {
    store: Arc<IncarnationStore>,
    bug: Option<Bug>,
    service: Service,
}

impl Records {
    pub(super) fn new(store: Arc<IncarnationStore>, service: &Service) -> Arc<Self> {
        Arc::new(Self {
            store,
            bug: service.bug,
            service: service.clone(),
        })
    }
}

impl Store for Records {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, StoreError>> {
        self.propose_in(None, command)
    }

    fn propose_in(
        &self,
        mut folder: Option<FileKey>,
        mut command: Command,
    ) -> BoxFuture<'_, Result<Outcome, StoreError>> {
        if let (Some(Bug::WrongFolder), Some(folder)) = (self.bug, &mut folder) {
            // No file has such an inode number.
            folder.inode = self.node().0 << 32;
        }
        if let Some(bug) = self.bug {
            super::plants::spoil(bug, &mut command);
            let answer = |state: &State| super::plants::answer(bug, &command, state);
            if let Some(outcome) = self.store.with_state(answer) {
                return Box::pin(std::future::ready(Ok(outcome)));
            }
        }
        Box::pin(async move {
            self.service.proposed(&command);
            if let Some(time) = self.storage_time(&command) {
                tokio::time::sleep(time).await;
            }
            self.trace(|| format!("proposes {command:?}"));
            let outcome = self.store.propose_in(folder, command).await;
            self.trace(|| format!("gets {outcome:?}"));
            let outcome = outcome?;
            if let (Outcome::Reclaimed(grant), Some(Bug::Reclaim)) = (&outcome, self.bug) {
                let (open, by) = (grant.open, self.incarnation());
                let locks = self.read_locks(open);
                let unlock = Command::Unlock {
                    open,
                    ranges: locks,
                    sequence: None,
                    by,
                };
                self.store.propose(unlock).await?;
            }
            Ok(outcome)
        })
    }

    fn read(&self, look: &mut dyn FnMut(&State)) {
        self.store.read(look);
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.store.catch_up()
    }

    fn begin_io(&self, file: FileKey, open: OpenId) -> IoGuard {
        self.store.begin_io(file, open)
    }

    fn drained_on(&self, volumes: std::collections::BTreeSet<u64>) -> BoxFuture<'_, ()> {
        self.store.drained_on(volumes)
    }

    fn note_removed(&self, open: OpenId) -> bool {
        self.store.note_removed(open)
    }

    fn lease_valid(&self) -> bool {
        self.store.lease_valid()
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
        self.store.incarnation()
    }

    fn watch(&self) -> Box<dyn EventStream> {
        let events = self.store.watch();
        match self.bug {
            Some(Bug::Break) => Box::new(AnsweredBreaks {
                store: self.store.clone(),
                events,
            }),
            _ => events,
        }
    }

    fn suspect(&self, node: NodeId) {
        self.store.suspect(node);
    }
}

impl Records {
    /// How long the system call has taken whose outcome a command reports. Calls of the simulated
    /// file system take no time themselves.
    fn storage_time(&self, command: &Command) -> Option<Duration> {
        let reports = matches!(
            command,
            Command::ConfirmOpen { .. }
                | Command::RenameDone { .. }
                | Command::DeleteDone { .. }
                | Command::StreamRenamed { .. }
        );
        if !reports || !self.service.workload.has(Feature::SlowStorage) {
            return None;
        }
        let now = self.service.shared.with(|world| world.now);
        let drawn = digest(self.service.shared.seed, &now.as_micros().to_le_bytes());
        Some(Duration::from_millis(drawn % STORAGE_MAX_MS))
    }

    fn trace(&self, text: impl FnOnce() -> String) {
        let (node, long) = (self.node(), || long_directory().join("\\\\"));
        let line = || format!("node {node} {}", text().replace(&long(), "…"));
        (self.service.shared).with(|world| world.trace.detail(world.now, line));
    }

    fn read_locks(&self, open: OpenId) -> Vec<(u64, u64)> {
        let mut locks = Vec::new();
        self.store.read(&mut |state| {
            locks = state
                .locks(open)
                .map(|lock| (lock.offset, lock.length))
                .collect();
        });
        locks
    }
}

/// Events without lease breaks: those are acknowledged in the name of clients that never hear of
/// them.
struct AnsweredBreaks {
    store: Arc<IncarnationStore>,
    events: Box<dyn EventStream>,
}

impl EventStream for AnsweredBreaks {
    fn next_ready(&mut self) -> Result<Option<Arc<Event>>, EventError> {
        loop {
            let next = self.events.next_ready()?;
            let Some(Event::LeaseBreak { lease, new, .. }) = next.as_deref() else {
                return Ok(next);
            };
            let (store, acknowledged) = (
                self.store.clone(),
                Command::LeaseAck {
                    client_guid: lease.client_guid,
                    key: lease.key,
                    state: *new,
                },
            );
            tokio::spawn(async move {
                // Another node may have answered it.
                let _ = store.propose(acknowledged).await;
            });
        }
    }

    fn changed(&mut self) -> BoxFuture<'_, Result<(), EventError>> {
        self.events.changed()
    }
}
