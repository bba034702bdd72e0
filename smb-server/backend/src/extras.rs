//! Features that only some backends have. All calls block.

use std::fmt::Debug;

use crate::Result;

/// Of an open file or directory.
pub trait FileExtras {
    /// The buffer of its reparse point.
    fn reparse_point(&self) -> Result<Option<Vec<u8>>>;

    /// The same of an entry of a directory.
    fn reparse_point_of(&self, name: &str) -> Result<Option<Vec<u8>>>;

    /// Sets or removes the reparse point if it still is `instead_of`; tells whether it was.
    fn swap_reparse_point(&self, new: Option<&[u8]>, instead_of: Option<&[u8]>) -> Result<bool>;

    /// Tells whether the file system keeps checksums of its data.
    fn has_checksums(&self) -> Result<bool>;

    /// Switches checksums on or off; `NotSupported` where they cannot be as wanted.
    fn set_checksums(&self, on: bool) -> Result<()>;

    /// All and available bytes as seen from here: within the quota of a project.
    fn room(&self) -> Result<(u64, u64)>;
}

/// The bytes of one user's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The user on disk.
    pub uid: u32,
    /// Taken now.
    pub used: u64,
    /// May be exceeded for a while.
    pub soft: Option<u64>,
    /// Cannot be exceeded.
    pub hard: Option<u64>,
}

/// The quotas of a file system.
pub trait Quotas: Send + Sync + Debug {
    /// Of one user.
    fn of(&self, uid: u32) -> Result<Quota>;

    /// Of the first user from `uid` on that has files or limits.
    fn next(&self, uid: u32) -> Result<Option<Quota>>;

    /// Sets a user's limits.
    fn set(&self, uid: u32, soft: Option<u64>, hard: Option<u64>) -> Result<()>;
}
