//! The log as Raft sees it, including the changes that are not written yet. Touches no disk.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use super::encoded;
use super::record::{Kind, LogPosition};
use super::scan::{Contents, EntryPlace};
use super::segments::{Checkpoint, Segments};
use crate::codec;
use crate::environment::DiskFile;
use crate::types::{Entry, LogId, Vote};

/// Entries kept in memory for replication. Unwritten entries are kept beyond that.
pub(super) const TAIL_ENTRIES_MAX: usize = 4096;
/// Entries read from disk with one call.
const READ_ENTRIES_MAX: usize = 256;

/// Everything that a log holds besides its entries.
#[derive(Clone, Copy)]
pub(super) struct Marks {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
}

impl Marks {
    pub(super) fn of(contents: &Contents) -> Self {
        Self {
            vote: contents.vote,
            purged: contents.purged,
            last: contents.last(),
            committed: contents.committed,
        }
    }

    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        self.last = self.last.min(last.max(self.purged));
    }

    pub(super) fn purge(&mut self, log_id: LogId) {
        self.purged = self.purged.max(Some(log_id));
        self.last = self.last.max(Some(log_id));
    }

    /// What a new file begins with.
    pub(super) fn checkpoint(&self) -> io::Result<Checkpoint> {
        let mut checkpoint = Checkpoint::new();
        if let Some(vote) = &self.vote {
            checkpoint.push((Kind::Vote, encoded(codec::Kind::Vote, vote)?));
        }
        for (kind, mark) in [
            (Kind::Purge, self.purged),
            (Kind::Committed, self.committed),
            (Kind::Follows, self.last),
        ] {
            if let Some(mark) = mark {
                checkpoint.push((kind, encoded(codec::Kind::LogId, &mark)?));
            }
        }
        Ok(checkpoint)
    }
}

/// What is known of an entry without reading it.
pub(super) struct Slot {
    pub(super) log_id: LogId,
    pub(super) bytes: u32,
    /// `None` until the entry is written.
    at: Option<LogPosition>,
}

/// The state of a log in memory.
pub(super) struct Memory {
    pub(super) marks: Marks,
    /// All entries, contiguous up to the last.
    pub(super) slots: VecDeque<Slot>,
    /// The newest entries, contiguous up to the last.
    pub(super) tail: BTreeMap<u64, Entry>,
    /// The files with the written entries, by number.
    pub(super) files: BTreeMap<u32, Arc<dyn DiskFile>>,
    /// Where the files end.
    pub(super) end: LogPosition,
    /// Something is written and not synced.
    pub(super) is_dirty: bool,
}

impl Memory {
    pub(super) fn new(contents: &Contents, segments: &Segments) -> Self {
        let slots = contents.entries.iter().map(|place| Slot {
            log_id: place.log_id,
            bytes: place.bytes,
            at: Some(place.at),
        });
        Self {
            marks: Marks {
                committed: contents.committed.min(contents.last()),
                ..Marks::of(contents)
            },
            slots: slots.collect(),
            tail: BTreeMap::new(),
            files: segments.files(),
            end: segments.end(),
            is_dirty: false,
        }
    }

    fn offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.slots.front()?.log_id.index)?).ok()
    }

    pub(super) fn slot(&self, index: u64) -> Option<&Slot> {
        self.slots.get(self.offset(index)?)
    }

    /// The places of the first entries of a range that are only on disk, all in one file.
    pub(super) fn places(&self, from: u64, to_exclusive: u64) -> Vec<EntryPlace> {
        let end = to_exclusive.min(self.tail.keys().next().copied().unwrap_or(u64::MAX));
        let slots = self.slots.iter().skip(self.offset(from).unwrap_or(0));
        let mut segment = None;
        slots
            .take_while(|slot| slot.log_id.index < end)
            .map_while(|&Slot { log_id, bytes, at }| at.map(|at| EntryPlace { log_id, at, bytes }))
            .take_while(|place| *segment.get_or_insert(place.at.segment()) == place.at.segment())
            .take(READ_ENTRIES_MAX)
            .collect()
    }

    pub(super) fn append(&mut self, entry: Entry, bytes: u32) {
        let log_id = entry.log_id;
        self.slots.push_back(Slot {
            log_id,
            bytes,
            at: None,
        });
        self.marks.last = Some(log_id);
        self.tail.insert(log_id.index, entry);
    }

    /// Notes where an entry was written, unless it has been removed since.
    pub(super) fn written(&mut self, log_id: LogId, at: LogPosition) {
        if let Some(offset) = self.offset(log_id.index)
            && let Some(slot) = self.slots.get_mut(offset)
            && slot.log_id == log_id
        {
            slot.at = Some(at);
        }
    }

    /// Drops the oldest entries of the tail that can be read from disk.
    pub(super) fn trim_tail(&mut self) {
        while self.tail.len() > TAIL_ENTRIES_MAX
            && let Some(&oldest) = self.tail.keys().next()
            && self.slot(oldest).is_none_or(|slot| slot.at.is_some())
        {
            self.tail.pop_first();
        }
    }

    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        let next = last.map_or(0, |log_id| log_id.index + 1);
        self.tail.split_off(&next);
        let kept = self.slots.partition_point(|slot| slot.log_id.index < next);
        self.slots.truncate(kept);
        self.marks.truncate_after(last);
    }

    pub(super) fn purge(&mut self, log_id: LogId) {
        let next = log_id.index + 1;
        self.tail = self.tail.split_off(&next);
        let gone = self.slots.partition_point(|slot| slot.log_id.index < next);
        self.slots.drain(..gone);
        self.marks.purge(log_id);
    }
}
