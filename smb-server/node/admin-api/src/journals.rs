//! An operator's decision about a failover journal that the cluster does not merge by itself.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Names a failover journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JournalOfShare {
    /// The share.
    pub share: String,
    /// The journal's id, in hexadecimal, as the finding `journal_failed` shows it.
    pub id: String,
}

/// A failover journal that was applied or discarded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedJournal {
    /// The path of its file in the share. It is empty if the journal's start was unreadable.
    pub path: String,
    /// Its writes are in the file. False: they were discarded.
    pub applied: bool,
}
