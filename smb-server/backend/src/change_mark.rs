//! A mark that outlives the process, and is set while a change is in progress that the process
//! would abandon at its death.
//!
//! The kernel's network file systems let a killed thread return while its request is still on the
//! way to the server. The exit of such a process does not prove that it has stopped writing. Knows
//! nothing of which mounts behave so, or of who reads the mark.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;

const SET: &[u8] = b"1";
const CLEAR: &[u8] = b"0";

static OF_PROCESS: OnceLock<ChangeMark> = OnceLock::new();

/// A file of one byte, which is created with the first such change.
#[derive(Debug)]
pub struct ChangeMark {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    file: Option<File>,
    changes: usize,
}

/// Keeps the mark set until it is dropped.
#[derive(Debug)]
#[must_use = "the change counts as finished when this is dropped"]
pub struct MarkedChange<'a>(&'a ChangeMark);

impl ChangeMark {
    fn new(path: PathBuf) -> Self {
        let state = Mutex::default();
        Self { path, state }
    }

    /// Has all backends of this process keep their mark in this file. Only the first call counts.
    pub fn install(path: PathBuf) -> &'static Self {
        OF_PROCESS.get_or_init(|| Self::new(path))
    }

    /// The mark of this process, if it has installed one.
    pub(crate) fn of_process() -> Option<&'static Self> {
        OF_PROCESS.get()
    }

    /// Tells whether the mark in this file is set. A mark that cannot be read counts as set.
    #[must_use]
    pub fn is_set(path: &Path) -> bool {
        match std::fs::read(path) {
            Ok(mark) => !mark.is_empty() && mark != CLEAR,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Sets the mark for a change that is about to begin.
    ///
    /// # Errors
    /// The mark cannot be written, so the change must not begin.
    pub fn begin(&self) -> io::Result<MarkedChange<'_>> {
        let mut state = self.state.lock();
        if state.changes == 0 {
            self.write(&mut state, SET)?;
        }
        state.changes += 1;
        Ok(MarkedChange(self))
    }

    /// Clears a mark that an earlier process has left.
    pub fn forget_earlier(&self) {
        self.clear_if_idle(&mut self.state.lock());
    }

    fn clear_if_idle(&self, state: &mut State) {
        if state.changes == 0 {
            // A mark that stays set only makes the next failover wait for the fence.
            _ = self.write(state, CLEAR);
        }
    }

    fn write(&self, state: &mut State, mark: &[u8]) -> io::Result<()> {
        let file = match &state.file {
            Some(file) => file,
            None => {
                let mut options = OpenOptions::new();
                options.write(true).create(true).mode(0o644);
                options.custom_flags(libc::O_NOFOLLOW);
                state.file.insert(options.open(&self.path)?)
            }
        };
        file.write_all_at(mark, 0)
    }
}

impl Drop for MarkedChange<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.changes -= 1;
        self.0.clear_if_idle(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_set_from_the_first_change_to_the_last_and_after_a_death() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        let mark = ChangeMark::new(path.clone());
        assert!(!ChangeMark::is_set(&path));
        let (first, second) = (mark.begin().unwrap(), mark.begin().unwrap());
        drop(first);
        mark.forget_earlier();
        assert!(ChangeMark::is_set(&path));
        drop(second);
        assert!(!ChangeMark::is_set(&path));

        std::mem::forget(mark.begin().unwrap());
        let next = ChangeMark::new(path.clone());
        assert!(ChangeMark::is_set(&path));
        next.forget_earlier();
        assert!(!ChangeMark::is_set(&path));
    }

    #[test]
    fn an_unusable_mark_counts_as_set_and_admits_no_change() {
        let directory = tempfile::tempdir().unwrap();
        assert!(ChangeMark::is_set(directory.path()));
        assert!(ChangeMark::new(directory.path().into()).begin().is_err());
    }
}
