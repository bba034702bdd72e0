//! All tests of this package in one program: each further one would be linked and its generic code
//! compiled again.

mod access;
mod accounts_on_disk;
mod apple_double;
mod async_io;
mod cached_writes;
mod compounds;
mod compression;
mod create;
mod data_loss;
mod dfs_referrals;
mod direct;
mod exclusive_open;
mod files;
mod hung_share;
mod kerberos;
mod layers;
mod limits;
mod logons;
mod offload;
mod permissions;
mod posix_semantics;
mod programs;
mod provisioning;
mod reclaims;
mod recycle_bin;
mod reparse_points;
mod rig;
mod rules;
mod sealing;
mod session;
mod share_health;
mod share_options;
mod shared_storage;
mod shared_use;
mod silent;
#[path = "../../chaos/tests/skip.rs"]
mod skip;
mod statuses;
mod streams;
mod symlinks;
mod tree_connect;
mod vanished;
mod versions;
mod windows_backup;
mod windows_disks;
