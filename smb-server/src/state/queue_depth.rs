//! How much asynchronous I/O a share has in flight at this node.
//!
//! [`super::depth_rule`] sets the limit. The rest waits here, where it is scheduled fairly and never
//! looks like a storage that hangs.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use parking_lot::Mutex;

use super::depth_rule::{DepthRule, Ended, IDLE_DEPTH, LIMIT_AT_START, LIMIT_MAX, LogWriters};
use super::fair_queue::{FairQueue, Flow, Held};
use super::stalled::Subject;

/// A request counts once for each of these that it has begun, as with credits.
const UNIT_BYTES: u64 = 64 << 10;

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
    /// Their units.
    units: usize,
    rule: DepthRule,
}

/// The log writers on one file system. Each of its shares gives way to them.
#[derive(Debug, Default, Clone)]
pub(crate) struct SharedLogWriters(Arc<Mutex<LogWriters>>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) flow: Flow,
    pub(crate) bytes: u64,
    /// Its handle has no other request in progress, as with a log writer.
    pub(crate) is_lone: bool,
    pub(crate) log_writers: &'a SharedLogWriters,
}

/// A request is in flight until this is dropped.
#[derive(Debug)]
pub(crate) struct InFlight {
    depth: Arc<QueueDepth>,
    held: Held,
    number: u64,
    found_idle: bool,
    is_lone: bool,
    log_writers: SharedLogWriters,
}

impl Default for QueueDepth {
    fn default() -> Self {
        Self {
            queue: FairQueue::new(LIMIT_AT_START),
            state: Mutex::default(),
        }
    }
}

fn cost(bytes: u64) -> usize {
    usize::try_from(bytes.div_ceil(UNIT_BYTES)).map_or(LIMIT_MAX, |units| units.max(1))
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
        let (number, found_idle) = (state.last_number, state.units <= IDLE_DEPTH);
        state.units += held.cost();
        state.begun.insert(number, (Instant::now(), Subject::NONE));
        InFlight {
            depth: Arc::clone(self),
            held,
            number,
            found_idle,
            is_lone: request.is_lone,
            log_writers: request.log_writers.clone(),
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
        let (queue, cost) = (&self.depth.queue, self.held.cost());
        let is_lone = self.is_lone && queue.is_only(&self.held);
        let mut state = self.depth.state.lock();
        let now = Instant::now();
        let ended = Ended {
            began: state.begun.remove(&self.number).map_or(now, |it| it.0),
            units: u32::try_from(cost).unwrap_or(u32::MAX),
            is_lone,
            found_idle: self.found_idle,
        };
        state.units -= cost;
        let aim = self.log_writers.0.lock().note(ended, now);
        let depths = state.rule.note(ended, aim, now);
        drop(state);
        queue.give_back_and_resize(&self.held, depths.limit, depths.bound);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_in_flight_is_bounded() {
        let depth = Arc::<QueueDepth>::default();
        let log_writers = &SharedLogWriters::default();
        let request = |file| Request {
            flow: Flow::new(smb_types::Guid([1; 16]), Some(file)),
            bytes: 1 << 20,
            is_lone: true,
            log_writers,
        };
        let entered: Vec<_> = (0..1000)
            .filter_map(|file| depth.try_enter(request(file)))
            .collect();
        assert_eq!(entered.len(), LIMIT_AT_START / 16);
        assert!(depth.oldest().is_some());
        drop(entered);
        assert_eq!((depth.oldest(), depth.in_flight()), (None, 0));
    }
}
