//! The command line: its arguments, its output, and one file per command.

pub mod admin;
mod agreement;
pub mod apply;
pub mod arg_types;
pub mod args;
pub mod audit;
pub mod cluster;
pub mod dns;
pub mod domain;
pub mod events;
pub mod failovers;
pub mod group;
pub mod import;
pub mod in_use;
pub mod ip;
pub mod node;
pub mod node_names;
pub mod output;
pub mod quic;
pub mod share;
pub mod share_apple_double;
pub mod share_assign_home;
pub mod share_check;
pub mod share_convert_acls;
pub mod share_restripe;
pub mod share_settings;
pub mod snapshot;
pub mod status;
pub mod storage;
pub mod summary;
pub mod top;
pub mod top_io;
pub mod user;
pub mod user_import;
pub mod witness;

pub use crate::command::output::{finish, is_output_open, output_written, say, say_json, warn};
