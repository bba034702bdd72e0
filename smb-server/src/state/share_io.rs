//! `ShareIo`: how many requests of one share are inside its file system at this node, and whether a
//! call hangs there.
//!
//! A request may block its thread only while it holds one of its share's slots. A file system that
//! hangs costs its own share every slot, and the other shares nothing. The slots outlive the node's
//! incarnations, as the threads that hang do. Knows no message and no file system; what follows
//! from a share that hangs is decided by those who watch it.

mod closer;

use std::{
    cell::Cell,
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        mpsc,
    },
    task::Poll,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use persistence_model::ShareId;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::fair_queue::{self, FairQueue, Flow};
use super::file_traffic::{BusyFiles, FileUse, IoCounts};
use super::queue_depth::{QueueDepth, SharedLogWriters};
use super::share_pace::SharePace;
use super::share_traffic::{ShareTraffic, TrafficCounts};
use super::stalled::{OpeningNames, StalledCall, Subject, SubjectCell};
use super::thread_budget::{Thread, ThreadBudget};
use crate::metrics as names;

/// A share hangs when a call has been under way for this long.
pub const HUNG_AFTER: Duration = Duration::from_secs(10);
/// How often the oldest calls are looked at.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Calls of all shares together, where it is not said how many threads there may be.
const ALL_CALLS_MAX: usize = 8192;

/// The shares of a node that are in use, and those that hang.
#[derive(Debug)]
pub struct ShareIos {
    shares: Mutex<BTreeMap<ShareId, Arc<ShareIo>>>,
    /// By volume.
    log_writers: Mutex<BTreeMap<u64, SharedLogWriters>>,
    hung: watch::Sender<BTreeMap<ShareId, Instant>>,
    budget: Arc<ThreadBudget>,
}

impl Default for ShareIos {
    fn default() -> Self {
        Self::with_calls(ALL_CALLS_MAX)
    }
}

impl ShareIos {
    /// All shares together may have so many calls under way, each with a thread.
    #[must_use]
    pub fn with_calls(calls_max: usize) -> Self {
        Self {
            shares: Mutex::default(),
            log_writers: Mutex::default(),
            hung: watch::Sender::default(),
            budget: Arc::new(ThreadBudget::new(calls_max)),
        }
    }

    /// The calls of a share, which may have `calls_max` under way at one time.
    #[must_use]
    pub fn of(&self, share: ShareId, name: &str, calls_max: usize) -> Arc<ShareIo> {
        let mut shares = self.shares.lock();
        Arc::clone(
            shares
                .entry(share)
                .or_insert_with(|| Arc::new(ShareIo::new(name, calls_max, &self.budget))),
        )
    }

    /// What is known about the log writers on a file system.
    pub(crate) fn log_writers(&self, volume: u64) -> SharedLogWriters {
        self.log_writers.lock().entry(volume).or_default().clone()
    }

    /// Forgets a share that was removed. Calls that hang in it go on hanging.
    pub(crate) fn forget(&self, share: ShareId) {
        self.shares.lock().remove(&share);
        self.hung
            .send_if_modified(|hung| hung.remove(&share).is_some());
    }

    /// What clients have moved through each share since it was first used here.
    #[must_use]
    pub fn traffic(&self) -> BTreeMap<ShareId, TrafficCounts> {
        let shares = self.shares.lock();
        let counts = shares.iter().map(|(id, io)| (*id, io.traffic.counts()));
        counts.collect()
    }

    /// The reads and writes of each open file since the last call.
    #[must_use]
    pub fn sample_files(&self) -> Vec<(ShareId, FileUse, IoCounts)> {
        let shares = self.shares.lock().clone();
        let of_share = |(id, io): (ShareId, Arc<ShareIo>)| {
            let files = io.busy_files.sample().into_iter();
            files.map(move |(file, counts)| (id, file, counts))
        };
        shares.into_iter().flat_map(of_share).collect()
    }

    /// The shares that hang at this node, with the time since when; changes wake the receiver.
    #[must_use]
    pub fn hung(&self) -> watch::Receiver<BTreeMap<ShareId, Instant>> {
        self.hung.subscribe()
    }

    /// The shares that have had a call in progress for this long.
    #[must_use]
    pub fn with_call_older_than(&self, age: Duration) -> Vec<ShareId> {
        let is_slow =
            |io: &ShareIo| io.is_busy() && io.oldest().is_some_and(|at| at.elapsed() >= age);
        let shares = self.shares.lock();
        let slow = shares.iter().filter(|(_, io)| is_slow(io));
        slow.map(|(id, _)| *id).collect()
    }

