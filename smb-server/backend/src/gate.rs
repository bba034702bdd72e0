//! Lets a test decide how long a call of the file system hangs.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

/// Holds up calls until it is opened, as a file system does that hangs.
#[derive(Clone, Default, Debug)]
pub struct Gate(Arc<(Mutex<GateState>, Condvar)>);

#[derive(Default, Debug)]
struct GateState {
    is_open: bool,
    waiting: usize,
}

impl Gate {
    /// Lets all calls go on, those that come later, too.
    pub fn open(&self) {
        self.0.0.lock().is_open = true;
        self.0.1.notify_all();
    }

    /// How many calls hang.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.0.0.lock().waiting
    }

    pub(crate) fn pass(&self) {
        let mut state = self.0.0.lock();
        state.waiting += 1;
        while !state.is_open {
            self.0.1.wait(&mut state);
        }
        state.waiting -= 1;
    }
}
