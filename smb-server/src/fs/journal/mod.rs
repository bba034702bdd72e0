//! Serves a file from its failover journal while the storage recovers it
//! (docs/design/failover-journal.md).

mod decision;
mod file;
mod found;
mod holder;
pub(crate) mod local_opens;
pub(crate) mod lookup;
mod order;
mod reclaim;
mod target;
mod unjournaled;
mod upkeep;
pub(crate) mod wait;

pub use decision::decide;
pub(super) use file::take_user;
pub use order::{Decision, DecisionError};
pub(super) use reclaim::for_reclaim;
pub use upkeep::{held_on, progress, run};
