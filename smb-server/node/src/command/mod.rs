//! One file per command.

pub mod admin;
mod agreement;
pub mod apply;
pub mod audit;
pub mod backup;
pub mod certificate;
pub mod cluster;
pub mod config;
pub mod dns;
pub mod doctor;
pub mod domain;
pub mod events;
pub mod group;
pub mod import;
pub mod in_use;
pub mod init;
pub mod ip;
pub mod join;
mod local_audit;
pub mod manual;
mod new_file;
mod new_share;
pub mod node;
pub mod quic;
pub mod setup;
pub mod share;
pub mod share_apple_double;
pub mod share_assign_home;
pub mod share_check;
pub mod share_restripe;
pub mod snapshot;
pub mod status;
pub mod store;
pub mod support_bundle;
pub mod top;
pub mod top_io;
pub mod trace;
pub mod user;
pub mod user_import;
pub mod witness;

pub use crate::command_line::output::{
    finish, is_output_open, output_written, say, say_json, warn,
};
