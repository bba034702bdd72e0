//! What clients do to files at this node at this moment, and which entries of the log must wait
//! until it is done.
//!
//! A READ or WRITE is judged by the records and then done by the file system, which takes as long
//! as it takes. A command that is applied in between may give another client what makes the
//! judgement wrong: a byte-range lock, a lease that allows to cache, the whole file. The client
//! that got it must not hear of it before what was judged without it is done. So each such access
//! is announced before it is judged ([`InflightIo::begin`]), an applied command holds up its own
//! answer for the accesses of its files that were announced before ([`InflightIo::applied`]), and
//! the answer is given, to this node's clients and to other nodes' barriers alike, when they are
//! done. What belongs to other files delays nothing.
//!
//! A command that ends rights for an operator (a user is disabled, a handle closed) gives no client
//! anything. It is answered when everything that was announced before it is done, whatever its
//! file, or hangs: a dead file system must not keep an operator from shutting a user out.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use std::time::Duration;

use parking_lot::Mutex;
use persistence_model::{Barrier, Command, FileKey, OpenId};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Parts that do not wait for each other.
const SHARDS: usize = 16;
/// Longest wait for the last accesses of clients whose rights an operator has ended: what takes
/// longer hangs in its file system.
const LAST_IO_MAX: Duration = Duration::from_secs(5);

/// The accesses that go on at one node. Clones of the `Arc` are the same ones.
#[derive(Debug, Default)]
pub struct InflightIo {
    shards: [Mutex<Shard>; SHARDS],
    /// Accesses in all shards. One is counted before anything is read that it is judged by.
    in_flight: AtomicUsize,
    holds: AtomicUsize,
    /// Those who wait for the accesses of certain opens.
    closers: AtomicUsize,
    ends: Mutex<Vec<End>>,
    /// How many of them there are.
    ending: AtomicUsize,
    drained: Notify,
    is_incomplete: AtomicBool,
}

/// An entry that ended rights, with everything that was announced before it.
#[derive(Debug)]
struct End {
    entry: u64,
    /// Counted from the entry, because another node asks again every second.
    deadline: Instant,
    /// By shard: tickets from here on were judged with the entry applied.
    before: [u64; SHARDS],
}

#[derive(Debug, Default)]
struct Shard {
    tickets: u64,
    inflight: Vec<Access>,
    holds: Vec<Hold>,
}

#[derive(Debug, Clone, Copy)]
struct Access {
    ticket: u64,
    file: FileKey,
    open: OpenId,
}

/// What these entries changed meets the accesses to `file` that were announced before them.
#[derive(Debug)]
struct Hold {
    /// One entry; all up to the last one if a snapshot stood for them.
    entries: RangeInclusive<u64>,
    file: FileKey,
    /// Tickets from here on were judged with the entry applied.
    before: u64,
    /// An open with an access under way is gone: by the records this node has nothing to do with
    /// the file any more. Others must go on asking.
    orphaned: bool,
    /// The entry gives a client what the accesses could spoil, so that its answer has to wait.
    takes: bool,
}

impl Shard {
    fn concerns(&self, hold: &Hold) -> bool {
        self.inflight
            .iter()
            .any(|guard| guard.file == hold.file && guard.ticket < hold.before)
    }
}

/// An access to a file. It is done when this is dropped.
#[derive(Debug)]
#[must_use = "the access counts as drained when this is dropped"]
pub struct IoGuard {
    inflight: Arc<InflightIo>,
    file: FileKey,
    ticket: u64,
}

impl InflightIo {
    /// Announces an access to a file through an open. Call it before the records are asked whether
    /// the access may be; keep the result until the file system has answered, and not while
    /// anything is proposed.
    pub fn announce(self: &Arc<Self>, file: FileKey, open: OpenId) -> IoGuard {
        let ticket = {
            let mut shard = self.shard(&file).lock();
            let ticket = shard.tickets;
            shard.tickets += 1;
            shard.inflight.push(Access { ticket, file, open });
            self.in_flight.fetch_add(1, Ordering::SeqCst);
            ticket
        };
        IoGuard {
            inflight: self.clone(),
            file,
            ticket,
        }
    }

