//! What a client was told in its NEGOTIATE response.

use serde::{Deserialize, Serialize};

/// The part of a NEGOTIATE response that depends on the configuration, and that clients remember.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NegotiateOffer {
    /// SMB2_GLOBAL_CAP_DFS.
    pub has_dfs: bool,
    /// SMB2_NEGOTIATE_SIGNING_REQUIRED.
    pub requires_signing: bool,
}
