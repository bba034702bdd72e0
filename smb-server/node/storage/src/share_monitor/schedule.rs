//! Which share is looked at when: each one now and then, and soon when something may have happened
//! to it. Starts no thread and asks no clock.
//!
//! Whatever asks for a look, a share is looked at once in [`AGAIN_AFTER`] at the most, and a few of
//! them at one time: a machine on which something happens all the time costs a node no more than
//! that. A look that is overtaken by a change is made again; the others stay as they are.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use persistence_model::ShareId;

/// Time between two looks at a share.
const INTERVAL: Duration = Duration::from_secs(5);
/// With many shares the interval grows by this much for each of them.
const INTERVAL_PER_SHARE: Duration = Duration::from_millis(10);
/// Least time between two looks at one share.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Looks that are due may wait for so long for others, so that one wake-up does for many.
const GATHER: Duration = Duration::from_millis(500);
/// Looks under way at one time whose file systems answer.
const AT_ONCE: usize = 4;
/// What has not been answered for so long does not count among them.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// Looks without an answer at one mount. While there are so many, what they come to holds for its
/// other shares, too: a thousand shares on one dead server take no thousand threads.
const SILENT_PER_MOUNT: usize = 4;
/// A file system that has not answered a look after this time hangs.
pub(super) const HUNG_AFTER: Duration = Duration::from_secs(8);

/// Time between two periodic checks of a share, in a cluster with so many shares.
pub(crate) fn check_interval(shares: usize) -> Duration {
    INTERVAL + INTERVAL_PER_SHARE.saturating_mul(u32::try_from(shares).unwrap_or(u32::MAX))
}

/// What is to be done about a share.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// Look at it.
    Look(ShareId),
    /// Its mount hangs, as the looks at others have shown.
    HangsWithOthers(ShareId),
}

/// A look under way.
#[derive(Debug)]
struct Look {
    mount: PathBuf,
    /// The file system has answered; the rest is about records and clients.
    is_answered: bool,
    /// Something has happened since it began.
    is_stale: bool,
}

#[derive(Debug)]
struct Entry {
    /// Of the present look, or of the last one.
    begun: Option<Instant>,
    /// None while a look is under way.
    due: Option<Instant>,
}

/// The shares of a node.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    shares: BTreeMap<ShareId, Entry>,
    due: BTreeSet<(Instant, ShareId)>,
    under_way: BTreeMap<ShareId, Look>,
}

impl Schedule {
    /// These are the shares; new ones are looked at at once.
    pub(super) fn set_shares(&mut self, shares: &BTreeSet<ShareId>, now: Instant) {
        self.shares.retain(|id, _| shares.contains(id));
        self.due.retain(|(_, id)| shares.contains(id));
        for share in shares {
            if !self.shares.contains_key(share) {
                // A look at a share of this id may be under way still: the share went and came.
                let due = (!self.under_way.contains_key(share)).then_some(now);
                self.shares.insert(*share, Entry { begun: None, due });
                self.due.extend(due.map(|due| (due, *share)));
            }
        }
    }

    /// Something may have happened to this share.
    pub(super) fn ask(&mut self, share: ShareId, now: Instant) {
        if let Some(look) = self.under_way.get_mut(&share) {
            look.is_stale = true;
        } else if let Some(entry) = self.shares.get(&share) {
            let soon = entry
                .begun
                .map_or(now, |begun| now.max(begun + AGAIN_AFTER));
            if entry.due.is_none_or(|due| soon < due) {
                self.put(share, soon);
            }
        }
    }

    /// What is to be done now, if anything. `mount` tells where a share's file system is mounted.
    pub(super) fn next(&mut self, now: Instant, mount: impl Fn(ShareId) -> PathBuf) -> Option<Due> {
        loop {
            let (due, share) = *self.due.first()?;
            if due > now || self.answering(now).count() >= AT_ONCE {
                return None;
            }
            let place = mount(share);
            let silent = self.silent_since(&place, now);
            let entry = self.shares.get_mut(&share)?;
            let Some(since) = silent else {
                self.due.pop_first();
                (entry.begun, entry.due) = (Some(now), None);
                let look = Look {
                    mount: place,
                    is_answered: false,
                    is_stale: false,
                };
                self.under_way.insert(share, look);
                return Some(Due::Look(share));
            };
            if now < since + HUNG_AFTER {
                self.put(share, since + HUNG_AFTER);
                continue;
            }
            entry.begun = Some(now);
            self.put(share, now + HUNG_AFTER);
            return Some(Due::HangsWithOthers(share));
        }
    }

