//! The arguments of an open without a path.

use crate::{BackendError, RelPath, Want};

/// What [`crate::Backend::open_by_kernel_handle`] opens.
#[derive(Clone, Copy, Debug)]
pub struct ByKernelHandle<'a> {
    /// From [`crate::BackendFile::kernel_handle`], on any node.
    pub handle: &'a [u8],
    /// The last known path, for messages and the result.
    pub was_at: &'a RelPath,
    /// A named stream of the file, which must exist.
    pub stream: Option<&'a str>,
    /// The access.
    pub want: Want,
}

impl ByKernelHandle<'_> {
    pub(crate) fn not_supported(&self) -> BackendError {
        BackendError::NotSupported {
            op: "opening by a kernel file handle",
            path: self.was_at.as_str().to_owned(),
        }
    }

    pub(crate) fn not_found(&self) -> BackendError {
        BackendError::NotFound {
            path: self.was_at.as_str().to_owned(),
        }
    }
}
