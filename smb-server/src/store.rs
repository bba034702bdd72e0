//! What the server needs from the replicated records: propose, read, watch, and the node's right to
//! answer.
//!
//! Knows nothing of Raft, disks or other nodes; the node program adapts `persistence` to it,
//! [`LocalStore`] serves tests and single use.

pub mod local;

use std::{future::Future, pin::Pin, sync::Arc};

use persistence_model::{
    Command, Event, FileKey, Incarnation, LogTime, NodeId, OpenId, Outcome, State,
};
use smb_types::NtStatus;

pub use local::LocalStore;

use crate::error::Refusal;

/// A future that a trait object can return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// An access to a file that is under way. It is done when this is dropped.
#[must_use = "the access counts as drained when this is dropped"]
pub struct IoGuard(Box<dyn Send + Sync>);

impl IoGuard {
    /// Ends when `whatever` is dropped.
    pub fn new(whatever: impl Send + Sync + 'static) -> Self {
        Self(Box::new(whatever))
    }
}

impl std::fmt::Debug for IoGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(_until_dropped) = self;
        f.write_str("IoGuard")
    }
}

/// Why a command has no outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// There is no leader at the moment, or this node cannot reach it. The command was not taken.
    #[error("no leader is known")]
    NoLeader,
    /// The command was sent, and whether it will be applied is unknown.
    #[error(
        "the cluster did not confirm the command, so its outcome is unknown: check `holdfast \
        status`"
    )]
    Unknown,
    /// This node is stopping or has been declared down.
    #[error("the node is stopping")]
    Stopping,
}

impl From<StoreError> for Refusal {
    // Clients retry on FILE_NOT_AVAILABLE; a definite error would cost them the handle.
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NoLeader => Self::new(NtStatus::FILE_NOT_AVAILABLE, "no leader is known"),
            // Whether it holds an open or a lock must not be left open: without its connection the
            // client begins anew, repeats what it had asked with the flag that says so, and what it
            // cannot repeat is closed.
            StoreError::Unknown => Self::new(
                NtStatus::CONNECTION_DISCONNECTED,
                "the cluster did not confirm the \
                    command, so its outcome is unknown: check `holdfast status`",
            ),
            StoreError::Stopping => Self::new(NtStatus::FILE_NOT_AVAILABLE, "the node is stopping"),
        }
    }
}

/// Why a stream has no next event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// Some events are not known any more: anything may have happened. The stream goes on behind
    /// them.
    #[error("some events are no longer available")]
    Missed,
    /// This node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Events in the order of the log.
pub trait EventStream: Send {
    /// The next event, if there is one already.
    ///
    /// # Errors
    /// [`EventError::Missed`].
    fn next_ready(&mut self) -> Result<Option<Arc<Event>>, EventError>;
    /// Waits until [`EventStream::next_ready`] may have something new. Nothing is lost when the
    /// call is given up.
    ///
    /// # Errors
    /// [`EventError::Stopped`].
    fn changed(&mut self) -> BoxFuture<'_, Result<(), EventError>>;
}

impl dyn EventStream {
    /// The next event. Nothing is lost when the call is given up.
    ///
    /// # Errors
    /// See [`EventError`].
    pub async fn next(&mut self) -> Result<Arc<Event>, EventError> {
        loop {
            if let Some(event) = self.next_ready()? {
                return Ok(event);
            }
            self.changed().await?;
        }
    }
}

/// The replicated records as one node sees them.
pub trait Store: Send + Sync + 'static {
    /// Proposes a command; returns after commit in the command's class, local apply and, if rights
    /// were taken from others, their barrier.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, StoreError>>;
    /// The same, with the directory of [`Command::InFolder`]. A store without other nodes needs none.
    fn propose_in(
        &self,
        folder: Option<FileKey>,
        command: Command,
    ) -> BoxFuture<'_, Result<Outcome, StoreError>> {
        let _ = folder;
        self.propose(command)
    }
    /// Shows the local replica. The closure must be quick: it holds up the apply loop. Use
    /// [`StoreExt::with_state`].
    fn read(&self, look: &mut dyn FnMut(&State));
    /// Returns when the local replica has applied everything that was acknowledged on any node
    /// before the call.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), StoreError>>;
    /// Announces an access to a file, before the records are asked whether it may be; while the
    /// result lives, nothing that takes rights to the file and is applied meanwhile is answered. It
    /// must not be kept while something is proposed.
    fn begin_io(&self, file: FileKey, open: OpenId) -> IoGuard;
    /// Returns when the accesses to these volumes that are announced now have ended.
    fn drained_on(&self, volumes: std::collections::BTreeSet<u64>) -> BoxFuture<'_, ()>;
    /// The file of an open that was to delete it, and that this node alone knows of, is gone: its
    /// CLOSE deletes nothing. False: the records have it, and decide.
    fn note_removed(&self, open: OpenId) -> bool {
        let _ = open;
        false
    }
    /// Tells whether this node may answer clients now. One clock read.
    fn lease_valid(&self) -> bool;
    /// Tells whether no other node can take this one's handles while its I/O still goes on.
    fn is_fenced_or_alone(&self) -> bool {
        false
    }
    /// Tells whether a leader is known, so that a proposal has a chance.
    fn has_leader(&self) -> bool;
    /// The cluster's time now, as far as this node has heard.
    fn log_time(&self) -> LogTime;
    /// This node.
    fn node(&self) -> NodeId;
    /// This node's current incarnation.
    fn incarnation(&self) -> Incarnation;
    /// The events applied from now on. May leave out `FileChanged` if the host calls
    /// [`crate::notify::file_changed`] for each instead.
    fn watch(&self) -> Box<dyn EventStream>;
    /// Asks for a probe of `node` now instead of at the next heartbeat: a client came here with a
    /// handle that it owns.
    fn suspect(&self, node: NodeId);
}

/// Conveniences over [`Store`].
pub trait StoreExt: Store {
    /// Reads something out of the local replica.
    fn with_state<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        let mut look = Some(look);
        let mut found = None;
        self.read(&mut |state| {
            if let Some(look) = look.take() {
                found = Some(look(state));
            }
        });
        found.expect("a store shows its state exactly once")
    }
}

impl<S: Store + ?Sized> StoreExt for S {}
