//! The state machine of a journal: which changes it takes, and what the merge does next. No I/O.

use super::{
    budget::Allowance,
    extents::{Extent, Extents},
    format::{self, BATCH_BYTES, Change, Entry, Origin, Target},
};

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) journal_bytes: u64,
    pub(super) extents: usize,
    /// The work of one step of the merge, as bytes of sequential writing.
    pub(super) step: u64,
}

impl Limits {
    pub(super) const DEFAULT: Self = Self {
        journal_bytes: 4 << 30,
        extents: 1 << 17,
        step: 8 << 20,
    };

    /// The writes of a step reach the storage together, and zeroed ranges one by one.
    const fn work(self, length: u64, is_data: bool) -> u64 {
        if is_data {
            self.step / 64 + length
        } else {
            self.step / 16 + length / ZEROS_PER_BYTE
        }
    }
}

/// Zeroing this many bytes counts like writing one.
const ZEROS_PER_BYTE: u64 = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The target is not open.
    Recording,
    /// Clients may add this much work before the next step.
    Merging {
        credit: i64,
    },
    /// The last steps: changes wait.
    Draining,
    /// The target has everything, so the journal's data may vanish. Reads wait, too.
    Applied,
    Closed,
}

/// What the merge does next.
#[derive(Debug)]
pub(super) enum Step {
    /// Gives the target this size and these extents, and syncs it.
    Apply(u64, Vec<Extent>),
    /// Appends the entry that announces the merge.
    Announce,
    /// Waits for an append.
    Wait,
    /// Empties the journal.
    Discard,
    Stop,
}

