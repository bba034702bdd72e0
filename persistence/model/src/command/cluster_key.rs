//! ClusterKeyCreate.

use crate::outcome::Outcome;
use crate::record::ClusterKey;
use crate::state::{RecordKey, State};

/// The first key stays.
pub(crate) fn create(state: &mut State, key: ClusterKey) -> Outcome {
    if state.cluster_key.is_none() {
        state.cluster_key = Some(key);
        state.touch(RecordKey::ClusterKey);
    }
    Outcome::Done
}

impl State {
    /// The key for tokens that every node must accept; None until one is needed.
    #[must_use]
    pub fn cluster_key(&self) -> Option<ClusterKey> {
        self.cluster_key
    }
}
