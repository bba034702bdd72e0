//! A node's bookkeeping of its reports. Sends none.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use persistence_model::OpenId;
use tokio::time::Instant;

/// The reports of one node.
#[derive(Default)]
pub(crate) struct Reporter {
    last_number: AtomicU64,
    pub(super) quiet: Mutex<QuietQueue>,
    /// The other nodes, which sync their handles for a FLUSH.
    pub(crate) peers: OnceLock<Arc<dyn crate::Peers>>,
}

impl Reporter {
    pub(super) fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// The opens that may be reported soon.
#[derive(Debug, Default)]
pub(super) struct QuietQueue {
    pub(super) due: BTreeMap<OpenId, Instant>,
    pub(super) has_task: bool,
}
