//! What many routes have in common.

use hyper::{StatusCode, header::HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Header of an answer that comes from records which may be old: why they may be.
pub const STALE: HeaderName = HeaderName::from_static("holdfast-stale");

/// An error answer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// What was wrong and what to do.
    pub error: String,
    /// There is no majority to decide, and nothing was done.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_majority: bool,
    /// The status line has it.
    #[serde(skip)]
    pub status: StatusCode,
}

/// The answer when there is nothing more to say.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Done {
    /// Always true: failures are errors.
    pub done: bool,
}

/// Something by its name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Named {
    /// The name.
    pub name: String,
}