    /// The file system has answered. Its mount's other shares are looked at soon if it took long.
    pub(super) fn answered(&mut self, share: ShareId, now: Instant) {
        let Some(look) = self.under_way.get_mut(&share) else {
            return;
        };
        look.is_answered = true;
        let begun = self.shares.get(&share).and_then(|entry| entry.begun);
        if begun.is_some_and(|begun| now >= begun + HUNG_AFTER) {
            let waiting: Vec<ShareId> = self.due.iter().map(|(_, share)| *share).collect();
            waiting.into_iter().for_each(|share| self.ask(share, now));
        }
    }

    /// A share was not looked at, and needs no look until its next turn.
    pub(super) fn declined(&mut self, share: ShareId, now: Instant) {
        self.answered(share, now);
        self.done(share, now);
    }

    /// A share needed no look because of its storage's owner, which can change at any moment.
    pub(super) fn skipped(&mut self, share: ShareId, now: Instant) {
        let is_stale = self.under_way.get(&share).is_some_and(|it| it.is_stale);
        self.done(share, now);
        if let Some(entry) = self.shares.get_mut(&share) {
            entry.begun = None;
        }
        if is_stale {
            self.ask(share, now);
        }
    }

    /// What was seen has had its consequences.
    pub(super) fn done(&mut self, share: ShareId, now: Instant) {
        let Some(look) = self.under_way.remove(&share) else {
            return;
        };
        let interval = check_interval(self.shares.len());
        let Some(entry) = self.shares.get(&share) else {
            return;
        };
        let pause = if look.is_stale { AGAIN_AFTER } else { interval };
        let due = entry.begun.map_or(now, |begun| now.max(begun + pause));
        self.put(share, due);
    }

    /// When to ask again what is to be done, if nothing happens.
    pub(super) fn wakes_at(&self, now: Instant) -> Option<Instant> {
        let (due, _) = self.due.first()?;
        let at = *due + GATHER;
        if self.answering(now).count() < AT_ONCE {
            return Some(at);
        }
        // One of them may turn out to be slow.
        let slow = self.answering(now).min().map(|begun| begun + SLOW_AFTER);
        Some(slow.map_or(at, |slow| slow.max(at)))
    }

    fn put(&mut self, share: ShareId, due: Instant) {
        if let Some(entry) = self.shares.get_mut(&share) {
            if let Some(before) = entry.due.replace(due) {
                self.due.remove(&(before, share));
            }
            self.due.insert((due, share));
        }
    }

    /// When the looks began that wait for a file system.
    fn asking(&self) -> impl Iterator<Item = (&Path, Instant)> {
        self.under_way
            .iter()
            .filter(|(_, look)| !look.is_answered)
            .filter_map(|(share, look)| Some((&*look.mount, self.shares.get(share)?.begun?)))
    }

    /// The same of those that will probably be answered.
    fn answering(&self, now: Instant) -> impl Iterator<Item = Instant> {
        self.asking()
            .map(|(_, begun)| begun)
            .filter(move |begun| now < *begun + SLOW_AFTER)
    }