    /// The calls that have been in progress for this long, the oldest first.
    #[must_use]
    pub fn stalled_calls(&self, age: Duration) -> Vec<StalledCall> {
        let mut calls = Vec::new();
        for (id, io) in self.shares.lock().iter().filter(|(_, io)| io.is_busy()) {
            let old = io
                .blocking_calls()
                .chain(io.depth.requests())
                .filter(|(at, _)| at.elapsed() >= age);
            calls.extend(old.map(|(at, subject)| io.opening.describe(*id, subject, at.elapsed())));
        }
        calls.sort_by_key(|call| std::cmp::Reverse(call.age));
        calls
    }

    /// The last file of a share that could not grow beyond the file system's limit, and when.
    #[must_use]
    pub fn last_oversized_file(&self, share: ShareId) -> Option<(String, Duration)> {
        let (path, at) = self.shares.lock().get(&share)?.oversized.lock().clone()?;
        Some((path, at.elapsed()))
    }

    /// Looks for calls that hang until `stop` fires. One task per process, on a runtime that serves
    /// no share.
    pub async fn watch(self: Arc<Self>, stop: CancellationToken) {
        while stop
            .run_until_cancelled(tokio::time::sleep(LOOK_PAUSE))
            .await
            .is_some()
        {
            self.check_calls(Instant::now());
        }
    }

    /// Looks at the oldest call of each share, and tells those who watch of what has changed.
    pub fn check_calls(&self, now: Instant) {
        let shares: Vec<_> = self
            .shares
            .lock()
            .iter()
            .map(|(id, share)| (*id, Arc::clone(share)))
            .collect();
        let hung: BTreeMap<ShareId, Instant> = shares
            .iter()
            .filter_map(|(id, share)| Some((*id, share.hangs_since(now)?)))
            .collect();
        self.hung.send_if_modified(|before| {
            let is_new = *before != hung;
            *before = hung;
            is_new
        });
    }
}

/// The calls of one share into its file system.
pub struct ShareIo {
    name: String,
    slots: FairQueue,
    /// Requests that are in the file system without a thread.
    pub(crate) depth: Arc<QueueDepth>,
    pub(crate) busy_files: BusyFiles,
    /// Reclaims may take half of the slots: all of them may wait for one dead machine.
    pub(crate) reclaims: Semaphore,
    /// Per slot: microseconds from `epoch` until its call began, plus one; 0 while it is free.
    begun: Box<[(AtomicU64, SubjectCell)]>,
    pub(crate) opening: OpeningNames,
    oversized: Mutex<Option<(String, Instant)>>,
    epoch: Instant,
    /// Requests that have waited long for a slot.
    waiting: AtomicUsize,
    hung_since: watch::Sender<Option<Instant>>,
    /// To the thread that closes files, if there is one.
    closer: Mutex<Option<mpsc::Sender<closer::Closing>>>,
    /// It had calls under way when they were last looked at, or never was.
    was_busy: AtomicBool,
    /// How often requests sleep there.
    pace: SharePace,
    /// What clients move through it.
    pub(crate) traffic: ShareTraffic,
    /// Threads of all shares.
    budget: Arc<ThreadBudget>,
    /// Whose turn it is to wait for one.
    turn: tokio::sync::Mutex<()>,
}

thread_local! {
    /// The share whose slot is held by the work that this thread polls.
    static POLLED_FOR: Cell<*const ShareIo> = const { Cell::new(std::ptr::null()) };
}

/// The right to block a thread with calls into a share's file system.
#[derive(Debug)]
#[must_use = "the slot is free again when this is dropped"]
pub struct Slot<'a> {
    /// None where the work that asked has a slot already.
    own: Option<(&'a AtomicU64, Thread<'a>, Permit<'a>)>,
}

// As in the releases. No queue is left half changed by a panic of its user.
impl std::panic::UnwindSafe for ShareIo {}
impl std::panic::UnwindSafe for Slot<'_> {}
impl std::panic::RefUnwindSafe for Slot<'_> {}

/// A part of a share's slots.
#[derive(Debug)]
struct Permit<'a>(&'a FairQueue, fair_queue::Held);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.give_back(&self.1);
    }
}

/// For whom a thread may block, and for how many slots that counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand(Flow, usize, Subject);

impl Demand {
    pub(crate) const SERVER: Self = Self(Flow::SERVER, 1, Subject::NONE);

