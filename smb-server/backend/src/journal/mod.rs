//! The failover journal: takes the writes of a file while its storage recovers the file, and merges
//! them afterwards (docs/design/failover-journal.md).
//!
//! `format`, `extents`, `state` and `proof` are pure. Nothing here knows which node may use a
//! journal.

mod blocked;
mod budget;
mod directory;
mod extents;
mod file;
mod format;
mod proof;
mod reader;
#[cfg(test)]
mod simulation;
mod state;

pub use blocked::{BlockedData, BlockedFile};
pub use budget::{Allowance, Budget};
pub use directory::{FoundJournal, JournalName};
pub use file::{AdmitError, Journal, Provenance};
pub use format::{Change, Target};
pub use proof::{Unproven, Warrant};
pub use state::Progress;
