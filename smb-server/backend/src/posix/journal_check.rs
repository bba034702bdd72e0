//! Detects a sync that ext4 has reported as successful after its journal was aborted.
//!
//! A sync does not wait for a transaction that has ended, even if it has ended in an abort
//! (`jbd2_complete_transaction`). ext4 notices the abort only when the next transaction starts.
//! The removal of an absent extended attribute starts a transaction, and changes nothing.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, OnceLock, mpsc};

use rustix::io::Errno;

use super::ShareMount;
use super::errno::error;
use crate::{Completion, FinalCheck, OnCompletion, Result};

const ABSENT_ATTRIBUTE: &str = "user.holdfast.absent";

/// The thread that checks the asynchronous writes of one mount. The check blocks while the journal
/// stalls, so it must not run on the completion thread, which all mounts share.
#[derive(Debug, Default)]
pub(super) struct JournalThread(OnceLock<Option<mpsc::Sender<Written>>>);

struct Written {
    mount: Arc<ShareMount>,
    file: Arc<OwnedFd>,
    done: OnCompletion,
}

impl ShareMount {
    /// Call it after a successful sync of `file`. Fails if that sync may have written nothing.
    pub(super) fn check_journal(&self, file: impl AsFd, path: &str) -> Result<()> {
        if !self.rules.hides_journal_abort {
            return Ok(());
        }
        let result = match rustix::fs::fremovexattr(file, ABSENT_ATTRIBUTE) {
            // The file's mode or O_PATH forbids the call. All files of a mount share its journal.
            Err(Errno::ACCESS | Errno::PERM | Errno::BADF) => {
                rustix::fs::fremovexattr(self.directory()?, ABSENT_ATTRIBUTE)
            }
            result => result,
        };
        match result {
            Err(Errno::ROFS | Errno::IO) => Err(error("journal commit", path, Errno::IO)),
            _ => Ok(()),
        }
    }

    /// [`Self::check_journal`] for the thread that waits for a stable asynchronous write.
    pub(super) fn final_check(self: &Arc<Self>, file: &Arc<OwnedFd>) -> FinalCheck {
        let (mount, file) = (Arc::clone(self), Arc::clone(file));
        Box::new(move |completion| match completion {
            Completion::Written if mount.check_journal(&file, "").is_err() => Completion::Declined,
            other => other,
        })
    }

    /// Adds [`Self::check_journal`] to the completion of a stable asynchronous write.
    pub(super) fn with_journal_check(
        self: &Arc<Self>,
        file: &Arc<OwnedFd>,
        done: OnCompletion,
    ) -> OnCompletion {
        let thread = self.journal_thread.0.get_or_init(start_thread).clone();
        let (mount, file) = (Arc::clone(self), Arc::clone(file));
        Box::new(move |completion| {
            let written = Written { mount, file, done };
            match (completion, thread) {
                (Completion::Written, Some(thread)) => {
                    if let Err(unsent) = thread.send(written) {
                        unsent.0.complete(Completion::Declined);
                    }
                }
                (Completion::Written, None) => written.complete(Completion::Declined),
                (other, _) => written.complete(other),
            }
        })
    }
}

impl Written {
    /// While a write waits, its file is open: the calling thread never closes the descriptor.
    fn complete(self, completion: Completion) {
        drop((self.mount, self.file));
        (self.done)(completion);
    }
}

/// One check covers all writes that have completed before it. The thread exits with its mount.
fn start_thread() -> Option<mpsc::Sender<Written>> {
    let (sender, queue) = mpsc::channel::<Written>();
    let check_batches = move || {
        while let Ok(first) = queue.recv() {
            let others: Vec<_> = queue.try_iter().collect();
            let is_stable = first.mount.check_journal(&first.file, "").is_ok();
            for written in std::iter::once(first).chain(others) {
                // A declined write is repeated as a blocking call, which reports the error.
                written.complete(match is_stable {
                    true => Completion::Written,
                    false => Completion::Declined,
                });
            }
        }
    };
    let thread = std::thread::Builder::new().name("journal-check".to_owned());
    thread.spawn(check_batches).ok().map(|_| sender)
}
