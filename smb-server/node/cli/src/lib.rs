//! The commands that only call the admin API.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod client;
pub mod command;
pub mod input;
