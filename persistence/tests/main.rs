//! All tests of this package in one program: each further one would be linked and its generic code
//! compiled again.

mod alive;
mod app_message;
mod backup;
mod barrier;
mod certificates;
mod class;
mod clock;
mod cluster;
mod common;
mod dates;
mod delegation;
mod evidence;
mod fence;
mod folder_delegation;
mod former_leader;
mod joining;
mod late_changes;
mod members;
mod processes;
mod share_placement;
mod takeover;
mod watch;
