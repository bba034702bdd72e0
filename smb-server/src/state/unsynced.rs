//! What was written through an open and is not known to be on disk.
//!
//! The kernel tells of a lost write once: the next sync has nothing to write any more, and
//! succeeds. So what was lost is remembered here, until it is written anew.

use smb_backend::SyncFailures;
use smb_types::NtStatus;

/// Stretches that are kept apart; where there are more, the nearest two become one.
const RANGES_MAX: usize = 256;

/// Bytes of a file, as sorted stretches that do not touch: first byte, and the one behind the last.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Ranges(Vec<(u64, u64)>);

impl Ranges {
    fn add(&mut self, mut from: u64, mut to: u64) {
        if from >= to {
            return;
        }
        let first = self.0.partition_point(|range| range.1 < from);
        let behind = self.0.partition_point(|range| range.0 <= to);
        if let Some(touched) = self
            .0
            .get(first..behind)
            .filter(|touched| !touched.is_empty())
        {
            from = from.min(touched[0].0);
            to = to.max(touched[touched.len() - 1].1);
        }
        self.0.splice(first..behind, [(from, to)]);
        if self.0.len() > RANGES_MAX {
            self.join_nearest();
        }
    }

    fn join_nearest(&mut self) {
        let gap = |at: &usize| self.0[at + 1].0 - self.0[*at].1;
        if let Some(at) = (0..self.0.len() - 1).min_by_key(gap) {
            let (_, to) = self.0.remove(at + 1);
            self.0[at].1 = to;
        }
    }

    fn remove(&mut self, from: u64, to: u64) {
        if self.0.is_empty() || from >= to {
            return;
        }
        let rest = |&(first, behind): &(u64, u64)| {
            [(first, behind.min(from)), (first.max(to), behind)]
                .into_iter()
                .filter(|(first, behind)| first < behind)
        };
        self.0 = self.0.iter().flat_map(rest).collect();
    }
}

/// The writes of one open since its last sync, and those that were lost.
#[derive(Debug, Default)]
pub struct Unsynced {
    written: Ranges,
    /// Written before a sync that goes on.
    in_doubt: Ranges,
    syncs: usize,
    lost: Ranges,
    /// The size was changed since the last sync began, and before a sync that goes on.
    resized: (bool, bool),
    /// What the failed sync said.
    cause: Option<NtStatus>,
    /// The failed syncs of the file that are accounted for.
    failures: SyncFailures,
    /// Another request has taken an error that may concern the size, and no sync has reported it.
    may_have_lost_size: bool,
    /// A sync has succeeded, and no write-back has failed since.
    has_synced: bool,
}

