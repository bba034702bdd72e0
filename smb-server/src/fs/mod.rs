//! File operations (MS-FSA). A handler decodes its request, calls one operation, and encodes the
//! result. Only this module changes the backend. It knows no SMB2 message.

mod caller;
pub(crate) mod change_time;
pub(crate) mod close;
pub(crate) mod conflicts;
pub(crate) mod create;
pub(crate) mod data_change;
pub mod deletion;
pub(crate) mod handle_timeouts;
pub mod home_folders;
pub(crate) mod location;
pub(crate) mod long_work;
pub(crate) mod metadata;
pub(crate) mod names;
pub(crate) mod parent_lease;
pub(crate) mod preallocation;
pub(crate) mod recycle;
mod share_fs;
pub(crate) mod target;
mod unnamed_stream;
mod vetoed_leftovers;
pub(crate) mod wait;

pub(crate) use caller::Caller;
