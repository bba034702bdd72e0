//! The contract of the admin API: requests, views, routes and a client.
//!
//! The shapes here are the JSON of the API and of `--json`. Fields are added, never renamed or
//! removed: scripts read them. Knows no server, no record and no command line.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod acl_conversion;
pub mod addresses;
pub mod answer;
pub mod apple_double;
pub mod audit;
pub mod call;
pub mod certificates;
pub mod changes;
pub mod client;
pub mod doctor;
pub mod domain;
pub mod events;
pub mod failovers;
pub mod faults;
pub mod file_acl;
pub mod file_audit;
pub mod groups;
pub mod health;
pub mod home_folders;
pub mod hooks;
pub mod in_use;
pub mod journals;
pub mod large_values;
pub mod load;
pub mod nodes;
pub mod openapi;
mod option_table;
pub mod options;
pub mod policy;
pub mod printable;
pub mod quic;
pub mod quotas;
pub mod readiness;
pub mod restripe;
pub mod routes;
mod secret;
pub mod settings;
pub mod shares;
pub mod size;
pub mod snapshots;
pub mod status;
pub mod storage;
pub mod support;
pub mod tokens;
pub mod top;
pub mod users;
pub mod witness;

pub use secret::{InvalidSecret, Secret};

/// A text as part of a URL.
#[must_use]
pub fn escaped(name: &str) -> String {
    let mut out = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}
