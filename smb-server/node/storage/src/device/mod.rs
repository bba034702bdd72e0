//! Failover storage at one node: a LUN or a DRBD resource that only its owner mounts
//! (docs/design/failover-storage.md).
//!
//! The crate `device-owner` decides. `keeper` feeds it, `steps` does what it says, and `check` and
//! `operations` serve the operator's commands. Knows nothing of SMB messages.

pub mod check;
mod disk;
mod drbd;
mod error;
pub mod fence_peer;
mod keeper;
mod locator;
mod mount;
pub mod operations;
mod probes;
mod reservation;
mod slot;
mod state;
mod steps;
mod upkeep;

pub use error::DeviceError;
pub use state::Devices;
pub use upkeep::keep_devices;