    /// An entry was applied that changed what holds of these files. Call it after the records have
    /// changed and before any client is told. `is_open` tells whether an open is still this node's.
    pub fn applied(
        &self,
        index: u64,
        command: &Command,
        files: impl IntoIterator<Item = FileKey>,
        is_open: impl Fn(OpenId) -> bool,
    ) {
        if self.in_flight.load(Ordering::SeqCst) == 0 {
            return;
        }
        let barrier = command.footprint().barrier;
        if matches!(barrier, Barrier::AllNodes | Barrier::HoldersAndLastIo) {
            let before = std::array::from_fn(|at| self.shards[at].lock().tickets);
            self.ends.lock().push(End {
                entry: index,
                deadline: Instant::now() + LAST_IO_MAX,
                before,
            });
            self.ending.fetch_add(1, Ordering::SeqCst);
        }
        let takes = barrier == Barrier::HoldersAndIo;
        for file in files {
            let mut shard = self.shard(&file).lock();
            let mut of_file = shard
                .inflight
                .iter()
                .filter(|guard| guard.file == file)
                .peekable();
            if of_file.peek().is_none() {
                continue;
            }
            let orphaned = of_file.any(|guard| !is_open(guard.open));
            if takes || orphaned {
                let before = shard.tickets;
                shard.holds.push(Hold {
                    entries: index..=index,
                    file,
                    before,
                    orphaned,
                    takes,
                });
                self.holds.fetch_add(1, Ordering::SeqCst);
            }
        }
    }

