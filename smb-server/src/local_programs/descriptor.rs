//! A kernel lease, and its descriptor, which the opens of one SMB lease share. A second descriptor
//! of the file would break the kernel's write lease, and with it the client's own SMB lease.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use smb_backend::{BackendFile, FileKind, KernelLease};
use smb_types::{AccessMask, LeaseState};
use tokio_util::sync::CancellationToken;

use crate::{blocking::blocking, state::Open};

/// A kernel lease, and its break.
pub(crate) struct Watch {
    lease: KernelLease,
    pub(super) is_breaking: CancellationToken,
    pub(crate) descriptor: Arc<LeasedDescriptor>,
}

impl Watch {
    /// None: the file is open elsewhere, or its file system cannot tell when it is opened.
    pub(crate) fn take(
        file: &Arc<dyn BackendFile>,
        access: AccessMask,
        exclusive: bool,
    ) -> Option<Arc<Self>> {
        let is_breaking = CancellationToken::new();
        let on_break = is_breaking.clone();
        let extras = file.extras().filter(|_| file.kind() == FileKind::File)?;
        let lease = blocking(|| extras.take_lease(exclusive, Box::new(move || on_break.cancel())))?;
        Some(Arc::new_cyclic(|own| Self {
            lease,
            is_breaking,
            descriptor: Arc::new(LeasedDescriptor::new(Arc::clone(file), access, own.clone())),
        }))
    }

    pub(super) fn is_intact_write_lease(&self) -> bool {
        self.lease.is_exclusive() && !self.is_breaking.is_cancelled()
    }

    /// The most that a client may cache under it.
    pub(crate) fn caching(&self) -> LeaseState {
        if self.lease.is_exclusive() {
            LeaseState::RWH
        } else {
            LeaseState::RH
        }
    }
}

/// A descriptor on which a kernel lease was taken.
pub(crate) struct LeasedDescriptor {
    pub(crate) file: Arc<dyn BackendFile>,
    pub(super) is_writable: bool,
    pub(super) watch: Weak<Watch>,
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
    fn new(file: Arc<dyn BackendFile>, access: AccessMask, watch: Weak<Watch>) -> Self {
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
