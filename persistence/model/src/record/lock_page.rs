//! The locks of an open that has many: sorted, in pages of a bounded size. Taking, freeing and
//! meeting one costs the same among sixty thousand as among a hundred, and a lock writes one page
//! anew, not all locks.

use serde::{Deserialize, Serialize};

use crate::id::OpenId;
use crate::record::ByteRangeLock;

/// A page with more locks is split; two neighbours with half as many together are one again.
const PAGE_LOCKS_MAX: usize = 128;

/// A lock, and how often it is held: shared ones can be stacked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StackedLock {
    /// The lock.
    pub lock: ByteRangeLock,
    /// At least once.
    pub times: u32,
}

/// Some of the locks of an open, as they are stored: neighbours, ascending. Those of other pages
/// lie before all of them or behind.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockPage {
    /// The open that holds the locks.
    pub open: OpenId,
    /// Which page of this open; says nothing about its place.
    pub number: u32,
    /// At least one.
    pub locks: Vec<StackedLock>,
}

/// Which locks are asked about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Which {
    Any,
    Exclusive,
    Shared,
}

impl Which {
    pub(crate) const fn fits(self, lock: &ByteRangeLock) -> bool {
        match self {
            Self::Any => true,
            Self::Exclusive => lock.exclusive,
            Self::Shared => !lock.exclusive,
        }
    }
}

/// Numbers of pages that a change has made, changed or removed.
pub(crate) type ChangedPages = (u32, Option<u32>);

/// All pages of an open, ascending by what is in them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LockPages {
    open: OpenId,
    pages: Vec<Page>,
    /// Stacked locks count each.
    count: usize,
}

/// A page with the ends of what reaches farthest, so that most pages need no second look.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Page {
    record: LockPage,
    exclusive_end: u128,
    shared_end: u128,
}

/// First byte behind a range; 2⁶⁴ is possible.
fn end(offset: u64, length: u64) -> u128 {
    u128::from(offset) + u128::from(length)
}

impl LockPage {
    /// Tells whether a stored page is one: locks ascending, each once and held.
    #[must_use]
    pub(crate) fn is_in_order(&self) -> bool {
        !self.locks.is_empty()
            && self.locks.iter().all(|held| held.times > 0)
            && self.locks.is_sorted_by(|a, b| a.lock < b.lock)
    }
}

impl Page {
    fn new(record: LockPage) -> Self {
        let mut page = Self {
            record,
            exclusive_end: 0,
            shared_end: 0,
        };
        page.measure();
        page
    }

    fn measure(&mut self) {
        let farthest = |which: Which| {
            let fitting = self.record.locks.iter().map(|held| &held.lock);
            fitting
                .filter(|lock| which.fits(lock))
                .map(|lock| end(lock.offset, lock.length))
                .max()
                .unwrap_or(0)
        };
        (self.exclusive_end, self.shared_end) =
            (farthest(Which::Exclusive), farthest(Which::Shared));
    }

    fn end(&self, which: Which) -> u128 {
        match which {
            Which::Any => self.exclusive_end.max(self.shared_end),
            Which::Exclusive => self.exclusive_end,
            Which::Shared => self.shared_end,
        }
    }

    fn first(&self) -> ByteRangeLock {
        self.record.locks[0].lock
    }

    fn last(&self) -> ByteRangeLock {
        self.record.locks[self.record.locks.len() - 1].lock
    }

    fn place(&self, lock: &ByteRangeLock) -> Result<usize, usize> {
        self.record
            .locks
            .binary_search_by(|held| held.lock.cmp(lock))
    }
}

impl LockPages {
    pub(crate) const fn new(open: OpenId) -> Self {
        Self {
            open,
            pages: Vec::new(),
            count: 0,
        }
    }

    /// The open that holds the locks.
    pub(crate) const fn open(&self) -> OpenId {
        self.open
    }

    /// How many locks, stacked ones each for itself.
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// The first of all.
    pub(crate) fn first(&self) -> Option<ByteRangeLock> {
        self.pages.first().map(Page::first)
    }

