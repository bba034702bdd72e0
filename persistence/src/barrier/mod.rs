//! The way of a command: proposed, applied, and confirmed by every node whose clients it concerns.

pub(crate) mod delegations;
pub(crate) mod folders;
pub(crate) mod inflight_io;
pub(crate) mod late_writes;
pub(crate) mod local_decisions;
mod local_flush;
pub(crate) mod propose;
pub(crate) mod unconfirmed_revocations;
