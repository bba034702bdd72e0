//! The ways in which a file's data change, and what is known about their stability.

use rustix::io::Errno;

use crate::{BackendError, Result};

/// How safe a change must be before the call returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Stability {
    /// In the page cache: survives the process, not the power.
    #[default]
    Cached,
    /// On disk: survives the power. For writes RWF_DSYNC; for names also the directory.
    Stable,
}

/// A way in which the POSIX backend changes a file's data. Code names one to get a writable file
/// descriptor, and the storage fault test has a row for each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WritePath {
    /// An asynchronous write with O_DIRECT.
    Direct,
    /// A write into the cache, and an asynchronous sync that several writes share.
    SharedSync,
    /// A blocking write. Unaligned unbuffered writes take this path, too.
    Blocking,
    /// A write at the end of the file.
    Append,
    /// A change of a named stream.
    Stream,
    /// A change in a writable shadow copy.
    Layer,
    /// A server-side copy or a block clone.
    Copy,
    /// Zeroing or trimming a range.
    Zero,
    /// A change of the size or the allocation.
    Size,
}

impl WritePath {
    /// Logs the use of this path, so that a test can prove which path it has exercised.
    pub(crate) fn trace(self) {
        tracing::trace!(target: "smb_backend::write_path", path = ?self);
    }
}

/// The failed syncs of an open file up to some moment.
///
/// The kernel reports a lost write once, to whichever sync comes next. A cached write is therefore
/// stable only if a later sync succeeds, and this value is still the same as before the write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncFailures {
    count: u32,
    last: Option<Errno>,
}

impl SyncFailures {
    /// The value after one more failure. An error that refuses a call as a whole does not count.
    #[must_use]
    pub fn after(self, error: &BackendError) -> Self {
        let errno = match error {
            BackendError::NotSupported { .. } | BackendError::TooLarge { .. } => return self,
            BackendError::NoSpace { .. } => Errno::NOSPC,
            BackendError::OverQuota { .. } => Errno::DQUOT,
            BackendError::Io { source, .. } => Errno::from_io_error(source).unwrap_or(Errno::IO),
            _ => Errno::IO,
        };
        Self {
            count: self.count.wrapping_add(1),
            last: Some(errno),
        }
    }

    /// Checks that no sync has failed since `earlier`. `path` names the file in the error.
    ///
    /// # Errors
    /// The error of the last failed sync.
    pub fn check_since(self, earlier: Self, path: &str) -> Result<()> {
        match self.last.filter(|_| self != earlier) {
            Some(errno) => Err(crate::posix::errno::error("write-back", path, errno)),
            None => Ok(()),
        }
    }
}
