//! All tests of this package in one program: each further one would be linked and its generic code
//! compiled again.

mod accounts;
mod addresses;
mod admin_tokens;
mod cached_writes;
mod caching;
mod class;
mod common;
mod dates;
mod delegation;
mod disconnected;
mod domain;
mod fence;
mod files;
mod flush;
mod fuzz;
mod golden;
mod held_names;
mod interest;
mod local_against_log;
mod local_creation;
mod locks;
mod logons;
mod node_end;
mod node_names;
mod operator;
mod options;
mod posix_locks;
mod random;
mod reclaim;
mod restore;
mod share_definition;
mod share_placement;
mod snapshots;
mod troubles;
mod volumes;
