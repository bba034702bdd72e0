//! The system's error numbers as causes.

use rustix::io::Errno;

use crate::BackendError;

/// What the kernel said of an operation on `path`. ENOENT is about the last component here: who
/// walks a path tells it apart.
pub(crate) fn error(op: &'static str, path: &str, errno: Errno) -> BackendError {
    let p = || path.to_owned();
    // Missing and taken names are what clients ask about; everything else is worth its number,
    // which the causes below leave out.
    if !matches!(errno, Errno::NOENT | Errno::NODATA | Errno::EXIST) {
        tracing::debug!(call = op, ?errno, path, "a call to the file system failed");
    }
    match errno {
        Errno::NOENT | Errno::NODATA => BackendError::NotFound { path: p() },
        Errno::EXIST => BackendError::Exists { path: p() },
        Errno::NOTDIR => BackendError::NotADirectory { path: p() },
        Errno::ISDIR => BackendError::IsADirectory { path: p() },
        Errno::NOTEMPTY => BackendError::NotEmpty { path: p() },
        Errno::ACCESS | Errno::PERM => BackendError::AccessDenied { path: p() },
        Errno::NOSPC => BackendError::NoSpace { path: p() },
        Errno::DQUOT => BackendError::OverQuota { path: p() },
        Errno::NAMETOOLONG => BackendError::NameTooLong { path: p() },
        Errno::ROFS => BackendError::ReadOnly { path: p() },
        Errno::MFILE | Errno::NFILE => BackendError::TooManyOpen { path: p() },
        Errno::FBIG => BackendError::TooLarge {
            path: p(),
            what: "file",
        },
        Errno::TOOBIG | Errno::RANGE => BackendError::TooLarge {
            path: p(),
            what: "extended attribute",
        },
        Errno::OPNOTSUPP | Errno::NOSYS => BackendError::NotSupported { op, path: p() },
        _ => BackendError::Io {
            op,
            path: p(),
            source: errno.into(),
        },
    }
}

/// What the kernel said while it walked `path` below the share root: there EXDEV and ELOOP mean
/// that a link leaves it.
pub(super) fn walk_error(op: &'static str, path: &str, errno: Errno) -> BackendError {
    match errno {
        Errno::XDEV | Errno::LOOP => BackendError::Escapes {
            path: path.to_owned(),
        },
        Errno::NOTDIR => BackendError::ParentNotFound {
            path: path.to_owned(),
        },
        _ => error(op, path, errno),
    }
}

/// What the kernel said of an operation on two places: there EXDEV means two file systems.
pub(super) fn pair_error(op: &'static str, path: &str, errno: Errno) -> BackendError {
    match errno {
        Errno::XDEV => BackendError::CrossDevice {
            path: path.to_owned(),
        },
        _ => error(op, path, errno),
    }
}

#[cfg(test)]
mod tests {
    use smb_types::NtStatus;

    use super::*;

    /// Expected: what MS-ERREF 2.3.1 says of the status. Where it fits that, Samba 4.17 gives the
    /// same (`map_nt_error_from_unix`); to what it does not know, such as ESTALE and ENOTCONN, it
    /// says ACCESS_DENIED, which clients take for the last word.
    #[test]
    fn statuses_of_error_numbers() {
        for (errno, status) in [
            (Errno::IO, NtStatus::IO_DEVICE_ERROR),
            (Errno::NOSPC, NtStatus::DISK_FULL),
            (Errno::DQUOT, NtStatus::DISK_FULL),
            (Errno::FBIG, NtStatus::DISK_FULL),
            (Errno::ROFS, NtStatus::MEDIA_WRITE_PROTECTED),
            (Errno::TIMEDOUT, NtStatus::IO_TIMEOUT),
            (Errno::NOTCONN, NtStatus::VOLUME_DISMOUNTED),
            (Errno::NODEV, NtStatus::VOLUME_DISMOUNTED),
            (Errno::STALE, NtStatus::FILE_INVALID),
            (Errno::TXTBSY, NtStatus::SHARING_VIOLATION),
            (Errno::BUSY, NtStatus::SHARING_VIOLATION),
            (Errno::AGAIN, NtStatus::SHARING_VIOLATION),
            (Errno::MLINK, NtStatus::TOO_MANY_LINKS),
            (Errno::NOMEM, NtStatus::INSUFFICIENT_RESOURCES),
            (Errno::MFILE, NtStatus::TOO_MANY_OPENED_FILES),
            (Errno::NOSYS, NtStatus::NOT_SUPPORTED),
            (Errno::OPNOTSUPP, NtStatus::NOT_SUPPORTED),
            (Errno::NOTEMPTY, NtStatus::DIRECTORY_NOT_EMPTY),
            (Errno::NAMETOOLONG, NtStatus::OBJECT_NAME_INVALID),
            (Errno::PERM, NtStatus::ACCESS_DENIED),
            (Errno::XDEV, NtStatus::IO_DEVICE_ERROR),
        ] {
            assert_eq!(error("pwrite", "a", errno).status(), status, "{errno:?}");
        }
        assert_eq!(
            pair_error("rename", "a", Errno::XDEV).status(),
            NtStatus::NOT_SAME_DEVICE
        );
    }

    #[test]
    fn the_call_and_the_number_are_told() {
        let text = error("pwrite", "a", Errno::IO).to_string();
        assert!(
            text.contains("pwrite") && text.contains("os error 5"),
            "{text}"
        );
    }
}
