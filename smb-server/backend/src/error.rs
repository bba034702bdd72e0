//! What can go wrong, one variant per cause.

use std::io;

use smb_types::status::NtStatus;

use crate::{own_file::UntrustedFile, path::PathError};

/// The result of every backend call.
pub type Result<T, E = BackendError> = std::result::Result<T, E>;

/// Why the file system refused. `path` is share-relative, or empty when the call was about an open
/// file.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The last component does not exist (or the stream does not).
    #[error("{path}: does not exist")]
    NotFound {
        /// Of what.
        path: String,
    },
    /// A directory on the way does not exist.
    #[error("{path}: a parent directory does not exist")]
    ParentNotFound {
        /// Of what.
        path: String,
    },
    /// The name is taken.
    #[error("{path}: exists")]
    Exists {
        /// Of what.
        path: String,
    },
    /// A directory was wanted; a file was found, at the end or on the way.
    #[error("{path}: is not a directory")]
    NotADirectory {
        /// Of what.
        path: String,
    },
    /// A file was wanted; a directory was found.
    #[error("{path}: is a directory")]
    IsADirectory {
        /// Of what.
        path: String,
    },
    /// A directory with entries cannot go.
    #[error("{path}: directory is not empty")]
    NotEmpty {
        /// Of what.
        path: String,
    },
    /// The file system denies it to this process, or the file was not opened for it.
    #[error("{path}: access denied")]
    AccessDenied {
        /// Of what.
        path: String,
    },
    /// The file's owner or directory has used up its quota.
    #[error("{path}: quota exceeded")]
    OverQuota {
        /// Of what.
        path: String,
    },
    /// No space, or no room for an extended attribute.
    #[error("{path}: no space left")]
    NoSpace {
        /// Of what.
        path: String,
    },
    /// A name is longer than the file system takes.
    #[error("{path}: name too long")]
    NameTooLong {
        /// Of what.
        path: String,
    },
    /// A name cannot be stored: illegal characters, or reserved for the server.
    #[error("{path}: name is not allowed")]
    NameInvalid {
        /// Of what.
        path: String,
    },
    /// The file system is read-only.
    #[error("{path}: file system is read-only")]
    ReadOnly {
        /// Of what.
        path: String,
    },
    /// This process or system has no descriptor left.
    #[error("{path}: too many open files")]
    TooManyOpen {
        /// Of what.
        path: String,
    },
    /// Two places on different file systems.
    #[error("{path}: on another file system")]
    CrossDevice {
        /// Of what.
        path: String,
    },
    /// A symbolic link leads out of the share, or in circles.
    #[error("{path}: a symbolic link leaves the share")]
    Escapes {
        /// Of what.
        path: String,
    },
    /// The share's root has no marker: its file system is probably not mounted.
    #[error("{path}: has no share marker")]
    MarkerMissing {
        /// Which directory.
        path: String,
    },
    /// The share's root has the marker of another share or cluster, or is a copy.
    #[error("{path}: is not the directory of this share")]
    MarkerMismatch {
        /// Which directory.
        path: String,
    },
    /// A file with a name of the server's is not the server's, or others could have changed it.
    #[error(transparent)]
    Untrusted(Box<UntrustedFile>),
    /// The name now belongs to another file than the caller means.
    #[error("{path}: was replaced by another file")]
    KeyMismatch {
        /// Of what.
        path: String,
    },
    /// Beyond a limit: file size, stream size, extended attribute, directory entries.
    #[error("{path}: {what} is too large")]
    TooLarge {
        /// Of what.
        path: String,
        /// Which limit.
        what: &'static str,
    },
    /// The file system, or this kind of file, cannot do it.
    #[error("{path}: {op} is not supported")]
    NotSupported {
        /// The operation.
        op: &'static str,
        /// Of what.
        path: String,
    },
    /// Everything else, such as a failing disk.
    #[error("{path}: {op} failed: {source}")]
    Io {
        /// The operation.
        op: &'static str,
        /// Of what.
        path: String,
        /// What the system said.
        #[source]
        source: io::Error,
    },
}

