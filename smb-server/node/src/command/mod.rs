//! The command line, and the commands that work on this machine.

pub mod backup;
pub mod certificate;
pub mod cli;
pub mod config;
pub mod doctor;
pub mod drill;
pub mod init;
pub mod join;
pub mod journal;
mod local_audit;
pub mod manual;
mod new_file;
pub mod setup;
pub mod store;
pub mod support_bundle;
pub mod trace;
