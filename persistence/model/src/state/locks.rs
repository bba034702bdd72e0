//! Where the locks of an open are: the first few in its record, which is copied and written with
//! every change of it, all others in pages beside it. An open whose record holds none has none.

use super::{RecordKey, State};
use crate::id::OpenId;
use crate::record::lock_page::{LockPages, Which};
use crate::record::{ByteRangeLock, LockPage, LockSequences};
use crate::upgrade::level;

/// Locks in the record of an open. Most programs hold fewer.
const IN_RECORD_MAX: usize = 8;
/// Locks of one open.
const PER_OPEN_MAX: usize = 1 << 16;
/// The same before there are pages, and what every open may have however many others hold.
const PER_OPEN_ALWAYS: usize = 4096;
/// Locks in pages of the whole cluster, which every node has in memory.
const IN_PAGES_MAX: usize = 1 << 23;

impl State {
    /// Whether two opens hold byte-range locks that exclude each other.
    pub(crate) fn have_rival_locks(&self, a: OpenId, b: OpenId) -> bool {
        let (few, many) = if self.lock_count(a) < self.lock_count(b) {
            (a, b)
        } else {
            (b, a)
        };
        self.locks(few).any(|x| {
            let which = if x.exclusive {
                Which::Any
            } else {
                Which::Exclusive
            };
            self.locks_meet(many, x.offset, x.length, which)
        })
    }

    /// The locks of an open, in no order that means anything.
    pub fn locks(&self, open: OpenId) -> impl Iterator<Item = &ByteRangeLock> {
        let local = self.local_locks_of(open).into_iter();
        self.recorded_locks(open)
            .chain(local.flat_map(LockPages::iter))
    }

    /// The locks of an open that overlap a range or touch it, and a few others. Of stacked locks,
    /// at least one.
    pub fn locks_near(
        &self,
        open: OpenId,
        offset: u64,
        length: u64,
    ) -> impl Iterator<Item = &ByteRangeLock> {
        let in_record = self.opens.get(&open).into_iter().flat_map(|o| &o.locks);
        let recorded = self.lock_pages.get(&open).map(|pages| &**pages);
        let pages = recorded.into_iter().chain(self.local_locks_of(open));
        in_record.chain(pages.flat_map(move |pages| pages.near(offset, length)))
    }

    /// The locks of an open that the log knows.
    pub(crate) fn recorded_locks(&self, open: OpenId) -> impl Iterator<Item = &ByteRangeLock> {
        let in_record = self.opens.get(&open).into_iter().flat_map(|o| &o.locks);
        let in_pages = self.lock_pages.get(&open).into_iter();
        in_record.chain(in_pages.flat_map(|pages| pages.iter()))
    }

    /// Whether the log knows a lock of an open on exactly this range.
    pub(crate) fn has_recorded_lock(&self, open: OpenId, (offset, length): (u64, u64)) -> bool {
        let in_record = self.opens.get(&open).into_iter().flat_map(|o| &o.locks);
        let pages = self.lock_pages.get(&open).into_iter();
        let mut near = in_record.chain(pages.flat_map(|pages| pages.near(offset, length)));
        near.any(|lock| (lock.offset, lock.length) == (offset, length))
    }

    /// How many locks an open has.
    #[must_use]
    pub fn lock_count(&self, open: OpenId) -> usize {
        let in_record = self.opens.get(&open).map_or(0, |o| o.locks.len());
        let in_pages = self.lock_pages.get(&open).map_or(0, |pages| pages.len());
        in_record + in_pages + self.local_locks_of(open).map_or(0, LockPages::len)
    }

    /// How many locks an open may have at present.
    pub(crate) fn locks_max(&self) -> usize {
        if self.level() < level::PAGES || self.locks_in_pages >= IN_PAGES_MAX {
            PER_OPEN_ALWAYS
        } else {
            PER_OPEN_MAX
        }
    }

    /// Tells whether one of an open's locks meets a range.
    pub(crate) fn locks_meet(&self, open: OpenId, offset: u64, length: u64, which: Which) -> bool {
        let here = self.local_locks_of(open);
        if here.is_some_and(|locks| locks.meets(offset, length, which)) {
            return true;
        }
        let Some(record) = self.opens.get(&open).filter(|o| !o.locks.is_empty()) else {
            return false;
        };
        let meets = |l: &ByteRangeLock| which.fits(l) && l.overlaps(offset, length);
        record.locks.iter().any(meets)
            || self
                .lock_pages
                .get(&open)
                .is_some_and(|pages| pages.meets(offset, length, which))
    }

    /// The LockSequenceArray of an open.
    pub(crate) fn lock_sequences(&self, open: OpenId) -> Option<&LockSequences> {
        (self.local_lock_sequences(open)).or_else(|| Some(&self.open(open)?.lock_sequences))
    }

    pub(crate) fn edit_lock_sequences(
        &mut self,
        open: OpenId,
        edit: impl FnOnce(&mut LockSequences),
    ) {
        let Some(now) = self.local.deciding else {
            self.edit_open(open, |open| edit(&mut open.lock_sequences));
            return;
        };
        let mut sequences = self.lock_sequences(open).cloned().unwrap_or_default();
        edit(&mut sequences);
        self.set_local_lock_sequences(now, open, sequences);
    }

