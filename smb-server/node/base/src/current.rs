//! The SMB server of this node's present incarnation.

use std::sync::Arc;

use parking_lot::RwLock;
use smb_server::Server;

/// Service of the present incarnation.
pub type Current = Arc<RwLock<Option<Arc<Server>>>>;
