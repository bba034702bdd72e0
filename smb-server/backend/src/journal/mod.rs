//! The failover journal: takes the writes of a file while its storage recovers the file, and merges
//! them afterwards (docs/design/failover-journal.md).
//!
//! `format`, `extents` and `state` are pure. Nothing here knows which node may use a journal.

mod blocked;
mod directory;
mod extents;
mod file;
mod format;
#[cfg(test)]
mod simulation;
mod state;

pub use blocked::{BlockedData, BlockedFile};
pub use directory::JournalName;
pub use file::Journal;
pub use format::{Change, Target};
pub use state::Progress;
