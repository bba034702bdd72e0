//! Quotas of users: the kernel's, or those of a program (docs/operations/quotas.md). Both are
//! enforced by the file system.

mod kernel;
mod program;

use std::{path::Path, sync::Arc};

use super::{PosixBackend, shared::Shared};
use crate::{BackendError, Quotas};

impl PosixBackend {
    /// Asks this program for the quotas of `directory`, its root, where the kernel keeps none.
    #[must_use]
    pub fn with_quota_program(self, program: &Path, directory: &str) -> Self {
        let shared = Arc::into_inner(self.shared).expect("nothing is open yet");
        let quota_program = Some(Arc::new(program::Program::new(program, directory)) as _);
        Self {
            shared: Arc::new(Shared {
                quota_program,
                ..shared
            }),
        }
    }

    pub(super) fn quota_keeper(&self) -> Option<Arc<dyn Quotas>> {
        let kernel = kernel::Kernel(Arc::clone(&self.shared.root));
        let has_quotas = match kernel.of(rustix::process::geteuid().as_raw()) {
            // The caller meets the failure again, and reports it.
            Err(BackendError::Io { source, .. }) => {
                matches!(source.raw_os_error(), Some(libc::EIO | libc::ENOMEM))
            }
            found => found.is_ok(),
        };
        if has_quotas {
            return Some(Arc::new(kernel));
        }
        self.shared.quota_program.clone()
    }
}
