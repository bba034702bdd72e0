//! The SMB2/3 server library: listeners, connections, sessions, a handler per message.
//!
//! Folders mirror MS-SMB2: `receive/` is 3.3.5 (one file per message), `state/` 3.3.1, `send/`
//! 3.3.4, `timer/` 3.3.2 and 3.3.6, `loss` 3.3.7.1. `fs/` has the operations on files (MS-FSA).
//! Who gets which open, lease or lock is decided by the records behind [`store::Store`], never here.
//! Knows nothing of Raft, of other nodes' sockets, of the witness.

#![deny(clippy::disallowed_methods)]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod access;
mod apple;
pub mod audit;
pub mod blocking;
mod cached_writes;
pub mod clock;
pub mod config;
pub mod connection_loss;
pub mod error;
pub mod events;
pub mod executor;
pub mod failed_logons;
pub mod failed_writers;
pub mod file_audit;
pub mod file_watch;
#[allow(
    clippy::disallowed_methods,
    reason = "the one module that changes the backend"
)]
mod fs;
mod handle_records;
mod kernel_handles;
pub mod limits;
pub mod links;
mod local_programs;
pub mod logon_policy;
pub mod metrics;
pub mod notify;
pub mod peers;
pub mod permits;
pub mod pipe;
mod posix;
pub mod principal;
pub mod rate_limit;
pub mod receive;
mod recovery;
pub mod replay_cache;
pub mod send;
pub mod share_limits;
mod share_maker;
pub mod snapshots;
pub mod state;
pub mod store;
pub mod timer;
pub mod trace;
pub mod transport;
pub mod unsupported;

pub use blocking::blocking;
pub use clock::{Clock, SystemClock};
pub use config::{BackendFactory, ServerConfig};
pub use error::{Disconnect, Refusal};
pub use executor::Executor;
/// For tests that must cover every operation; not part of the stable interface.
#[doc(hidden)]
pub use fs::FileOp;
pub use fs::{apple_double, deletion, exclusive_open, file_acl, home_folders, journal, recycle};
pub use limits::{Limit, Limits};
pub use peers::Peers;
pub use recovery::RecoveryDoubt;
pub use recovery::StorageRecovery;
pub use share_maker::ShareMaker;
pub use state::Server;
pub use store::{LocalStore, Store, StoreError, StoreExt};
pub use transport::{listen, listen_on};
