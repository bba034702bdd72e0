//! Why a fence does not work.

use serde::{Deserialize, Serialize};

/// The cause and the remedy, for the operator. Between nodes it is a JSON string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct FenceError(pub String);