impl Unsynced {
    /// Tells whether everything that was written is known to be on stable storage.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        [&self.written, &self.in_doubt, &self.lost]
            .iter()
            .all(|ranges| ranges.0.is_empty())
            && self.resized == (false, false)
    }

    /// Tells whether the file was synced through this open, which has cached nothing since.
    pub(crate) fn is_still_synced(&self) -> bool {
        self.has_synced && self.is_empty()
    }

    /// The file's size was changed, but for all that is known only in a cache.
    pub(crate) const fn resized(&mut self) {
        self.resized.0 = true;
    }

    /// These bytes were written, but for all that is known only to a cache.
    pub fn wrote(&mut self, offset: u64, length: u64) {
        let end = offset.saturating_add(length);
        self.written.add(offset, end);
        self.lost.remove(offset, end);
    }

    /// A write of these bytes has failed. A cache may hold a part of them, and they replace no loss.
    pub(crate) fn wrote_in_part(&mut self, offset: u64, length: u64) {
        self.written.add(offset, offset.saturating_add(length));
    }

    /// Accounts for the errors that other calls have taken from the file's descriptor.
    pub(crate) fn observe(&mut self, failures: SyncFailures) {
        let before = std::mem::replace(&mut self.failures, failures);
        if let Err(error) = failures.check_since(before, "") {
            self.lose_all(error.status());
        }
    }

    /// A write-back has failed. It may have hit any write that is not known to be stable, also a
    /// write that was made during the failed sync.
    pub(crate) fn lose_all(&mut self, cause: NtStatus) {
        self.resized.0 |= self.resized.1;
        self.may_have_lost_size |= self.resized.0;
        for ranges in [&mut self.written, &mut self.in_doubt] {
            for (from, to) in std::mem::take(ranges).0 {
                self.lost.add(from, to);
            }
        }
        (self.cause, self.has_synced) = (Some(cause), false);
    }

    /// These bytes were written, and are on disk.
    pub fn stored(&mut self, offset: u64, length: u64) {
        self.lost.remove(offset, offset.saturating_add(length));
    }

    /// The file ends here now.
    pub fn cut(&mut self, end: u64) {
        for ranges in [&mut self.written, &mut self.in_doubt, &mut self.lost] {
            ranges.remove(end, u64::MAX);
        }
    }

    /// A sync begins; [`Self::end_sync`] must follow.
    pub fn begin_sync(&mut self) {
        self.syncs += 1;
        self.resized = (false, self.resized.0 || self.resized.1);
        for (from, to) in std::mem::take(&mut self.written).0 {
            self.in_doubt.add(from, to);
        }
    }

    /// A sync has ended. Of several at once only one hears of a loss, and it may be any of them.
    ///
    /// # Errors
    /// What the sync says, or what an earlier one said of bytes that were not written anew since.
    pub fn end_sync(&mut self, result: Result<(), NtStatus>) -> Result<(), NtStatus> {
        self.syncs -= 1;
        if let Err(status) = result {
            self.lose_all(status);
        }
        let has_lost_size = std::mem::take(&mut self.may_have_lost_size);
        result?;
        if self.syncs == 0 {
            self.in_doubt = Ranges::default();
            self.resized.1 = false;
        }
        match self.cause {
            Some(status) if has_lost_size || !self.lost.0.is_empty() => Err(status),
            _ => {
                (self.cause, self.has_synced) = (None, true);
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BAD: Result<(), NtStatus> = Err(NtStatus::IO_DEVICE_ERROR);

    fn sync(unsynced: &mut Unsynced, result: Result<(), NtStatus>) -> Result<(), NtStatus> {
        unsynced.begin_sync();
        unsynced.end_sync(result)
    }

    #[test]
    fn a_loss_is_told_until_all_of_it_was_written_anew() {
        let mut unsynced = Unsynced::default();
        unsynced.wrote(0, 100);
        assert_eq!(sync(&mut unsynced, Ok(())), Ok(()));
        unsynced.wrote(200, 100);
        unsynced.wrote(50, 10);
        assert_eq!(sync(&mut unsynced, BAD), BAD);
        assert_eq!(sync(&mut unsynced, Ok(())), BAD, "the pages are gone");
        unsynced.wrote(200, 100);
        assert_eq!(sync(&mut unsynced, Ok(())), BAD, "ten bytes are missing");
        unsynced.stored(40, 30);
        assert_eq!(sync(&mut unsynced, Ok(())), Ok(()));
        unsynced.wrote(0, 10);
        assert_eq!(sync(&mut unsynced, BAD), BAD);
        unsynced.cut(0);
        assert_eq!(sync(&mut unsynced, Ok(())), Ok(()), "nobody misses them");
    }

    #[test]
    fn of_two_syncs_at_once_any_may_hear_of_the_loss() {
        let mut unsynced = Unsynced::default();
        unsynced.wrote(0, 10);
        unsynced.begin_sync();
        unsynced.begin_sync();
        assert_eq!(unsynced.end_sync(Ok(())), Ok(()));
        assert_eq!(unsynced.end_sync(BAD), BAD);
        assert_eq!(sync(&mut unsynced, Ok(())), BAD);
        // A sync also writes pages that become dirty while it runs.
        unsynced.begin_sync();
        unsynced.wrote(0, 10);
        assert_eq!(unsynced.end_sync(BAD), BAD);
        assert_eq!(sync(&mut unsynced, Ok(())), BAD);
    }

    #[test]
    fn an_error_that_another_call_has_taken_is_reported_by_the_next_sync() {
        let path = String::new();
        let failures = SyncFailures::default().after(&smb_backend::BackendError::NoSpace { path });
        let (mut written, mut resized) = (Unsynced::default(), Unsynced::default());
        written.wrote(0, 10);
        resized.resized();
        for unsynced in [&mut written, &mut resized] {
            unsynced.observe(failures);
            assert_eq!(sync(unsynced, Ok(())), Err(NtStatus::DISK_FULL));
        }
        written.wrote_in_part(0, 10);
        assert_eq!(sync(&mut written, Ok(())), Err(NtStatus::DISK_FULL));
        written.wrote(0, 10);
        written.observe(failures);
        assert_eq!(sync(&mut written, Ok(())), Ok(()));
    }

    #[test]
    fn stretches_stay_sorted_apart_and_few() {
        let mut ranges = Ranges::default();
        for (from, to) in [(10, 20), (30, 40), (20, 25), (0, 5), (4, 12), (50, 50)] {
            ranges.add(from, to);
        }
        assert_eq!(ranges.0, [(0, 25), (30, 40)]);
        ranges.remove(3, 32);
        assert_eq!(ranges.0, [(0, 3), (32, 40)]);
        let mut ranges = Ranges::default();
        let places = RANGES_MAX as u64 + 1;
        (0..places).for_each(|at| ranges.add(at * at * 10, at * at * 10 + 1));
        assert_eq!(ranges.0.len(), RANGES_MAX);
        assert_eq!(ranges.0[0], (0, 11), "the nearest two are one");
    }
}
