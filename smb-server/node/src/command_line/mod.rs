//! The command line: its arguments and its output.

pub mod arg_types;
pub mod args;
pub mod cli;
pub mod output;
mod summary;
