//! An operator's order for the holder of a journal, and its result.

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// What an operator has decided about a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Merges it into its file, whatever has happened to that file.
    Apply,
    /// Deletes it with its writes.
    Discard,
}

/// Why a journal was neither applied nor discarded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecisionError {
    /// This node does not serve the share.
    #[error("{0}: run the command at a node that serves the share")]
    NotServed(&'static str),
    /// The share has no journal with this id.
    #[error("the share has no failover journal {0:016x}: `holdfast status` shows the ids")]
    NoSuchJournal(u64),
    /// The journal is recorded, and has not failed.
    #[error("the cluster merges this journal by itself: wait until `holdfast status` shows none")]
    Active,
    /// The file at this path has handles.
    #[error(
        "{0} is open: stop the program that uses it, or run `holdfast handle close`, and try again"
    )]
    Open(String),
    /// Its file has another record.
    #[error("the file has another failover journal: see `holdfast status`, and end that one first")]
    NotFirst,
    /// No attempt has got the journal.
    #[error("a node is working on the journal, or the storage is recovering its file: try again")]
    Busy,
    /// The storage has failed, the journal is damaged, or its file is missing.
    #[error("{0}: fix that and try again, or discard the journal")]
    Failed(String),
}

type DecisionResult = Result<(), DecisionError>;

/// An order that is dropped without a result was not carried out, and can be repeated.
#[derive(Debug)]
pub(super) struct Order {
    pub(super) id: u64,
    pub(super) decision: Decision,
    result: Mutex<Option<DecisionResult>>,
    reply: oneshot::Sender<DecisionResult>,
}

impl Order {
    pub(super) fn new(id: u64, decision: Decision) -> (Self, oneshot::Receiver<DecisionResult>) {
        let ((reply, receiver), result) = (oneshot::channel(), Mutex::default());
        let order = Self {
            id,
            decision,
            result,
            reply,
        };
        (order, receiver)
    }

    pub(super) fn set_result(&self, result: DecisionResult) {
        *self.result.lock() = Some(result);
    }

    /// Sends the result. Call it when the records show it.
    pub(super) fn reply(self) {
        if let Some(result) = self.result.into_inner() {
            _ = self.reply.send(result);
        }
    }
}