    /// All locks, ascending, stacked ones each for itself.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &ByteRangeLock> {
        let held = self.pages.iter().flat_map(|page| &page.record.locks);
        held.flat_map(|held| (0..held.times).map(move |_| &held.lock))
    }

    /// The pages as they are stored.
    pub(crate) fn records(&self) -> impl Iterator<Item = &LockPage> {
        self.pages.iter().map(|page| &page.record)
    }

    /// The page of this number.
    pub(crate) fn record(&self, number: u32) -> Option<&LockPage> {
        self.records().find(|page| page.number == number)
    }

    /// Tells whether one of these locks meets a range.
    // The rule of `ByteRangeLock::overlaps`: a lock begins before the range's end, and ends behind
    // its beginning.
    pub(crate) fn meets(&self, offset: u64, length: u64, which: Which) -> bool {
        let range_end = end(offset, length);
        let before = |lock: ByteRangeLock| u128::from(lock.offset) < range_end;
        for page in self.pages.iter().take_while(|page| before(page.first())) {
            if page.end(which) <= u128::from(offset) {
                continue;
            }
            if before(page.last()) {
                return true;
            }
            let mut locks = page.record.locks.iter().map(|held| &held.lock);
            return locks.any(|lock| which.fits(lock) && lock.overlaps(offset, length));
        }
        false
    }

    /// The locks of the pages that reach a range or touch it, stacked ones once.
    pub(crate) fn near(&self, offset: u64, length: u64) -> impl Iterator<Item = &ByteRangeLock> {
        let begins = |page: &Page| u128::from(page.first().offset) <= end(offset, length);
        let pages = self.pages[..self.pages.partition_point(begins)].iter();
        let pages = pages.filter(move |page| page.end(Which::Any) >= u128::from(offset));
        pages.flat_map(|page| page.record.locks.iter().map(|held| &held.lock))
    }

    /// Where a lock is, or belongs; 0 also where there is no page.
    fn page_of(&self, lock: &ByteRangeLock) -> usize {
        self.pages
            .partition_point(|page| page.first() <= *lock)
            .saturating_sub(1)
    }

    pub(crate) fn insert(&mut self, lock: ByteRangeLock) -> ChangedPages {
        self.count += 1;
        let new = StackedLock { lock, times: 1 };
        let at = self.page_of(&lock);
        let Some(page) = self.pages.get_mut(at) else {
            self.pages.push(Page::new(LockPage {
                open: self.open,
                number: 0,
                locks: vec![new],
            }));
            return (0, None);
        };
        match page.place(&lock) {
            Ok(place) => page.record.locks[place].times += 1,
            Err(place) => page.record.locks.insert(place, new),
        }
        let reaches = if lock.exclusive {
            &mut page.exclusive_end
        } else {
            &mut page.shared_end
        };
        *reaches = end(lock.offset, lock.length).max(*reaches);
        let number = page.record.number;
        if page.record.locks.len() <= PAGE_LOCKS_MAX {
            return (number, None);
        }
        let locks = page.record.locks.split_off(PAGE_LOCKS_MAX / 2);
        page.measure();
        let highest = self.records().map(|page| page.number).max();
        let second = LockPage {
            open: self.open,
            number: highest.map_or(0, |highest| highest + 1),
            locks,
        };
        let split_off = second.number;
        self.pages.insert(at + 1, Page::new(second));
        (number, Some(split_off))
    }

    /// Frees one lock of exactly this kind; None: there is none.
    pub(crate) fn remove(&mut self, lock: &ByteRangeLock) -> Option<ChangedPages> {
        let at = self.page_of(lock);
        let page = self.pages.get_mut(at)?;
        let place = page.place(lock).ok()?;
        self.count -= 1;
        let number = page.record.number;
        let held = &mut page.record.locks[place];
        held.times -= 1;
        if held.times > 0 {
            return Some((number, None));
        }
        page.record.locks.remove(place);
        if page.record.locks.is_empty() {
            self.pages.remove(at);
            return Some((number, None));
        }
        page.measure();
        let joined = self.join(at).or_else(|| self.join(at.checked_sub(1)?));
        Some(joined.unwrap_or((number, None)))
    }

    /// Makes one of a page and the next if they are small enough.
    fn join(&mut self, at: usize) -> Option<ChangedPages> {
        let (page, next) = (self.pages.get(at)?, self.pages.get(at + 1)?);
        if page.record.locks.len() + next.record.locks.len() > PAGE_LOCKS_MAX / 2 {
            return None;
        }
        let next = self.pages.remove(at + 1);
        let page = &mut self.pages[at];
        page.record.locks.extend(next.record.locks);
        page.measure();
        Some((page.record.number, Some(next.record.number)))
    }

    /// Takes a stored page, in any order; false: there was one of this number.
    pub(crate) fn load(&mut self, record: LockPage) -> bool {
        if self.record(record.number).is_some() {
            return false;
        }
        let held = record.locks.iter().map(|held| held.times as usize);
        self.count += held.sum::<usize>();
        let at = self.page_of(&record.locks[0].lock);
        let behind = self
            .pages
            .get(at)
            .is_some_and(|page| page.first() < record.locks[0].lock);
        self.pages
            .insert(at + usize::from(behind), Page::new(record));
        true
    }

    /// Says what is wrong with it, for checkers.
    pub(crate) fn check(&self) -> Result<(), String> {
        let in_order = self.pages.iter().all(|page| page.record.is_in_order())
            && self.pages.is_sorted_by(|a, b| a.last() < b.first());
        let measured = self
            .pages
            .iter()
            .all(|page| Page::new(page.record.clone()) == *page);
        if in_order && measured && self.iter().count() == self.count {
            Ok(())
        } else {
            Err(format!("the lock pages of {:?} are in disorder", self.open))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OPEN: OpenId = OpenId(7);

    fn lock(offset: u64, length: u64, exclusive: bool) -> ByteRangeLock {
        ByteRangeLock {
            offset,
            length,
            exclusive,
        }
    }

    proptest! {
        /// Against a list that is looked through from one end to the other.
        #[test]
        fn as_a_list(
            steps in prop::collection::vec((0..3u8, 0..400u64, 0..9u64, any::<bool>(), any::<prop::sample::Index>()), 1..1500),
            asked in prop::collection::vec((0..420u64, 0..9u64), 1..50),
        ) {
            let (mut pages, mut naive) = (LockPages::new(OPEN), Vec::new());
            for (what, offset, length, exclusive, which) in steps {
                if what > 0 || naive.is_empty() {
                    let lock = lock(offset, length, exclusive);
                    pages.insert(lock);
                    naive.push(lock);
                } else {
                    let gone = naive.swap_remove(which.index(naive.len()));
                    prop_assert!(pages.remove(&gone).is_some());
                }
            }
            prop_assert_eq!(pages.check(), Ok(()));
            for (offset, length) in asked {
                let near: Vec<_> = pages.near(offset, length).collect();
                let mut touching = naive.iter().filter(|l| l.offset <= offset + length && l.offset + l.length >= offset);
                prop_assert!(touching.all(|l| near.contains(&l)));
                for which in [Which::Any, Which::Exclusive, Which::Shared] {
                    let expected = naive.iter().any(|l| which.fits(l) && l.overlaps(offset, length));
                    prop_assert_eq!(pages.meets(offset, length, which), expected, "{} {} {:?}", offset, length, which);
                }
            }
            naive.sort_unstable();
            prop_assert!(pages.iter().eq(&naive));
            let mut stored: Vec<LockPage> = pages.records().cloned().collect();
            stored.sort_by_key(|page| page.number);
            let mut again = LockPages::new(OPEN);
            prop_assert!(stored.into_iter().all(|page| again.load(page)));
            prop_assert_eq!(again, pages);
        }
    }

    /// An open that frees most of its locks does not leave thousands of pages with one lock each.
    #[test]
    fn pages_do_not_stay_behind_their_locks() {
        let mut pages = LockPages::new(OPEN);
        for round in 0..20 {
            (0..2000).for_each(|n| _ = pages.insert(lock(n * 1000 + round, 1, true)));
            (0..2000)
                .filter(|n| n % 100 != 0)
                .for_each(|n| _ = pages.remove(&lock(n * 1000 + round, 1, true)));
        }
        assert_eq!(pages.len(), 400);
        assert!(pages.near(1_000_000, 1).count() <= PAGE_LOCKS_MAX);
        assert!(pages.pages.len() <= 4 * 400 / PAGE_LOCKS_MAX + 1);
    }

    #[test]
    fn a_lock_may_reach_the_last_byte_of_all() {
        let mut pages = LockPages::new(OPEN);
        pages.insert(lock(u64::MAX, 1, true));
        assert!(pages.meets(u64::MAX, 1, Which::Any) && !pages.meets(u64::MAX - 1, 1, Which::Any));
        assert!(!pages.meets(u64::MAX, 1, Which::Shared));
        assert_eq!(pages.remove(&lock(u64::MAX, 1, false)), None);
        assert_eq!(pages.remove(&lock(u64::MAX, 1, true)), Some((0, None)));
        assert!(pages.is_empty() && pages.first().is_none());
    }
}
