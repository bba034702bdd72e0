//! Serves a file from its failover journal while the storage recovers it
//! (docs/design/failover-journal.md).

mod file;
mod holder;
pub(crate) mod lookup;
mod reclaim;
mod unjournaled;
mod upkeep;
pub(crate) mod wait;

pub(super) use file::take_user;
pub(super) use reclaim::for_reclaim;
pub use upkeep::{progress, run};