    /// A request takes a slot for each MiB that it has begun: slow storage must not get so much at
    /// once that it appears to hang.
    pub(crate) fn new(flow: Flow, bytes: usize) -> Self {
        Self(flow, bytes.div_ceil(1 << 20).max(1), Subject::NONE)
    }

    pub(crate) const fn about(self, subject: Subject) -> Self {
        Self(self.0, self.1, subject)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        if let Some((begun, _thread, _permit)) = &self.own {
            // Before the permit is given back: its next owner finds a free entry.
            begun.store(0, Ordering::Release);
        }
    }
}

/// Says for which share this thread polls, until it is dropped.
struct Held(*const ShareIo);

impl Held {
    fn by(io: &ShareIo) -> Self {
        Self(POLLED_FOR.replace(io))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        POLLED_FOR.set(self.0);
    }
}

/// A place among the requests that have waited long.
#[derive(Debug)]
pub(crate) struct Queued<'a>(&'a AtomicUsize);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl ShareIo {
    fn new(name: &str, calls_max: usize, budget: &Arc<ThreadBudget>) -> Self {
        Self {
            name: name.to_owned(),
            slots: FairQueue::new(calls_max),
            depth: Arc::default(),
            busy_files: BusyFiles::default(),
            reclaims: Semaphore::new(calls_max.div_ceil(2)),
            begun: (0..calls_max).map(|_| Default::default()).collect(),
            opening: OpeningNames::default(),
            oversized: Mutex::default(),
            epoch: Instant::now(),
            waiting: AtomicUsize::new(0),
            hung_since: watch::Sender::new(None),
            closer: Mutex::default(),
            was_busy: AtomicBool::new(true),
            pace: SharePace::default(),
            traffic: ShareTraffic::default(),
            budget: Arc::clone(budget),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Calls that have a place among those of this share.
    fn under_way(&self) -> usize {
        self.slots.holders()
    }

    fn is_busy(&self) -> bool {
        self.under_way() > 0 || self.depth.in_flight() > 0
    }

    /// A number that changes whenever a slot is given back.
    pub(crate) fn progress(&self) -> u64 {
        self.slots.progress()
    }

    /// Since when the oldest call hangs; None while the share answers.
    #[must_use]
    pub fn is_hung_since(&self) -> Option<Instant> {
        *self.hung_since.borrow()
    }

    /// The same, for those who want to hear of a change.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Option<Instant>> {
        self.hung_since.subscribe()
    }

    /// When the oldest call under way began.
    #[must_use]
    pub fn oldest(&self) -> Option<Instant> {
        self.blocking_calls()
            .map(|(at, _)| at)
            .chain(self.depth.oldest())
            .min()
    }

    fn blocking_calls(&self) -> impl Iterator<Item = (Instant, Subject)> {
        self.begun.iter().filter_map(|(begun, subject)| {
            let micros = begun.load(Ordering::Acquire).checked_sub(1)?;
            Some((self.epoch + Duration::from_micros(micros), subject.get()))
        })
    }

    pub(crate) fn note_oversized(&self, path: String) {
        *self.oversized.lock() = Some((path, Instant::now()));
    }

    /// Takes a slot if one is free.
    pub fn try_slot(&self) -> Option<Slot<'_>> {
        self.try_slot_for(Demand::SERVER)
    }

