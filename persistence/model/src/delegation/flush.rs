//! Packs local opens and locks into `Flush` commands that fit into a log entry.

use serde::Serialize;

use crate::command::{Command, Flush};
use crate::envelope::{self, Kind};
use crate::id::{FileKey, Incarnation, NodeId};
use crate::state::State;

/// A flush is filled up to this size. The opens of one file stay together, and may be larger: their
/// number and their paths are limited so that they fit into an entry of 128 KiB.
const FLUSH_BYTES: usize = 64 << 10;

/// Whether a flush includes the local locks of its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WithLocks {
    /// They stay local.
    No,
    /// They are recorded, too.
    Yes,
}

impl Command {
    /// The local opens and locks that the command records.
    #[must_use]
    pub fn flush(&self) -> Option<&Flush> {
        match self {
            Self::Flush(flush) | Self::FlushWithSequences(flush, _) => Some(flush),
            _ => None,
        }
    }
}

/// The bytes that a flush has so far.
#[derive(Default)]
struct Budget(usize);

impl Budget {
    /// The first part always fits.
    fn takes(&mut self, part: &impl Serialize) -> bool {
        let is_first = self.0 == 0;
        self.0 += envelope::encode(Kind::Command, part).len();
        is_first || self.0 <= FLUSH_BYTES
    }
}

impl State {
    /// The next command that records local opens of `files`; None when none is left. Removes the
    /// files that it completes from the list. The command must be applied before the next call, and
    /// the files must not change locally until then.
    pub fn next_flush(
        &mut self,
        (node, incarnation): (NodeId, Incarnation),
        files: &mut Vec<FileKey>,
        with_locks: WithLocks,
    ) -> Option<Command> {
        let (mut flush, mut budget) = (Flush::default(), Budget::default());
        let mut sequences = Vec::new();
        'files: while let Some(&file) = files.last() {
            let records = self.local_records(&[file]);
            if !records.opens.is_empty() && !budget.takes(&(&records.opens, &records.files)) {
                break;
            }
            flush.opens.extend(records.opens);
            flush.files.extend(records.files);
            for (open, locks) in self
                .locks_here(file)
                .filter(|_| with_locks == WithLocks::Yes)
            {
                let locks = (open, locks.iter().copied().collect());
                let of_open = self.local_lock_sequences(open).map(|it| (open, it.clone()));
                if !budget.takes(&(&locks, &of_open)) {
                    break 'files;
                }
                sequences.extend(of_open);
                flush.locks.push(locks);
            }
            files.pop();
        }
        if flush.opens.is_empty() && flush.locks.is_empty() {
            return None;
        }
        let sequence = self.prepare_flush(
            flush.opens.iter().map(|open| open.id).collect(),
            flush.locks.iter().map(|(open, _)| *open).collect(),
        );
        let flush = Box::new(Flush {
            node,
            incarnation,
            sequence,
            ..flush
        });
        Some(match sequences.is_empty() {
            true => Command::Flush(flush),
            false => Command::FlushWithSequences(flush, sequences),
        })
    }
}
