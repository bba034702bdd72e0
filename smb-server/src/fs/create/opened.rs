//! The result of a CREATE.

use std::sync::Arc;

use persistence_model::Grant;
use smb_backend::Metadata;
use smb_types::AccessMask;

use crate::state::Open;

/// A file that a CREATE has opened.
pub(crate) struct Opened {
    pub(crate) grant: Grant,
    pub(crate) open: Arc<Open>,
    pub(crate) metadata: Metadata,
    /// The most that the user may do with the file.
    pub(crate) maximal_access: AccessMask,
}
