//! Tables for machines whose kernel does not know or do everything.

use std::{num::NonZeroU32, path::PathBuf};

use serde::{Deserialize, Serialize};

/// Told to clients in the place of what an interface says of itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct InterfaceConfig {
    /// The interface's speed in Mbit/s, as multichannel announces it.
    pub speed_mbit: Option<NonZeroU32>,
    /// Announce RSS, so that clients open several connections to the interface.
    pub rss: Option<bool>,
}

/// Programs that the node runs. They are named here, where no admin token reaches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Programs {
    /// A program that creates and removes snapshots: docs/operations/snapshots.md.
    pub snapshot: Option<PathBuf>,
    /// A program that lists and sets quotas: docs/operations/quotas.md.
    pub quota: Option<PathBuf>,
}