    /// Gives an open more locks.
    pub(crate) fn add_locks(&mut self, open: OpenId, new: &[ByteRangeLock]) {
        if let Some(now) = self.local.deciding {
            return self.add_local_locks(now, open, new);
        }
        let has_pages = self.level() >= level::PAGES;
        let rest = self.edit_open(open, |o| {
            let mut held = std::mem::take(&mut o.locks).into_vec();
            held.extend_from_slice(new);
            let rest = if has_pages && held.len() > IN_RECORD_MAX {
                held.split_off(IN_RECORD_MAX)
            } else {
                Vec::new()
            };
            o.locks = held.into();
            rest
        });
        for lock in rest.into_iter().flatten() {
            if self.lock_pages.get(&open).is_none() {
                self.lock_pages.insert(open, Box::new(LockPages::new(open)));
            }
            let pages = self.lock_pages.get_mut(&open).expect("made just now");
            let changed = pages.insert(lock);
            self.locks_in_pages += 1;
            self.touch_lock_pages(open, changed);
        }
        self.reindex_open(self.opens.get(&open).and_then(|it| it.file), open);
    }

    /// Frees ranges one after the other, up to the first that is not locked exactly so; false:
    /// there was such a one.
    // MS-FSA 2.1.5.9
    // An exclusive lock goes before a shared one, and of stacked shared locks only one.
    pub(crate) fn remove_locks(&mut self, open: OpenId, ranges: &[(u64, u64)]) -> bool {
        let Some(record) = self.opens.get(&open) else {
            return false;
        };
        let mut held = record.locks.to_vec();
        let all = ranges.iter().all(|(offset, length)| {
            [true, false].into_iter().any(|exclusive| {
                let lock = ByteRangeLock {
                    offset: *offset,
                    length: *length,
                    exclusive,
                };
                if self.local.deciding.is_some() {
                    return self.remove_local_lock(open, &lock);
                }
                match held.iter().position(|l| *l == lock) {
                    Some(at) => {
                        held.remove(at);
                        true
                    }
                    None => self.remove_paged_lock(open, &lock),
                }
            })
        });
        if self.local.deciding.is_some() {
            return all;
        }
        // The check whether an open has locks reads only its record.
        if held.is_empty()
            && let Some(first) = self.lock_pages.get(&open).and_then(|pages| pages.first())
        {
            self.remove_paged_lock(open, &first);
            held.push(first);
        }
        self.edit_open(open, |o| o.locks = held.into());
        all
    }

    fn remove_paged_lock(&mut self, open: OpenId, lock: &ByteRangeLock) -> bool {
        let Some(pages) = self.lock_pages.get_mut(&open) else {
            return false;
        };
        let Some(changed) = pages.remove(lock) else {
            return false;
        };
        if pages.is_empty() {
            self.lock_pages.remove(&open);
        }
        self.locks_in_pages -= 1;
        self.touch_lock_pages(open, changed);
        true
    }

    fn touch_lock_pages(&mut self, open: OpenId, (changed, other): (u32, Option<u32>)) {
        for number in std::iter::once(changed).chain(other) {
            self.touch(RecordKey::LockPage(open, number));
        }
    }

    /// An open is gone, and its locks with it.
    pub(super) fn forget_lock_pages(&mut self, open: OpenId) {
        let Some(pages) = self.lock_pages.remove(&open) else {
            return;
        };
        self.locks_in_pages -= pages.len();
        for page in pages.records() {
            self.touch(RecordKey::LockPage(open, page.number));
        }
    }

    pub(super) fn lock_page(&self, open: OpenId, number: u32) -> Option<&LockPage> {
        self.lock_pages.get(&open)?.record(number)
    }

    /// Ascending by open and number.
    pub(super) fn lock_page_keys(&self) -> impl Iterator<Item = RecordKey> {
        self.lock_pages.values().flat_map(|pages| {
            let mut keys: Vec<RecordKey> = pages
                .records()
                .map(|page| RecordKey::LockPage(page.open, page.number))
                .collect();
            keys.sort_unstable();
            keys
        })
    }

    /// Takes a stored page; false: it has been taken before.
    pub(super) fn load_lock_page(&mut self, page: LockPage) -> bool {
        let open = page.open;
        let count: usize = page.locks.iter().map(|held| held.times as usize).sum();
        self.locks_in_pages += count;
        match self.lock_pages.get_mut(&open) {
            Some(pages) => pages.load(page),
            None => {
                let mut pages = LockPages::new(open);
                pages.load(page);
                self.lock_pages.insert(open, Box::new(pages)).is_none()
            }
        }
    }

    /// Says what is wrong with pages of locks.
    pub(crate) fn check_lock_pages(&self) -> Result<(), String> {
        let mut count = 0;
        for pages in self.lock_pages.values() {
            let open = pages.open();
            pages.check()?;
            count += pages.len();
            if pages.is_empty() || self.opens.get(&open).is_none_or(|o| o.locks.is_empty()) {
                return Err(format!(
                    "{open:?} has locks in pages, and none in its record"
                ));
            }
        }
        if count == self.locks_in_pages {
            Ok(())
        } else {
            Err("the locks in pages are not counted right".to_owned())
        }
    }
}
