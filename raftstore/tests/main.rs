//! All tests of this package in one program: each further one would be linked and its generic code
//! compiled again.

mod cluster;
mod common;
mod corrupt_snapshot;
mod full;
mod half_changed;
mod kill;
mod lost;
mod offline;
mod one_way;
mod stalled_disk;
mod standstill;
mod stuck_connections;