    /// Everything may have changed up to the entry `index`.
    pub(crate) fn replaced(&self, index: u64) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            let mut files: Vec<_> = shard.inflight.iter().map(|guard| guard.file).collect();
            files.sort_unstable();
            files.dedup();
            let before = shard.tickets;
            self.holds.fetch_add(files.len(), Ordering::SeqCst);
            shard.holds.extend(files.into_iter().map(|file| Hold {
                entries: 0..=index,
                file,
                before,
                orphaned: true,
                takes: true,
            }));
        }
    }

    /// Whether an earlier process of this node may have left I/O behind. The node then confirms
    /// nothing to other nodes, so they wait for the end of that incarnation. A daemon starts so,
    /// because it notes an abandoned change only just before it serves.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::SeqCst)
    }

    pub(crate) fn set_incomplete(&self, is_incomplete: bool) {
        self.is_incomplete.store(is_incomplete, Ordering::SeqCst);
    }

    /// Whether nothing goes on that touches a file.
    pub(crate) fn is_idle(&self, file: FileKey) -> bool {
        self.in_flight.load(Ordering::SeqCst) == 0
            || !(self.shard(&file).lock().inflight.iter()).any(|access| access.file == file)
    }

    /// The accesses in progress, each with a number that no other access of its file gets.
    pub(crate) fn accesses(&self) -> BTreeSet<(FileKey, u64)> {
        let all = self.shards.iter().flat_map(|it| it.lock().inflight.clone());
        all.map(|access| (access.file, access.ticket)).collect()
    }

    /// Waits for the accesses to these files that are in progress now.
    pub(crate) async fn drained_before_now(&self, files: &[FileKey]) {
        for file in files.iter().filter(|file| !self.is_idle(**file)) {
            let tickets = || -> Vec<_> {
                let shard = self.shard(file).lock();
                let accesses = shard.inflight.iter().filter(|access| access.file == *file);
                accesses.map(|access| access.ticket).collect()
            };
            self.closers.fetch_add(1, Ordering::SeqCst);
            let _closer = Closer(self);
            let earlier = tickets();
            self.until(|| !tickets().iter().any(|ticket| earlier.contains(ticket)))
                .await;
        }
    }

    /// Waits for the accesses to these volumes that are in progress now.
    pub(crate) async fn drained_on(&self, volumes: &BTreeSet<u64>) {
        self.closers.fetch_add(1, Ordering::SeqCst);
        let _closer = Closer(self);
        let before = self.shards.each_ref().map(|shard| shard.lock().tickets);
        let goes_on = |(shard, before): (&Mutex<Shard>, &u64)| {
            let is_meant = |it: &Access| it.ticket < *before && volumes.contains(&it.file.volume);
            shard.lock().inflight.iter().any(is_meant)
        };
        self.until(|| !self.shards.iter().zip(&before).any(goes_on))
            .await;
    }

    /// Waits until what the answer to the entry `index` waits for is done, be it to this node's
    /// client or to another node. The entry must have been applied. An entry that gives no client
    /// anything is answered at once, even if it took an open from an access: the client that is
    /// given that file next waits (`settled_up_to`).
    pub async fn drained(&self, index: u64) {
        if let Some(deadline) = self.ends(index) {
            let last = self.until(|| self.ends(index).is_none());
            if tokio::time::timeout_at(deadline, last).await.is_err() {
                tracing::warn!(
                    "access was revoked while a file system hangs: a client's pending write may \
                     still complete; check the share's storage"
                );
            }
        }
        self.until(|| !self.takes(index)).await;
    }

    /// Tells whether the answer to the entry `index` has to wait.
    pub(crate) fn hold_up(&self, index: u64) -> bool {
        self.takes(index) || self.ends(index).is_some()
    }

    fn takes(&self, index: u64) -> bool {
        self.holds(|hold| hold.takes && hold.entries.contains(&index))
    }

    /// Until when an entry that ended rights waits for earlier I/O. None: that I/O has returned.
    fn ends(&self, index: u64) -> Option<Instant> {
        if self.ending.load(Ordering::SeqCst) == 0 {
            return None;
        }
        let mut ends = self.ends.lock();
        ends.retain(|end| {
            let goes_on = |(shard, before): (&Mutex<Shard>, &u64)| {
                let shard = shard.lock();
                shard.inflight.iter().any(|access| access.ticket < *before)
            };
            self.shards.iter().zip(&end.before).any(goes_on)
        });
        self.ending.store(ends.len(), Ordering::SeqCst);
        Some(ends.iter().find(|end| end.entry == index)?.deadline)
    }

    /// The last entry up to `index` before which nothing was taken from an access that still goes
    /// on: what another node that has asked for `index` may forget. It goes on asking this one
    /// about the files of later entries.
    pub(crate) fn settled_up_to(&self, index: u64) -> u64 {
        if self.holds.load(Ordering::SeqCst) == 0 {
            return index;
        }
        let first = |shard: &Mutex<Shard>| {
            shard
                .lock()
                .holds
                .iter()
                .filter(|hold| hold.orphaned)
                .map(|hold| *hold.entries.start())
                .min()
        };
        let unsettled = self.shards.iter().filter_map(first).min();
        unsettled.map_or(index, |first| index.min(first.saturating_sub(1)))
    }

    fn holds(&self, fits: impl Fn(&Hold) -> bool) -> bool {
        self.holds.load(Ordering::SeqCst) > 0
            && self
                .shards
                .iter()
                .any(|shard| shard.lock().holds.iter().any(&fits))
    }

    /// Waits until nothing is under way through these opens: their owner, when it gives them up,
    /// has nothing left to land.
    pub async fn drained_through(&self, is_meant: impl Fn(OpenId) -> bool) {
        if self.in_flight.load(Ordering::SeqCst) == 0 {
            return;
        }
        self.closers.fetch_add(1, Ordering::SeqCst);
        let _closer = Closer(self);
        self.until(|| {
            !self.shards.iter().any(|shard| {
                shard
                    .lock()
                    .inflight
                    .iter()
                    .any(|guard| is_meant(guard.open))
            })
        })
        .await;
    }

    /// Counts the accesses to a volume as done, though their guards live on. A name has no volume:
    /// it goes with the other accesses of its open.
    pub(crate) fn abandon(&self, volume: u64) {
        let all: Vec<_> = self
            .shards
            .iter()
            .flat_map(|it| it.lock().inflight.clone())
            .collect();
        let on_volume = all.iter().filter(|access| access.file.volume == volume);
        let opens: BTreeSet<_> = on_volume.map(|access| access.open).collect();
        for access in all.iter().filter(|access| opens.contains(&access.open)) {
            self.end(&access.file, access.ticket);
        }
    }

    async fn until(&self, done: impl Fn() -> bool) {
        loop {
            let mut next = std::pin::pin!(self.drained.notified());
            next.as_mut().enable();
            if done() {
                return;
            }
            next.await;
        }
    }

    fn end(&self, file: &FileKey, ticket: u64) {
        let freed = {
            let mut shard = self.shard(file).lock();
            if let Some(place) = shard
                .inflight
                .iter()
                .position(|guard| guard.ticket == ticket)
            {
                shard.inflight.swap_remove(place);
                self.in_flight.fetch_sub(1, Ordering::SeqCst);
            }
            let holds = std::mem::take(&mut shard.holds);
            let before = holds.len();
            shard.holds = if holds.is_empty() {
                holds
            } else {
                holds
                    .into_iter()
                    .filter(|hold| shard.concerns(hold))
                    .collect()
            };
            before - shard.holds.len()
        };
        self.holds.fetch_sub(freed, Ordering::SeqCst);
        if freed > 0
            || self.closers.load(Ordering::SeqCst) > 0
            || self.ending.load(Ordering::SeqCst) > 0
        {
            self.drained.notify_waiters();
        }
    }

    fn shard(&self, file: &FileKey) -> &Mutex<Shard> {
        &self.shards[usize::try_from(file.inode % SHARDS as u64).expect("below SHARDS")]
    }
}

