//! The accesses to files that are in progress at this node.

use persistence_model::{FileKey, OpenId};

use super::Store;
use crate::barrier::inflight_io::IoGuard;

impl Store {
    /// Announces an access to a file through an open, before the records are asked whether it may
    /// be. Until the result is dropped, no command is answered anywhere that takes rights to the
    /// file and was applied here in between. It must not be kept while something is proposed: that
    /// would wait for itself.
    pub fn begin_io(&self, file: FileKey, open: OpenId) -> IoGuard {
        self.parts.node.replica.inflight.announce(file, open)
    }

    /// Waits for the accesses to these volumes that [`Self::begin_io`] has announced so far.
    pub async fn drained_on(&self, volumes: &std::collections::BTreeSet<u64>) {
        let inflight = &self.parts.node.replica.inflight;
        inflight.drained_on(volumes).await;
    }
}
