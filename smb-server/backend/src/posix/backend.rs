//! The handle of a share's directory. Its operations are in the files beside this one.

use std::sync::Arc;

use super::shared::Shared;

/// The posix backend.
#[derive(Clone, Debug)]
pub struct PosixBackend {
    pub(super) shared: Arc<Shared>,
}
