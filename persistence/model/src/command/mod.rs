//! Every change of the shared state: the list in `variants.rs`, and one file for each command.

pub mod address;
pub(crate) mod admin_token;
pub(crate) mod block;
pub mod cached_writes;
pub(crate) mod caching;
pub(crate) mod claim;
mod class;
pub(crate) mod close;
pub(crate) mod cluster;
pub(crate) mod cluster_key;
pub mod configure;
pub(crate) mod confirm;
pub(crate) mod dates;
pub(crate) mod delete;
pub(crate) mod disconnect;
pub(crate) mod domain;
pub(crate) mod durability;
pub(crate) mod expire;
pub mod fence;
mod fence_command;
pub mod footprint;
mod format;
pub(crate) mod freshness;
mod freshness_command;
pub(crate) mod group;
pub(crate) mod handle_state;
pub(crate) mod incident;
pub(crate) mod interrupted_rename;
pub(crate) mod kernel_handle;
pub(crate) mod late_writer;
pub(crate) mod lock;
pub(crate) mod node;
pub(crate) mod node_end;
pub(crate) mod open;
mod posix_lock;
pub(crate) mod reclaim;
pub(crate) mod reclaim_wait;
mod removed_share;
pub(crate) mod rename;
mod replay;
pub mod request;
pub(crate) mod session;
pub(crate) mod shadow;
pub(crate) mod share;
pub mod share_definition;
pub(crate) mod share_option;
pub(crate) mod snapshot;
pub(crate) mod storage;
pub(crate) mod stream_rename;
pub(crate) mod token;
pub(crate) mod user;
mod variants;
pub mod volume;

pub use address::AddressCommand;
pub use fence_command::FenceCommand;
pub use footprint::{Barrier, Footprint, Releases, Subject};
pub use freshness_command::{ChangeOf, FreshnessCommand};
pub use request::{
    BreakTarget, DisconnectReason, Flush, IoKind, OpenRequest, ReclaimKind, ReclaimLease,
    ReclaimRequest, RequestedDurability, RequestedLease, RequestedOplock,
};
pub use shadow::ShadowCommand;
pub use snapshot::{SCHEDULED_MAX, SNAPSHOTS_MAX, SnapshotCommand};
pub use user::is_account_name;
pub use variants::Command;
