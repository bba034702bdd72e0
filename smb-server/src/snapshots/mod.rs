//! Snapshots of shares: made on request and by schedule, removed when the records say so
//! (docs/design/snapshots.md).
//!
//! Knows no kind of file system: the program brings a [`SnapshotMaker`].

pub(crate) mod caches;
mod journals;
mod make;
mod records;
mod token;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use persistence_model::{Rejection, Share, ShareId, SnapshotContent, SnapshotMethod};
use smb_backend::SnapshotProgress;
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
        }
    }
}

/// The work on disk. Each call has a thread of its own; errors are for the operator.
pub trait SnapshotMaker: Send + Sync + 'static {
    /// The best method for a share's file system.
    fn best_method(&self, share: &Share) -> Result<SnapshotMethod, String>;

    /// Makes one.
    fn make(
        &self,
        order: &SnapshotOrder,
        progress: &SnapshotProgress,
    ) -> Result<SnapshotContent, String>;

    /// Checks that a snapshot would hold all data of the share.
    fn check_complete(&self, _order: &SnapshotOrder) -> Result<(), String> {
        Ok(())
    }

    /// Removes as much of one as there is.
    fn remove(&self, order: &SnapshotOrder) -> Result<(), String>;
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
pub async fn on_thread<T: Send + 'static>(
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
