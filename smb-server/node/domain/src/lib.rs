//! Active Directory membership, Kerberos keys and RPC logons.
//!
//! The cluster as a member of an Active Directory domain: joining and leaving, the account's keys,
//! its password, and what is asked of the domain's controllers.
//!
//! The membership is a record: all nodes answer for the same names with the same keys, and a key
//! counts on every node before the domain makes tickets with it. Reading order: `keys` (what
//! tickets are checked with), `adcli` (the tool that asks the directory), `directory` (the account
//! there), `service_names` (what it is called), `membership` (what an operator does), `renewal`
//! (another password), `link` (how any node asks for passwords and names), `wire` (what it says to
//! the one that leads), `secure_channel` (how that one asks a controller).

// The futures nest those of the store and of Raft.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod adcli;
#[cfg(feature = "krb5")]
mod directory;
pub mod kerberos;
#[cfg(feature = "krb5")]
mod keys;
pub mod link;
#[cfg(feature = "krb5")]
pub mod membership;
#[cfg(feature = "krb5")]
mod renewal;
pub mod rpc_logons;
pub mod secure_channel;
pub mod service_names;
#[cfg(feature = "krb5")]
pub mod unix_ids;
pub mod wire;

use persistence::Store;
use persistence_model::Domain;

pub use link::DomainLink;
#[cfg(feature = "krb5")]
pub use {keys::ServiceKeys, renewal::keep_renewed};

fn present(store: &Store) -> Option<Domain> {
    store.with_state(|state| state.domain().cloned())
}