    /// Since when a mount has left as many looks without an answer as it may.
    fn silent_since(&self, mount: &Path, now: Instant) -> Option<Instant> {
        let mut silent: Vec<Instant> = self
            .asking()
            .filter(|(place, begun)| *place == mount && now >= *begun + SLOW_AFTER)
            .map(|(_, begun)| begun)
            .collect();
        silent.sort_unstable();
        silent.get(SILENT_PER_MOUNT - 1).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn mount(_: ShareId) -> PathBuf {
        PathBuf::from("/srv")
    }

    fn schedule(count: u64, now: Instant) -> Schedule {
        let mut schedule = Schedule::default();
        schedule.set_shares(&(0..count).map(ShareId).collect(), now);
        schedule
    }

    /// Does all that is due; file systems answer at once.
    fn do_due(schedule: &mut Schedule, now: Instant) -> Vec<u64> {
        let mut seen = Vec::new();
        while let Some(due) = schedule.next(now, mount) {
            let Due::Look(share) = due else {
                panic!("{due:?}")
            };
            schedule.answered(share, now);
            schedule.done(share, now);
            seen.push(share.0);
        }
        seen
    }

    #[test]
    fn only_what_a_change_has_overtaken_is_looked_at_again() {
        let start = Instant::now();
        let mut schedule = schedule(3, start);
        let both = [(); 2].map(|()| schedule.next(start, mount).unwrap());
        assert_eq!(both, [Due::Look(ShareId(0)), Due::Look(ShareId(1))]);
        schedule.ask(ShareId(0), start + MS);
        for share in [0, 1] {
            schedule.answered(ShareId(share), start + 2 * MS);
            schedule.done(ShareId(share), start + 2 * MS);
        }
        assert_eq!(do_due(&mut schedule, start + 3 * MS), [2]);
        assert_eq!(do_due(&mut schedule, start + AGAIN_AFTER), [0]);
        assert_eq!(do_due(&mut schedule, start + 2 * AGAIN_AFTER), [0; 0]);
        assert_eq!(do_due(&mut schedule, start + 2 * INTERVAL), [1, 2, 0]);
    }

    #[test]
    fn a_share_is_looked_at_once_in_a_second_whatever_happens() {
        let start = Instant::now();
        let mut schedule = schedule(1, start);
        let mut looks = 0;
        for ms in 0..10_000 {
            let now = start + ms * MS;
            schedule.ask(ShareId(0), now);
            looks += do_due(&mut schedule, now).len();
        }
        assert_eq!(looks, 10);
    }

    #[test]
    fn a_dead_server_takes_a_few_threads_and_all_its_shares() {
        let start = Instant::now();
        let mut schedule = schedule(1000, start);
        let elsewhere = ShareId(999);
        let mount = |share| {
            let place = if share == elsewhere {
                "/local"
            } else {
                "/dead"
            };
            PathBuf::from(place)
        };
        let (mut asked, mut hung) = (Vec::new(), BTreeSet::new());
        let mut now = start;
        while now < start + 2 * HUNG_AFTER {
            while let Some(due) = schedule.next(now, mount) {
                match due {
                    Due::Look(share) if share == elsewhere => {
                        assert!(
                            now < start + 2 * SLOW_AFTER + GATHER,
                            "it does not wait long"
                        );
                        schedule.answered(share, now);
                        schedule.done(share, now);
                    }
                    Due::Look(share) => asked.push(share),
                    Due::HangsWithOthers(share) => _ = hung.insert(share),
                }
            }
            now += 50 * MS;
            if hung.len() + asked.len() == 999 {
                break;
            }
        }
        assert_eq!((asked.len(), hung.len()), (SILENT_PER_MOUNT, 995));
        // It answers: all of them are looked at, in turn.
        let now = now + AGAIN_AFTER;
        for share in asked {
            schedule.answered(share, now);
            schedule.done(share, now);
        }
        assert!(do_due(&mut schedule, now).len() >= 995);
    }

    #[test]
    fn a_share_that_went_is_forgotten() {
        let start = Instant::now();
        let mut schedule = schedule(2, start);
        assert_eq!(schedule.next(start, mount), Some(Due::Look(ShareId(0))));
        schedule.set_shares(&BTreeSet::from([ShareId(1)]), start);
        schedule.answered(ShareId(0), start);
        schedule.done(ShareId(0), start);
        schedule.ask(ShareId(0), start);
        assert_eq!(do_due(&mut schedule, start), [1]);
        assert_eq!(do_due(&mut schedule, start + 100 * INTERVAL), [1]);
    }
}
