//! How much asynchronous I/O a share has in flight at this node.
//!
//! The limit grows while the storage answers quickly, and shrinks when requests only wait there. The
//! rest waits here, where it is scheduled fairly and never looks like a storage that hangs.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::depth_search::{DepthSearch, Ended};
use super::fair_queue::{FairQueue, Flow, Held};
use super::stalled::Subject;

/// A request counts once for each of these that it has begun, as with credits.
const UNIT_BYTES: u64 = 64 << 10;
/// One file gets half of the limit: always 32 small requests.
const DEPTH_MIN: usize = 64;
const DEPTH_AT_START: usize = 256;
/// 128 MiB.
const DEPTH_MAX: usize = 2048;
/// A request is quick if it takes less than twice the idle storage's latency, within these bounds.
/// It is slow if it takes twice as long again.
const QUICK_MIN: Duration = Duration::from_millis(100);
const QUICK_MAX: Duration = Duration::from_secs(1);
/// A request that finds fewer others in flight measures the idle storage.
const IDLE_REQUESTS: usize = 4;

#[derive(Debug)]
pub(crate) struct QueueDepth {
    queue: FairQueue,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last_number: u64,
    /// When each request in flight began.
    begun: BTreeMap<u64, (Instant, Subject)>,
    /// A moving average.
    idle_latency: Duration,
}

/// The search for the depth of one file system, which all its shares have in common.
#[derive(Debug, Default, Clone)]
pub(crate) struct SharedSearch(Arc<Mutex<DepthSearch>>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) flow: Flow,
    pub(crate) bytes: u64,
    /// Its handle has no other request in progress, as with a log writer.
    pub(crate) is_lone: bool,
    pub(crate) search: &'a SharedSearch,
}

/// A request is in flight until this is dropped.
#[derive(Debug)]
pub(crate) struct InFlight {
    depth: Arc<QueueDepth>,
    held: Held,
    number: u64,
    is_idle: bool,
    is_lone: bool,
    search: SharedSearch,
}

impl Default for QueueDepth {
    fn default() -> Self {
        Self {
            queue: FairQueue::new(DEPTH_AT_START),
            state: Mutex::default(),
        }
    }
}

fn cost(bytes: u64) -> usize {
    usize::try_from(bytes.div_ceil(UNIT_BYTES)).map_or(DEPTH_MAX, |units| units.max(1))
}

/// The limit after a request has completed.
fn resized(limit: usize, cost: usize, [took, idle]: [Duration; 2], others_wait: bool) -> usize {
    let quick = (idle * 2).clamp(QUICK_MIN, QUICK_MAX);
    let limit = match took {
        _ if took > quick * 2 => limit.saturating_sub(cost.div_ceil(2)),
        _ if took < quick && others_wait => limit + cost,
        _ => limit,
    };
    limit.clamp(DEPTH_MIN, DEPTH_MAX)
}

impl QueueDepth {
    pub(crate) fn try_enter(self: &Arc<Self>, request: Request<'_>) -> Option<InFlight> {
        let (flow, cost) = (request.flow, cost(request.bytes));
        let held = match request.is_lone {
            true => self.queue.try_take_urgent(flow, cost),
            false => self.queue.try_take(flow, cost),
        };
        Some(self.begin(held?, request))
    }

    /// Waits for the flow's turn.
    pub(crate) async fn enter(self: &Arc<Self>, request: Request<'_>) -> InFlight {
        self.begin(
            self.queue.take(request.flow, cost(request.bytes)).await,
            request,
        )
    }

    fn begin(self: &Arc<Self>, held: Held, request: Request<'_>) -> InFlight {
        let mut state = self.state.lock();
        state.last_number += 1;
        let (number, is_idle) = (state.last_number, state.begun.len() < IDLE_REQUESTS);
        state.begun.insert(number, (Instant::now(), Subject::NONE));
        InFlight {
            depth: Arc::clone(self),
            held,
            number,
            is_idle,
            is_lone: request.is_lone,
            search: request.search.clone(),
        }
    }

    pub(super) fn oldest(&self) -> Option<Instant> {
        self.state.lock().begun.values().next().map(|(at, _)| *at)
    }

    pub(super) fn requests(&self) -> Vec<(Instant, Subject)> {
        self.state.lock().begun.values().copied().collect()
    }

    pub(super) fn in_flight(&self) -> usize {
        self.queue.holders()
    }

    pub(super) fn limit(&self) -> usize {
        self.queue.capacity()
    }

    /// See [`FairQueue::progress`].
    pub(crate) fn progress(&self) -> u64 {
        self.queue.progress()
    }
}

impl InFlight {
    pub(crate) fn set_subject(&self, subject: Subject) {
        if let Some(request) = self.depth.state.lock().begun.get_mut(&self.number) {
            request.1 = subject;
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.depth.state.lock();
        let now = Instant::now();
        let began = state.begun.remove(&self.number).map_or(now, |it| it.0);
        let took = now - began;
        if self.is_idle {
            state.idle_latency = (state.idle_latency * 3 + took.min(QUICK_MAX)) / 4;
        }
        let times = [took, state.idle_latency];
        drop(state);
        let (queue, cost) = (&self.depth.queue, self.held.cost());
        let ended = Ended {
            began,
            units: u32::try_from(cost).unwrap_or(u32::MAX),
            is_lone: self.is_lone && queue.is_only(&self.held),
        };
        let bound = self.search.0.lock().note(ended, now);
        // Requests that wait for the bound are no reason for a higher limit.
        let resize =
            |limit, others_wait| resized(limit, cost, times, others_wait && bound.is_none());
        queue.give_back_and_resize(&self.held, bound, resize);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit under a full queue, on a storage with this latency and rate of small requests.
    fn settled(latency: Duration, per_second: u32) -> usize {
        (0..20_000).fold(DEPTH_AT_START, |limit, _| {
            let queued = Duration::from_secs(limit as u64) / per_second;
            resized(limit, 1, [latency.max(queued), latency], true)
        })
    }

    #[test]
    fn the_limit_follows_what_the_storage_takes() {
        let latency = Duration::from_millis(20);
        assert_eq!(settled(latency, 100_000), DEPTH_MAX);
        assert_eq!(settled(latency, 10_000), 1000);
        assert_eq!(settled(latency, 500), 100);
        assert_eq!(settled(latency, 20), DEPTH_MIN);
        assert_eq!(settled(Duration::from_millis(250), 2000), 1000);
        let unused = resized(300, 16, [latency; 2], false);
        assert_eq!(unused, 300, "nothing needs more");
    }

    #[test]
    fn the_memory_in_flight_is_bounded() {
        let depth = Arc::<QueueDepth>::default();
        let search = &SharedSearch::default();
        let request = |file| Request {
            flow: Flow::new(smb_types::Guid([1; 16]), Some(file)),
            bytes: 1 << 20,
            is_lone: true,
            search,
        };
        let entered: Vec<_> = (0..1000)
            .filter_map(|file| depth.try_enter(request(file)))
            .collect();
        assert_eq!(entered.len(), DEPTH_AT_START / 16);
        assert!(depth.oldest().is_some());
        drop(entered);
        assert_eq!((depth.oldest(), depth.in_flight()), (None, 0));
    }
}
