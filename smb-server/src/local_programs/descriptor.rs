//! A descriptor that the opens of one SMB lease share. A second descriptor of the file would break
//! the kernel's write lease, and with it the client's own SMB lease.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use persistence_model::{FileKey, LeaseId, OpenId};
use smb_backend::{BackendFile, Want};
use smb_types::AccessMask;

use super::Watch;
use crate::{
    state::{Open, Server},
    store::StoreExt as _,
};

/// A descriptor on which a kernel lease was taken.
pub(crate) struct LeasedDescriptor {
    pub(crate) file: Arc<dyn BackendFile>,
    is_writable: bool,
    watch: Weak<Watch>,
    opens: Mutex<Vec<Weak<Open>>>,
    /// Held while its locks in the kernel differ from the records of its opens.
    pub(super) lock_change: tokio::sync::Mutex<()>,
}

impl fmt::Debug for LeasedDescriptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeasedDescriptor").finish_non_exhaustive()
    }
}

impl LeasedDescriptor {
    pub(super) fn new(file: Arc<dyn BackendFile>, access: AccessMask, watch: Weak<Watch>) -> Self {
        Self {
            file,
            is_writable: access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA),
            watch,
            opens: Mutex::default(),
            lock_change: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn of(open: &Open) -> Option<&Arc<Self>> {
        open.optional_if_used()?.leased_descriptor.get()
    }

    /// Makes it the descriptor of an open.
    pub(super) fn add(self: &Arc<Self>, open: &Arc<Open>) {
        _ = open.optional().leased_descriptor.set(Arc::clone(self));
        let mut opens = self.opens.lock();
        opens.retain(|other| other.strong_count() > 0);
        opens.push(Arc::downgrade(open));
    }
}

/// The other opens with the same descriptor. The kernel keeps one set of locks for them all, and
/// reports a failed write to only one of them.
pub(crate) fn others_on_descriptor(open: &Open) -> Vec<Arc<Open>> {
    let Some(descriptor) = LeasedDescriptor::of(open) else {
        return Vec::new();
    };
    let mut opens: Vec<_> = (descriptor.opens.lock().iter())
        .filter_map(Weak::upgrade)
        .collect();
    opens.retain(|other| other.open_id != open.open_id && !other.ended.is_cancelled());
    opens
}

/// The kernel's write lease behind an SMB lease, if its descriptor can serve another open.
pub(crate) fn watch_of_lease(
    server: &Server,
    (file, lease): (FileKey, LeaseId),
    want: Want,
) -> Option<Arc<Watch>> {
    let opens: Vec<OpenId> = server.store.with_state(|state| {
        let lease = state.lease(&file, lease).into_iter();
        lease.flat_map(|it| it.opens.iter().copied()).collect()
    });
    opens.into_iter().find_map(|id| {
        let open = server.open(id)?;
        let descriptor = LeasedDescriptor::of(&open).filter(|it| it.is_writable || !want.write)?;
        (descriptor.watch.upgrade()).filter(|watch| watch.is_intact_write_lease())
    })
}
