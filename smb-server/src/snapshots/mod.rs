//! Snapshots of shares: made on request and by schedule, removed when the records say so
//! (docs/design/snapshots.md).
//!
//! Knows no kind of file system: the program brings a [`SnapshotMaker`].

pub(crate) mod caches;
mod holds;
mod journals;
mod make;
mod records;
mod token;
mod upkeep;
pub(crate) mod writers;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use persistence_model::{NodeId, Rejection, Share, ShareId, SnapshotContent, SnapshotMethod};
use smb_backend::{BackendError, ShareWriters, SnapshotProgress};
use tokio::sync::Notify;

use crate::Peers;
pub(crate) use make::check_backup;
pub use make::{CACHE_WAIT, adopt, begin, method_of};
pub use records::change;
use records::now_s;
pub(crate) use records::propose;
pub(crate) use token::time_of_token;
pub use token::{token, typed_time};
pub use upkeep::{is_caretaker, run};

/// For walks of deep trees.
const STACK_BYTES: usize = 32 << 20;

/// One snapshot, for its maker.
#[derive(Clone, Debug)]
pub struct SnapshotOrder {
    /// Of which share.
    pub share: Share,
    /// Unique on its file system.
    pub name: String,
    /// How it is made.
    pub method: SnapshotMethod,
    /// Location of the last one that was made this way.
    pub previous: Option<String>,
    /// A backup program is going to change it.
    pub writable: bool,
    /// The clients that change the share meanwhile. None: the order makes no snapshot.
    pub writers: Option<Arc<dyn ShareWriters>>,
}

impl SnapshotOrder {
    fn new(share: Share, time_s: u64, volume: u64, method: SnapshotMethod) -> Self {
        let name = format!(
            "holdfast{}-{:08x}",
            token(time_s).trim_start_matches("@GMT"),
            volume >> 32
        );
        Self {
            share,
            name,
            method,
            previous: None,
            writable: false,
            writers: None,
        }
    }
}

/// The work on disk. Each call has a thread of its own.
pub trait SnapshotMaker: Send + Sync + 'static {
    /// The best method for a share's file system.
    fn best_method(&self, share: &Share) -> Result<SnapshotMethod, MakerError>;

    /// Makes one.
    fn make(
        &self,
        order: &SnapshotOrder,
        progress: &SnapshotProgress,
    ) -> Result<SnapshotContent, MakerError>;

    /// Checks that a snapshot would hold all data of the share.
    fn check_complete(&self, _order: &SnapshotOrder) -> Result<(), MakerError> {
        Ok(())
    }

    /// Removes as much of one as there is.
    fn remove(&self, order: &SnapshotOrder) -> Result<(), MakerError>;
}

/// Why the work on disk has failed.
#[derive(Debug, thiserror::Error)]
pub enum MakerError {
    /// The share or the snapshot cannot be opened.
    #[error(transparent)]
    Open(#[from] BackendError),
    /// The file system or the snapshot program has failed at the work.
    #[error(transparent)]
    Work(std::io::Error),
    /// The method needs a program, and this node has none.
    #[error("the method `program` needs programs.snapshot in the configuration of every node")]
    NoProgram,
    /// The snapshot was made, and is not there.
    #[error("the new snapshot cannot be opened")]
    NotFound,
    /// A node's later writes could still change the snapshot.
    #[error(
        "node {0} has not seen the snapshot, so its later writes could change it: check that node's connection to the MDS"
    )]
    NotSeen(NodeId),
    /// A snapshot would lack this part of the share.
    #[error(
        "{0:?} is a nested subvolume, dataset or mount, which a snapshot leaves out: move it out of the share and give it a share of its own"
    )]
    LeftOut(String),
}

/// Why a request about snapshots was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// By the records.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The records, or the file system, cannot be used now.
    #[error("{0}")]
    Unavailable(String),
}

/// This node's work on snapshots.
#[derive(Default)]
pub struct Snapshots {
    means: OnceLock<Means>,
    under_way: Mutex<BTreeMap<(ShareId, u64), Arc<SnapshotProgress>>>,
    /// This node has changed the records: something may be left to remove.
    changed: Notify,
    pub(crate) holds: holds::Holds,
}

#[derive(Clone)]
struct Means {
    maker: Arc<dyn SnapshotMaker>,
    peers: Arc<dyn Peers>,
}

impl Snapshots {
    /// Of a snapshot that this node is making.
    #[must_use]
    pub fn progress(&self, share: ShareId, time_s: u64) -> Option<Arc<SnapshotProgress>> {
        self.under_way.lock().get(&(share, time_s)).cloned()
    }

    fn means(&self) -> Result<Means, SnapshotError> {
        self.means.get().cloned().ok_or_else(|| {
            SnapshotError::Unavailable("this server does not support snapshots".to_owned())
        })
    }
}

/// Runs work that may take hours, or hang, where it holds up nothing else.
///
/// # Errors
/// That of the work; no thread can be had.
pub(crate) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("share-upkeep".to_owned())
        .stack_size(STACK_BYTES);
    thread
        .spawn(move || drop(sender.send(work())))
        .map_err(|error| format!("no thread can be started: {error}"))?;
    result.await.map_err(|error| error.to_string())?
}

/// [`on_thread`] for a call of the [`SnapshotMaker`], whose error is recorded as text.
async fn call_maker<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MakerError> + Send + 'static,
) -> Result<T, String> {
    on_thread(|| work().map_err(|error| error.to_string())).await
}
