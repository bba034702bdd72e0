//! The index of a journal: where the newest data of each changed range is.

use std::collections::BTreeMap;

/// A changed range of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) start: u64,
    pub(super) end: u64,
    /// Where its data is in the journal. None: it is zeros.
    pub(super) position: Option<u64>,
}

impl Extent {
    pub(super) const fn length(self) -> u64 {
        self.end - self.start
    }

    /// The part of it within a range.
    pub(super) fn clipped(self, start: u64, end: u64) -> Option<Self> {
        let (start, end) = (start.max(self.start), end.min(self.end));
        (start < end).then(|| Self {
            start,
            end,
            position: self.position.map(|at| at + (start - self.start)),
        })
    }
}

/// Extents that do not overlap, by their end.
#[derive(Debug, Clone, Default)]
pub(super) struct Extents {
    by_end: BTreeMap<u64, Extent>,
    bytes: u64,
}

impl Extents {
    pub(super) fn count(&self) -> usize {
        self.by_end.len()
    }

    /// The bytes of data, without zeroed ranges.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The whole extents that overlap a range, in order.
    pub(super) fn overlapping(&self, start: u64, end: u64) -> impl Iterator<Item = Extent> {
        let later = self
            .by_end
            .range(start.saturating_add(1)..)
            .map(|(_, extent)| *extent);
        later.take_while(move |extent| extent.start < end)
    }

    /// Replaces whatever is in its range.
    pub(super) fn insert(&mut self, new: Extent) {
        if new.start < new.end {
            self.remove(new.start, new.end);
            self.add(new);
        }
    }

    pub(super) fn remove(&mut self, start: u64, end: u64) {
        for old in Vec::from_iter(self.overlapping(start, end)) {
            self.by_end.remove(&old.end);
            self.bytes -= old.position.map_or(0, |_| old.length());
            for rest in [old.clipped(0, start), old.clipped(end, u64::MAX)]
                .into_iter()
                .flatten()
            {
                self.add(rest);
            }
        }
    }

    fn add(&mut self, extent: Extent) {
        self.bytes += extent.position.map_or(0, |_| extent.length());
        self.by_end.insert(extent.end, extent);
    }
}
