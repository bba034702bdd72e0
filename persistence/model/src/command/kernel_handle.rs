//! RecordKernelHandles, and the table that it fills.

use crate::class::Class;
use crate::id::OpenId;
use crate::outcome::Outcome;
use crate::record::{KernelHandle, OpenState};
use crate::state::{RecordKey, State};

/// A kernel file handle is as persistent as its open.
pub(crate) fn class(state: &State, handles: &[KernelHandle]) -> Class {
    let opens = handles.iter().filter_map(|handle| state.open(handle.open));
    let strongest = opens.map(|open| open.class).max();
    strongest.unwrap_or(Class::Volatile)
}

/// An open never changes its file, so the first handle stays, whichever node sends it.
pub(crate) fn record(state: &mut State, handles: &[KernelHandle]) -> Outcome {
    for handle in handles {
        if state.lacks_kernel_handle(handle.open) {
            state.touch(RecordKey::KernelHandle(handle.open));
            state.kernel_handles.insert(handle.open, handle.clone());
        }
    }
    Outcome::Done
}

impl State {
    /// The kernel file handle of the file of an open, if it is recorded.
    #[must_use]
    pub fn kernel_handle(&self, open: OpenId) -> Option<&[u8]> {
        self.kernel_handles.get(&open).map(|handle| &*handle.bytes)
    }

    /// Tells whether an open has a file, and its kernel file handle is not recorded.
    #[must_use]
    pub fn lacks_kernel_handle(&self, id: OpenId) -> bool {
        let has_file = (self.open(id)).is_some_and(|open| open.state == OpenState::Open);
        has_file && !self.kernel_handles.contains_key(&id)
    }

    pub(crate) fn forget_kernel_handle(&mut self, open: OpenId) {
        if self.kernel_handles.remove(&open).is_some() {
            self.touch(RecordKey::KernelHandle(open));
        }
    }

    /// Every kernel file handle belongs to an open.
    pub(crate) fn check_kernel_handles(&self) -> Result<(), String> {
        let mut opens = self.kernel_handles.keys();
        match opens.find(|open| self.open(**open).is_none()) {
            Some(open) => Err(format!("{open:?}: a kernel file handle of no open")),
            None => Ok(()),
        }
    }
}
