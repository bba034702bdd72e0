//! The content of one file: what readers see, and what would survive a power loss.
//!
//! All mounts see each change at once, but each mount syncs and loses only its own changes. Knows
//! no names and no faults.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::ops::Range;
use std::sync::Arc;

const PAGE_BYTES: usize = 4096;

/// The id of the node that uses a mount; 0 for the judge's own mount.
pub(super) type MountId = u64;

#[derive(Clone, Debug)]
pub(super) enum Change {
    Write(usize, Vec<u8>),
    Zero(Range<usize>),
    Resize(usize),
    /// Sets or removes an extended attribute.
    Attribute(OsString, Option<Vec<u8>>),
}

/// A sparse file with its extended attributes.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub(super) size: usize,
    pub(super) attributes: BTreeMap<OsString, Vec<u8>>,
    pages: BTreeMap<usize, Arc<[u8; PAGE_BYTES]>>,
}

impl Content {
    pub(super) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let mut data = vec![0; length.min(self.size.saturating_sub(offset))];
        let range = offset..offset + data.len();
        for (number, page) in self.pages.range(pages_of(&range)) {
            let (in_page, in_range) = overlap(*number, &range);
            data[in_range].copy_from_slice(&page[in_page]);
        }
        data
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Write(offset, data) => {
                let range = *offset..offset + data.len();
                for number in pages_of(&range) {
                    let page = self
                        .pages
                        .entry(number)
                        .or_insert_with(|| Arc::new([0; PAGE_BYTES]));
                    let (in_page, in_range) = overlap(number, &range);
                    Arc::make_mut(page)[in_page].copy_from_slice(&data[in_range]);
                }
                self.size = self.size.max(range.end);
            }
            Change::Zero(range) => {
                for (number, page) in self.pages.range_mut(pages_of(range)) {
                    Arc::make_mut(page)[overlap(*number, range).0].fill(0);
                }
            }
            Change::Resize(size) => {
                self.apply(&Change::Zero(*size..self.size.max(*size)));
                self.size = *size;
            }
            Change::Attribute(name, Some(value)) => {
                _ = self.attributes.insert(name.clone(), value.clone())
            }
            Change::Attribute(name, None) => _ = self.attributes.remove(name),
        }
    }
}

const fn pages_of(range: &Range<usize>) -> Range<usize> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

/// The bytes that a page and a range share, counted from the start of each.
fn overlap(page: usize, range: &Range<usize>) -> (Range<usize>, Range<usize>) {
    let base = page * PAGE_BYTES;
    let (start, end) = (range.start.max(base), range.end.min(base + PAGE_BYTES));
    (
        start - base..end - base,
        start - range.start..end - range.start,
    )
}

#[derive(Clone, Debug, Default)]
pub(super) struct CachedFile {
    pub(super) visible: Content,
    stable: Content,
    /// The changes after `stable` in their order, each with the mount that has yet to sync it.
    log: VecDeque<(Option<MountId>, Change)>,
}

impl CachedFile {
    /// Makes a change in the cache of a mount, or without a mount on stable storage.
    pub(super) fn change(&mut self, cached_at: Option<MountId>, change: Change) {
        self.visible.apply(&change);
        self.log.push_back((cached_at, change));
        self.compact();
    }

    pub(super) fn is_dirty(&self, mount: MountId) -> bool {
        self.log
            .iter()
            .any(|(cached_at, _)| *cached_at == Some(mount))
    }

    pub(super) fn sync(&mut self, mount: MountId) {
        for (cached_at, _) in &mut self.log {
            cached_at.take_if(|at| *at == mount);
        }
        self.compact();
    }

    pub(super) fn sync_all(&mut self) {
        self.stable = self.visible.clone();
        self.log.clear();
    }

    /// Drops a mount's unsynced changes. Readers still see them, as after a failed write-back.
    pub(super) fn forget(&mut self, mount: MountId) {
        self.log.retain(|(cached_at, _)| *cached_at != Some(mount));
    }

    pub(super) fn lose_power(&mut self) {
        self.log.retain(|(cached_at, _)| cached_at.is_none());
        self.compact();
        self.visible = self.stable.clone();
    }

    fn compact(&mut self) {
        while let Some((None, change)) = self.log.front() {
            self.stable.apply(change);
            self.log.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_covers_one_mount_and_keeps_the_order_of_changes() {
        let mut file = CachedFile::default();
        for (mount, data) in [(1, "aaa"), (2, "bb"), (3, "c")] {
            file.change(Some(mount), Change::Write(4095, data.into()));
        }
        file.sync(2);
        file.sync(1);
        assert_eq!(file.visible.read(4095, 9), b"cba");
        file.lose_power();
        assert_eq!(file.visible.read(4095, 9), b"bba");
    }

    #[test]
    fn no_later_sync_saves_a_forgotten_change() {
        let mut file = CachedFile::default();
        file.change(None, Change::Write(0, "old".into()));
        file.change(Some(1), Change::Resize(1));
        file.change(Some(1), Change::Resize(2));
        file.forget(1);
        file.sync(1);
        assert_eq!(file.visible.read(0, 9), b"o\0");
        file.lose_power();
        assert_eq!(file.visible.read(0, 9), b"old");
    }
}