/// How far a journal is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The data that the target lacks.
    pub unmerged_bytes: u64,
    /// The target is open.
    pub is_merging: bool,
    /// The journal is full or has failed, so changes wait for the end of the merge.
    pub is_full: bool,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) limits: Limits,
    phase: Phase,
    /// None: the journal is empty.
    pub(super) target: Option<Target>,
    pub(super) origin: Option<Origin>,
    /// The size of the target before the journal's changes.
    pub(super) first_size: Option<u64>,
    pub(super) size: u64,
    /// The journal announces a merge.
    pub(super) has_begun_merge: bool,
    /// There was no disk space for that announcement.
    pub(super) merges_unannounced: bool,
    /// The position of the next frame.
    pub(super) end: u64,
    /// All stable changes.
    index: Extents,
    /// Those that the running merge has not taken yet, and the size that it has taken.
    unmerged: Extents,
    merged_size: Option<u64>,
    /// The next frame.
    queue: Vec<u8>,
    /// This holder has queued the entries with which its first change begins.
    is_introduced: bool,
    /// Appends that have begun, and those that have succeeded.
    begun: u64,
    stable: u64,
    /// An append has failed. A frame behind its gap would make the journal look damaged.
    has_failed: bool,
    /// None: its disk space is not limited.
    pub(super) allowance: Option<Allowance>,
    /// The size of the target up to which growth is paid for.
    paid_size: u64,
    /// A change has not fitted the allowance.
    is_over_budget: bool,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            limits: Limits::DEFAULT,
            phase: Phase::Recording,
            target: None,
            origin: None,
            first_size: None,
            size: 0,
            has_begun_merge: false,
            merges_unannounced: false,
            end: 0,
            index: Extents::default(),
            unmerged: Extents::default(),
            merged_size: None,
            queue: Vec::new(),
            is_introduced: false,
            begun: 0,
            stable: 0,
            has_failed: false,
            allowance: None,
            paid_size: 0,
            is_over_budget: false,
        }
    }

    /// Enters the next frame of the journal. None: it has an unknown entry.
    pub(super) fn replay(&mut self, frame: &[u8]) -> Option<()> {
        for (entry, at) in format::entries(frame)? {
            match entry {
                Entry::Target(target) => self.target = Some(target),
                Entry::Origin(origin) => self.origin = self.origin.or(Some(origin)),
                Entry::Merge => self.has_begun_merge = true,
                Entry::Change(Change::Grow(size)) => {
                    self.first_size.get_or_insert(size);
                    self.size = self.size.max(size);
                }
                Entry::Change(Change::Write(start, data)) => {
                    let (end, position) = (start + data.len() as u64, Some(self.end + at));
                    self.size = self.size.max(end);
                    self.insert(Extent {
                        start,
                        end,
                        position,
                    });
                }
                Entry::Change(Change::Zero(range)) => {
                    let end = self.size.min(range.offset + range.length);
                    self.insert(Extent {
                        start: range.offset,
                        end,
                        position: None,
                    });
                }
            }
        }
        self.end += frame.len().next_multiple_of(format::ALIGNMENT) as u64;
        Some(())
    }

    fn insert(&mut self, extent: Extent) {
        self.index.insert(extent);
        if self.phase != Phase::Recording {
            self.unmerged.insert(extent);
        }
    }

    pub(super) fn progress(&self) -> Progress {
        let is_merging = self.phase != Phase::Recording;
        Progress {
            unmerged_bytes: if is_merging {
                self.unmerged.bytes()
            } else {
                self.index.bytes()
            },
            is_merging,
            is_full: self.has_failed
                || self.is_over_budget
                || self.end >= self.limits.journal_bytes
                || self.index.count() >= self.limits.extents,
        }
    }

    pub(super) fn takes_changes(&self) -> bool {
        matches!(
            self.phase,
            Phase::Recording | Phase::Merging { credit: 1.. }
        ) && !self.progress().is_full
    }

    /// Queues a change, and returns the number of its append. None: the change has to wait.
    ///
    /// Only the first frame of a journal gets `origin`.
    pub(super) fn enqueue(
        &mut self,
        change: Change<'_>,
        (target, origin): (&Target, Option<Origin>),
        size_max: u64,
    ) -> Option<u64> {
        let (fits, work) = match change {
            Change::Write(offset, data) => {
                let length = data.len() as u64;
                (
                    offset.checked_add(length)? <= size_max && data.len() <= BATCH_BYTES,
                    self.limits.work(length, true),
                )
            }
            Change::Zero(range) => (
                range.offset.checked_add(range.length).is_some(),
                self.limits.work(range.length, false),
            ),
            Change::Grow(size) => ((self.size..=size_max).contains(&size), 0),
        };
        if !fits || !self.takes_changes() || self.queue.len() >= BATCH_BYTES || !self.pay(change) {
            return None;
        }
        if let Phase::Merging { credit } = &mut self.phase {
            // One large change must not stop its client for many steps.
            *credit -= work.min(2 * self.limits.step).cast_signed();
        }
        if !std::mem::replace(&mut self.is_introduced, true) {
            format::push(&mut self.queue, &Entry::Target(target.clone()));
            if let Some(origin) = origin.filter(|_| self.target.is_none()) {
                format::push(&mut self.queue, &Entry::Origin(origin));
            }
            format::push(&mut self.queue, &Entry::Change(Change::Grow(self.size)));
        }
        format::push(&mut self.queue, &Entry::Change(change));
        Some(self.begun + 1)
    }

    /// Data is in the journal and in the target until the merge ends. A quota also counts holes.
    fn pay(&mut self, change: Change<'_>) -> bool {
        let (data, end) = match change {
            Change::Write(offset, data) => (data.len() as u64, offset + data.len() as u64),
            Change::Zero(_) => (0, 0),
            Change::Grow(size) => (0, size),
        };
        let growth = end.saturating_sub(self.size.max(self.paid_size));
        let bytes = (2 * data + format::ALIGNMENT as u64).saturating_add(growth);
        self.paid_size = self.paid_size.max(end);
        self.is_over_budget = self.allowance.as_mut().is_some_and(|it| !it.take(bytes));
        !self.is_over_budget
    }

    /// Tells whether the merge must be announced before it changes the target.
    pub(super) const fn needs_announcement(&self) -> bool {
        self.origin.is_some() && !self.has_begun_merge && !self.merges_unannounced
    }

    /// Queues that announcement, and returns the number of its append. None: an append has failed.
    pub(super) fn enqueue_announcement(&mut self) -> Option<u64> {
        (!self.has_failed).then(|| {
            format::push(&mut self.queue, &Entry::Merge);
            self.begun + 1
        })
    }

    /// Whether an append has succeeded. None: that is still open.
    pub(super) fn outcome(&self, append: u64) -> Option<bool> {
        let is_stable = self.stable >= append;
        (is_stable || self.has_failed || self.is_closed()).then_some(is_stable)
    }

    /// The next frame and its position. Appends run one at a time, so only the last can be torn.
    pub(super) fn begin_append(&mut self) -> Option<(Vec<u8>, u64)> {
        (self.begun == self.stable && !self.queue.is_empty() && !self.is_closed()).then(|| {
            self.begun += 1;
            (std::mem::take(&mut self.queue), self.end)
        })
    }

    pub(super) fn end_append(&mut self, frame: &[u8], is_stable: bool) {
        if is_stable && self.replay(frame).is_some() {
            self.stable += 1;
        } else {
            (self.has_failed, self.queue) = (true, Vec::new());
        }
    }

    pub(super) const fn is_readable(&self) -> bool {
        !matches!(self.phase, Phase::Applied | Phase::Closed)
    }

    /// The changed parts of a range.
    pub(super) fn changed(&self, start: u64, end: u64) -> Vec<Extent> {
        self.index
            .overlapping(start, end)
            .filter_map(|it| it.clipped(start, end))
            .collect()
    }

    /// Call it when the previous step has succeeded.
    pub(super) fn next_step(&mut self) -> Step {
        let credit = match self.phase {
            Phase::Closed => return Step::Stop,
            Phase::Applied => return Step::Discard,
            _ if self.needs_announcement() => return Step::Announce,
            Phase::Recording => {
                (self.unmerged, self.merged_size) = (self.index.clone(), None);
                0
            }
            Phase::Merging { credit } => credit,
            Phase::Draining => 0,
        };
        let extents = self.take_unmerged();
        self.phase = if self.unmerged.count() == 0 || self.phase == Phase::Draining {
            Phase::Draining
        } else {
            // Clients add half of what the merge removes, so the merge ends.
            Phase::Merging {
                credit: credit.min(0) + (self.limits.step / 2).cast_signed(),
            }
        };
        if self.merged_size.replace(self.size) != Some(self.size) || !extents.is_empty() {
            return Step::Apply(self.size, extents);
        }
        if !self.has_failed && (self.begun > self.stable || !self.queue.is_empty()) {
            return Step::Wait;
        }
        (self.phase, self.index) = (Phase::Applied, Extents::default());
        Step::Discard
    }

    fn take_unmerged(&mut self) -> Vec<Extent> {
        let (mut taken, mut left) = (Vec::new(), self.limits.step);
        for extent in self.unmerged.overlapping(0, u64::MAX) {
            let is_data = extent.position.is_some();
            let most = if is_data { left } else { left * ZEROS_PER_BYTE };
            let Some(part) = extent.clipped(0, extent.start.saturating_add(most)) else {
                break;
            };
            left = left.saturating_sub(self.limits.work(part.length(), is_data));
            taken.push(part);
        }
        self.unmerged
            .remove(0, taken.last().map_or(0, |last| last.end));
        taken
    }

    /// The merge starts over: the extents of the failed step are not in the target.
    pub(super) fn step_failed(&mut self) {
        if self.is_readable() {
            (self.phase, self.unmerged) = (Phase::Recording, Extents::default());
        }
    }

    pub(super) fn close(&mut self) {
        self.allowance = None;
        self.phase = Phase::Closed;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }
}