impl Drop for IoGuard {
    fn drop(&mut self) {
        self.inflight.end(&self.file, self.ticket);
    }
}

struct Closer<'a>(&'a InflightIo);

impl Drop for Closer<'_> {
    fn drop(&mut self) {
        self.0.closers.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use persistence_model::Incarnation;

    use super::*;

    const X: OpenId = OpenId(1);
    const Y: OpenId = OpenId(2);

    fn file(inode: u64) -> FileKey {
        FileKey {
            inode,
            ..FileKey::default()
        }
    }

    fn lock() -> Command {
        Command::Lock {
            open: Y,
            elements: Vec::new(),
            fail_immediately: true,
            sequence: None,
            by: Incarnation(1),
        }
    }

    fn close(open: OpenId) -> Command {
        Command::CloseOpen {
            open,
            by: Incarnation(1),
        }
    }

    #[test]
    fn an_entry_waits_for_what_was_announced_before_it_and_for_nothing_else() {
        let inflight = Arc::new(InflightIo::default());
        let early = inflight.announce(file(1), X);
        let other = inflight.announce(file(2), X);
        let same_shard = inflight.announce(file(1 + SHARDS as u64), X);
        inflight.applied(7, &lock(), [file(1)], |_| true);
        let late = inflight.announce(file(1), X);
        assert!(inflight.hold_up(7));
        assert!(!inflight.hold_up(8), "another entry");
        let mut wait = Box::pin(inflight.drained(7));
        assert!(wait.as_mut().now_or_never().is_none());
        drop(early);
        assert!(
            wait.now_or_never().is_some(),
            "what was judged with the lock applied, and other files, delay nothing"
        );
        drop((late, other, same_shard));
        assert_eq!(
            (
                inflight.in_flight.load(Ordering::SeqCst),
                inflight.holds.load(Ordering::SeqCst)
            ),
            (0, 0)
        );
    }

    #[test]
    fn what_takes_nothing_from_anybody_waits_for_nothing() {
        let inflight = Arc::new(InflightIo::default());
        let _guard = inflight.announce(file(1), X);
        inflight.applied(7, &close(Y), [file(1)], |_| true);
        inflight.applied(8, &lock(), [], |_| true);
        assert!(!inflight.hold_up(7) && !inflight.hold_up(8));
    }

    #[test]
    fn an_access_that_outlives_its_open_holds_up_its_file_alone() {
        let inflight = Arc::new(InflightIo::default());
        let guard = inflight.announce(file(1), X);
        assert_eq!(inflight.settled_up_to(6), 6);
        inflight.applied(7, &close(X), [file(1)], |open| open != X);
        assert!(
            !inflight.hold_up(7),
            "the end of an open gives nobody anything"
        );
        inflight.applied(70, &lock(), [file(2)], |open| open != X);
        assert!(!inflight.hold_up(70), "another file");
        assert_eq!(
            [6, 7, 70].map(|index| inflight.settled_up_to(index)),
            [6, 6, 6],
            "what was taken by 7 is still unconfirmed"
        );
        inflight.applied(71, &lock(), [file(1)], |open| open != X);
        assert!(inflight.hold_up(71));
        drop(guard);
        assert!(!inflight.hold_up(71));
        assert_eq!(inflight.settled_up_to(71), 71);
    }

    #[test]
    fn nothing_is_known_of_the_past_after_a_snapshot() {
        let inflight = Arc::new(InflightIo::default());
        let (one, two) = (inflight.announce(file(1), X), inflight.announce(file(2), X));
        inflight.replaced(9);
        drop(one);
        assert!(
            inflight.hold_up(9) && inflight.hold_up(8),
            "any of them may have been about the file"
        );
        assert!(!inflight.hold_up(10));
        assert_eq!(inflight.settled_up_to(12), 0);
        drop(two);
        assert!(!inflight.hold_up(9));
        assert_eq!(inflight.settled_up_to(12), 12);
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_shut_out_has_nothing_under_way_unless_it_hangs() {
        let disable = Command::UserEnable {
            name: "anna".to_owned(),
            enabled: false,
        };
        let inflight = Arc::new(InflightIo::default());
        let (one, other) = (inflight.announce(file(1), X), inflight.announce(file(2), Y));
        inflight.applied(7, &disable, [file(1)], |_| true);
        let late = inflight.announce(file(3), X);
        assert!(inflight.hold_up(7) && !inflight.hold_up(8));
        drop(one);
        let mut wait = Box::pin(inflight.drained(7));
        assert!(wait.as_mut().now_or_never().is_none());
        drop(other);
        assert!(wait.now_or_never().is_some(), "what began later was judged");
        inflight.applied(9, &disable, [], |_| true);
        let begun = tokio::time::Instant::now();
        let first_try = tokio::time::timeout(Duration::from_secs(1), inflight.drained(9));
        first_try.await.unwrap_err();
        inflight.drained(9).await;
        assert_eq!(begun.elapsed().as_secs(), LAST_IO_MAX.as_secs());
        drop(late);
        assert!(!inflight.hold_up(9));
        assert_eq!(inflight.ending.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn an_abandoned_volume_releases_the_names_of_its_opens() {
        let inflight = Arc::new(InflightIo::default());
        let [a, b] = ["a", "b"].map(|it| persistence_model::NameClaim::new(file(1), it).key());
        let _guards =
            [(file(2), X), (a, X), (b, Y)].map(|(key, open)| inflight.announce(key, open));
        inflight.abandon(file(2).volume);
        assert_eq!(
            [file(2), a, b].map(|key| inflight.is_idle(key)),
            [true, true, false]
        );
    }

    #[test]
    fn who_gives_an_open_up_waits_for_what_goes_through_it() {
        let inflight = Arc::new(InflightIo::default());
        let (mine, others) = (inflight.announce(file(1), X), inflight.announce(file(1), Y));
        let mut wait = Box::pin(inflight.drained_through(|open| open == X));
        assert!(wait.as_mut().now_or_never().is_none());
        drop(mine);
        assert!(wait.now_or_never().is_some());
        drop(others);
        assert_eq!(inflight.closers.load(Ordering::SeqCst), 0);
    }
}
