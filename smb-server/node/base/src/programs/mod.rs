//! Runs other programs: hooks, fences, mounts and the node's own helpers.
//!
//! A child of the node inherits its file descriptors, and closes them in `exec`. On a FUSE mount
//! that hangs, that close never returns. So a helper process, which starts before any share is
//! opened, starts all programs. A process without that helper starts them itself.

mod child;
pub mod helper;
mod output;
mod supervisor;

pub use child::{Child, Streams, run_blocking};
pub use output::{ProgramError, checked, logged, output};
pub use supervisor::{Lifetime, OWN_PROGRAM};
