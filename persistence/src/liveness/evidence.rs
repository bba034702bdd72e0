//! The evidence that an incarnation cannot write any more. No incarnation ends without it, because
//! its end gives its handles to other nodes. Why: docs/design/membership.md, Evidence.

/// Why the handles of an incarnation may move. A timeout that expires while a write is known to be
/// in progress is none of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// The node has stopped serving, and all I/O that it had admitted has returned.
    Drained,
    /// The kernel has completed the exit of the node's process, which has abandoned no change.
    ProcessExited,
    /// Another process has the node's data directory, and the previous process has abandoned no
    /// change since the machine booted.
    Restarted,
    /// The node lease has expired, and the fence has succeeded.
    Fenced,
    /// The node lease has expired, and an operator has confirmed that the machine is off.
    Confirmed,
    /// The node lease has expired, and no fence covers the node. This is no proof, so the files that
    /// it could write stay blocked, unless the operator has chosen `Fence::UnsafeAssumeDead`.
    LeaseExpired,
}
