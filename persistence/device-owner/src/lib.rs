//! Decides which node mounts a device that only one may mount (docs/design/failover-storage.md).
//!
//! The [`Record`] is replicated, and names the owner. An [`Agent`] at each node says what that node
//! does to the device, and what it reports. Knows nothing of devices, mounts, clocks or Raft.
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a failing test may panic"))]

mod agent;
mod device;
mod record;
#[cfg(test)]
mod simulation;

pub use agent::Agent;
pub use device::{
    Activity, DeviceStatus, DrbdDisk, DrbdLink, DrbdStatus, MountStatus, Step, StepResult,
};
pub use record::{Command, Fence, Grant, Node, Owner, Phase, Record, Refusal};
