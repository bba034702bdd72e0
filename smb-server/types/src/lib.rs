//! The words of SMB: ids, masks, levels, statuses, times, capabilities of file systems.
//!
//! Pure values with their specification names. Knows nothing of wire layouts (smb-proto), of
//! records (persistence-model), of I/O.

pub mod access;
mod bits;
pub mod dialect;
pub mod durations;
pub mod file_system;
pub mod id;
pub mod lease;
pub mod sid;
pub mod status;
pub mod time;
pub mod upcase;

pub use access::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, FileAttributes, ShareAccess,
};
#[doc(hidden)]
pub use bitflags::bitflags;
pub use dialect::Dialect;
pub use id::{ClientGuid, CreateGuid, FileId, Guid, LeaseKey};
pub use lease::{LeaseState, OplockLevel};
pub use sid::{InvalidSid, Sid};
pub use status::NtStatus;
pub use time::FileTime;
