//! The secret with which nodes authenticate tokens that they give to clients.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Random bytes. The first node that needs the key makes it, and it never changes.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKey(pub [u8; 32]);

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}