impl BackendError {
    /// The status a client gets when its request names no better one.
    #[must_use]
    pub fn status(&self) -> NtStatus {
        match self {
            Self::NotFound { .. } => NtStatus::OBJECT_NAME_NOT_FOUND,
            Self::ParentNotFound { .. } => NtStatus::OBJECT_PATH_NOT_FOUND,
            Self::Exists { .. } => NtStatus::OBJECT_NAME_COLLISION,
            Self::NotADirectory { .. } => NtStatus::NOT_A_DIRECTORY,
            Self::IsADirectory { .. } => NtStatus::FILE_IS_A_DIRECTORY,
            Self::NotEmpty { .. } => NtStatus::DIRECTORY_NOT_EMPTY,
            Self::AccessDenied { .. } | Self::Escapes { .. } | Self::Untrusted(_) => {
                NtStatus::ACCESS_DENIED
            }
            Self::NoSpace { .. } | Self::OverQuota { .. } => NtStatus::DISK_FULL,
            Self::NameTooLong { .. } | Self::NameInvalid { .. } => NtStatus::OBJECT_NAME_INVALID,
            Self::ReadOnly { .. } => NtStatus::MEDIA_WRITE_PROTECTED,
            Self::TooManyOpen { .. } => NtStatus::TOO_MANY_OPENED_FILES,
            Self::CrossDevice { .. } => NtStatus::NOT_SAME_DEVICE,
            Self::MarkerMissing { .. } | Self::MarkerMismatch { .. } => NtStatus::SHARE_UNAVAILABLE,
            Self::KeyMismatch { .. } => NtStatus::OBJECT_NAME_NOT_FOUND,
            Self::TooLarge { .. } => NtStatus::DISK_FULL,
            Self::NotSupported { .. } => NtStatus::NOT_SUPPORTED,
            Self::Io { source, .. } => status_of(source),
        }
    }

    /// Tells whether the file has been removed or replaced by another node since it was looked up.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::StaleNetworkFileHandle)
    }

    /// Tells whether another program of this machine, or another node, has to let go of the file
    /// first. It has been asked to: try again soon.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::WouldBlock)
    }

    /// Tells whether the storage fails, and not the request.
    #[must_use]
    pub fn is_failure_of_storage(&self) -> bool {
        match self {
            Self::Io { .. } => !self.is_stale() && !self.is_in_use(),
            Self::NoSpace { .. } | Self::ReadOnly { .. } => true,
            _ => false,
        }
    }

    /// The path it is about.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::NotFound { path }
            | Self::ParentNotFound { path }
            | Self::Exists { path }
            | Self::NotADirectory { path }
            | Self::IsADirectory { path }
            | Self::NotEmpty { path }
            | Self::AccessDenied { path }
            | Self::NoSpace { path }
            | Self::OverQuota { path }
            | Self::NameTooLong { path }
            | Self::NameInvalid { path }
            | Self::ReadOnly { path }
            | Self::TooManyOpen { path }
            | Self::CrossDevice { path }
            | Self::Escapes { path }
            | Self::MarkerMissing { path }
            | Self::MarkerMismatch { path }
            | Self::KeyMismatch { path }
            | Self::TooLarge { path, .. }
            | Self::NotSupported { path, .. }
            | Self::Io { path, .. } => path,
            Self::Untrusted(file) => file.path.to_str().unwrap_or_default(),
        }
    }

    /// Makes an error of a path that could not be built.
    #[must_use]
    pub fn from_path(e: PathError, path: &str) -> Self {
        let path = path.to_owned();
        match e {
            PathError::Leading | PathError::Syntax | PathError::Illegal => {
                Self::NameInvalid { path }
            }
            PathError::TooLong => Self::NameTooLong { path },
        }
    }
}

/// The statuses of error numbers that have no variant of their own (MS-ERREF 2.3.1).
fn status_of(source: &io::Error) -> NtStatus {
    use rustix::io::Errno;
    match Errno::from_io_error(source) {
        Some(Errno::TIMEDOUT) => NtStatus::IO_TIMEOUT,
        // The program behind a FUSE mount, or the device, has gone.
        Some(Errno::NOTCONN | Errno::NODEV | Errno::SHUTDOWN | Errno::NXIO | Errno::HOSTDOWN) => {
            NtStatus::VOLUME_DISMOUNTED
        }
        // The kernel's CephFS client reports EBADF for what was open when it was evicted.
        Some(Errno::STALE | Errno::BADF) => NtStatus::FILE_INVALID,
        Some(Errno::TXTBSY | Errno::BUSY | Errno::AGAIN) => NtStatus::SHARING_VIOLATION,
        Some(Errno::MLINK) => NtStatus::TOO_MANY_LINKS,
        Some(Errno::NOMEM) => NtStatus::INSUFFICIENT_RESOURCES,
        _ => NtStatus::IO_DEVICE_ERROR,
    }
}