    /// Takes a slot if a flow may have one now.
    pub(crate) fn try_slot_for(&self, Demand(flow, cost, subject): Demand) -> Option<Slot<'_>> {
        if self.is_held() {
            return Some(Slot { own: None });
        }
        let permit = Permit(&self.slots, self.slots.try_take(flow, cost)?);
        let thread = self.budget.try_take(self.under_way())?;
        Some(self.start_call(thread, permit, subject))
    }

    /// Waits for a slot, for as long as the file system hangs. Do not wait for anything else with
    /// it.
    pub async fn slot(&self) -> Slot<'_> {
        self.slot_for(Demand::SERVER).await
    }

    /// The same, in a flow's turn.
    pub(crate) async fn slot_for(&self, Demand(flow, cost, subject): Demand) -> Slot<'_> {
        // A second slot for the same work could be the last one, and its first the one that is
        // missing.
        if self.is_held() {
            return Slot { own: None };
        }
        let permit = Permit(&self.slots, self.slots.take(flow, cost).await);
        let thread = match self.budget.try_take(self.under_way()) {
            Some(thread) => thread,
            None => {
                let _turn = self.turn.lock().await;
                self.budget.take(|| self.under_way()).await
            }
        };
        self.start_call(thread, permit, subject)
    }

    /// Tells whether what this thread polls holds a slot of this share.
    fn is_held(&self) -> bool {
        std::ptr::eq(POLLED_FOR.get(), self)
    }

    fn start_call<'a>(
        &'a self,
        thread: Thread<'a>,
        permit: Permit<'a>,
        subject: Subject,
    ) -> Slot<'a> {
        let micros = u64::try_from(self.epoch.elapsed().as_micros()).unwrap_or(u64::MAX - 1) + 1;
        let take = |(begun, _): &&(AtomicU64, SubjectCell)| {
            begun
                .compare_exchange(0, micros, Ordering::AcqRel, Ordering::Relaxed)
                .is_ok()
        };
        // Another one may free an entry behind the search and take one before it: then once more.
        let begun = loop {
            if let Some((begun, cell)) = self.begun.iter().find(take) {
                cell.set(subject);
                break begun;
            }
        };
        Slot {
            own: Some((begun, thread, permit)),
        }
    }

    /// Polls `work` while it holds a slot, and only then: nothing is held while it waits for
    /// anything but the file system. `first` is the slot of the first poll.
    pub async fn run<F: Future>(&self, first: Slot<'_>, work: Pin<&mut F>) -> F::Output {
        self.run_for(Demand::SERVER, first, work).await
    }

    /// The same for a client's request.
    pub(crate) async fn run_for<F: Future>(
        &self,
        demand: Demand,
        first: Slot<'_>,
        mut work: Pin<&mut F>,
    ) -> F::Output {
        let mut first = Some(first);
        loop {
            let slot = match first.take() {
                Some(slot) => slot,
                None => match self.try_slot_for(demand) {
                    Some(slot) => slot,
                    None => self.slot_for(demand).await,
                },
            };
            let polled = poll_fn(|cx| {
                let _held = Held::by(self);
                Poll::Ready(self.pace.observe(|| work.as_mut().poll(cx)))
            })
            .await;
            drop(slot);
            if let Poll::Ready(result) = polled {
                return result;
            }
            // `work` has left the waker where it is woken from.
            let mut is_woken = false;
            poll_fn(|_| {
                if std::mem::replace(&mut is_woken, true) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
        }
    }

    /// Enters a request that has waited long among at most `limit`; None when there are as many.
    pub(crate) fn queue(&self, limit: usize) -> Option<Queued<'_>> {
        let queued = Queued(&self.waiting);
        // Over the limit, the drop gives it back.
        (self.waiting.fetch_add(1, Ordering::AcqRel) < limit).then_some(queued)
    }

    /// Compares the oldest call with [`HUNG_AFTER`]; since when the share hangs.
    fn hangs_since(&self, now: Instant) -> Option<Instant> {
        let under_way = self.under_way() + self.depth.in_flight();
        // Most shares are idle most of the time.
        if !self.was_busy.swap(under_way > 0, Ordering::AcqRel) && under_way == 0 {
            return None;
        }
        let oldest = self.oldest();
        let age = oldest.map_or(Duration::ZERO, |oldest| {
            now.saturating_duration_since(oldest)
        });
        metrics::gauge!(names::SHARE_CALLS, "share" => self.name.clone())
            .set(f64::from(u32::try_from(under_way).unwrap_or(u32::MAX)));
        metrics::gauge!(names::SHARE_QUEUE_DEPTH_LIMIT, "share" => self.name.clone()).set(
            f64::from(u32::try_from(self.depth.limit()).unwrap_or(u32::MAX)),
        );
        metrics::gauge!(names::SHARE_OLDEST_CALL, "share" => self.name.clone())
            .set(age.as_secs_f64());
        let hung_since = oldest.filter(|_| age >= HUNG_AFTER);
        let before = self.is_hung_since();
        if before == hung_since {
            return hung_since;
        }
        let (share, seconds) = (&self.name, age.as_secs());
        match (before, hung_since) {
            (None, Some(_)) => tracing::warn!(
                share,
                seconds,
                under_way,
                "a call to the file system of a share hangs at this node: the storage is unavailable, or it waits for a dead machine that had the file open"
            ),
            (Some(before), None) => {
                let seconds = now.saturating_duration_since(before).as_secs();
                tracing::info!(share, seconds, "the file system of a share answers again");
            }
            // The oldest call has returned, and another one hangs.
            _ => {}
        }
        self.hung_since.send_replace(hung_since);
        hung_since
    }
}

impl fmt::Debug for ShareIo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareIo")
            .field("name", &self.name)
            .field("oldest", &self.oldest())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
