//! How the file of an open is found without its name (docs/design/files.md, Open files that are
//! renamed outside SMB).

use serde::{Deserialize, Serialize};

use crate::id::OpenId;

/// The file system's own identifier of the file of an open.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KernelHandle {
    /// The open.
    pub open: OpenId,
    /// The result of name_to_handle_at(2), as the backend encodes it.
    pub bytes: Box<[u8]>,
}
