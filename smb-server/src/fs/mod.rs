//! File operations (MS-FSA). A handler decodes its request, calls one operation, and encodes the
//! result. Only this module changes the backend. It knows no SMB2 message.

mod afp_info;
pub mod apple_double;
mod async_io;
pub(crate) mod audit;
mod caller;
mod change;
mod change_time;
pub(crate) mod close;
mod conflicts;
pub(crate) mod copy;
pub(crate) mod create;
pub(crate) mod data;
mod data_change;
pub mod deletion;
pub(crate) mod disconnect;
pub mod exclusive_open;
pub(crate) mod handle_timeouts;
pub mod home_folders;
pub(crate) mod location;
mod long_work;
pub(crate) mod metadata;
pub(crate) mod names;
pub(crate) mod offload;
mod op;
pub(crate) mod parent_lease;
pub(crate) mod preallocation;
pub(crate) mod quota;
pub(crate) mod recycle;
pub(crate) mod reparse_point;
pub(crate) mod security;
pub(crate) mod semantics;
mod share_fs;
mod space;
pub(crate) mod streams;
pub(crate) mod target;
pub(crate) mod throttle;
pub(crate) mod traffic;
pub(crate) mod turn;
mod unnamed_stream;
mod vetoed_leftovers;
pub(crate) mod view;
pub(crate) mod wait;

pub(crate) use caller::Caller;
pub(crate) use change::{check_rights, file_for, inspect};
pub use op::FileOp;
