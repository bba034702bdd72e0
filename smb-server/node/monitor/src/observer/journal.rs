//! The events of the last minutes with their times, and the failovers among them.

use std::{
    collections::VecDeque,
    time::{Duration, Instant, SystemTime},
};

use admin_api::{
    events::{EventLine, RecentEvent},
    failovers::FailoverView,
};
use holdfast_base::{clock::time_text, current::Current};
use parking_lot::Mutex;
use persistence::{Death, PlacedEvent, Scope, Store, WatchError};
use persistence_model::{BreakFailure, Event, Incarnation, NodeId, OpenId};

use super::{client_of, event_names::named_line, failover::Failover, outage::Outage};

/// Events that are kept.
const EVENTS_MAX: usize = 200;
/// Failovers that are kept.
const FAILOVERS_MAX: usize = 20;
/// A client that comes later for its handle does not come because of the node's end.
const RETURN_MAX: Duration = Duration::from_secs(300);
/// The end of a leader is known by the end of its connection, if its death is declared within this
/// time.
const LEADER_MAX: Duration = Duration::from_secs(60);
/// Between two looks for the first writes of clients that have come back.
const WRITES_PAUSE: Duration = Duration::from_millis(100);

/// What happens, as this node sees it.
#[derive(Default)]
pub struct Journal {
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    events: VecDeque<(SystemTime, RecentEvent)>,
    /// Oldest first.
    failovers: VecDeque<Failover>,
    /// The leader that was lost last.
    lost_leader: Option<(NodeId, Instant)>,
    /// The last period in which this node did not serve.
    outage: Option<Outage>,
}

/// Counts the events of this node's clients, so that the sum of all nodes is the cluster's.
fn count(own: NodeId, event: &Event) {
    let result = match event {
        Event::OpenReclaimed { node, .. } if *node == own => {
            return metrics::counter!("holdfast_reclaims_total").increment(1);
        }
        Event::LeaseBreak { nodes, .. } if nodes.contains(&own) => "sent",
        Event::OplockBreak { node, .. } if *node == own => "sent",
        Event::BreakFailed { node, failure, .. } if *node == own => match failure {
            BreakFailure::Unreachable => "lost",
            BreakFailure::Downgraded | BreakFailure::Revoked => "late",
        },
        _ => return,
    };
    metrics::counter!("holdfast_breaks_total", "result" => result).increment(1);
}

impl Journal {
    /// The witness has told so many registrations of a node's end.
    pub fn notices_sent(&self, node: NodeId, incarnation: Incarnation, count: usize) {
        let now = Instant::now();
        let mut kept = self.kept.lock();
        let failover = kept.failover(node, incarnation, now);
        failover.notices = Some((now, count));
    }

    pub(super) fn with_outage(&self, change: impl FnOnce(&mut Option<Outage>)) {
        change(&mut self.kept.lock().outage);
    }

    /// Follows events until it is dropped.
    pub(super) async fn follow(&self, store: &Store, current: &Current) {
        let mut events = store.watch_new(Scope::News);
        let mut leader = store.watch_leader();
        let mut known = store.leader();
        let mut last = known;
        loop {
            let waits_for_writes = self.kept.lock().waits_for_writes();
            tokio::select! {
                next = events.next() => match next {
                    Ok(placed) => self.note(store, &placed),
                    Err(WatchError::Gap { .. }) => {}
                    Err(WatchError::Stopped) => return,
                },
                changed = leader.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = store.leader();
                    if let Some(lost) = known.filter(|known| now != Some(*known)) {
                        self.kept.lock().lost_leader = Some((lost, Instant::now()));
                    }
                    if now.is_some_and(|now| last.replace(now).is_some_and(|last| last != now)) {
                        metrics::counter!("holdfast_leader_changes_total").increment(1);
                    }
                    known = now;
                }
                () = tokio::time::sleep(WRITES_PAUSE), if waits_for_writes => {
                    self.look_for_writes(current);
                }
            }
        }
    }

    fn note(&self, store: &Store, placed: &PlacedEvent) {
        let now = Instant::now();
        count(store.node(), &placed.event);
        match &*placed.event {
            Event::NodeDown { node, incarnation } => {
                let mut kept = self.kept.lock();
                let lost = kept.lost_leader.filter(|(lost, at)| {
                    lost == node && now.saturating_duration_since(*at) < LEADER_MAX
                });
                let outage = kept.outage.as_ref();
                let outage = outage.and_then(|outage| outage.began_for((*node, *incarnation)));
                let failover = kept.failover(*node, *incarnation, now);
                failover.outage = outage;
                failover.leader_lost = lost.map(|(_, at)| at);
            }
            Event::OpenReclaimed { open, node } => {
                let client = store.with_state(|records| {
                    let open = records.open(*open)?;
                    let (client, user) = client_of(records, open);
                    Some((client.to_owned(), user.to_owned()))
                });
                if let Some(client) = client {
                    let is_here = *node == store.node();
                    self.returned(client, *node, is_here.then_some(*open), now);
                }
            }
            _ => {}
        }
        if let Some(line) = store.with_state(|records| named_line(records, placed)) {
            self.keep(SystemTime::now(), line);
        }
    }

    fn returned(&self, client: (String, String), to: NodeId, here: Option<OpenId>, now: Instant) {
        let mut kept = self.kept.lock();
        let last = kept.failovers.back_mut();
        if let Some(last) =
            last.filter(|last| now.saturating_duration_since(last.ended) < RETURN_MAX)
        {
            last.returned(client, to, here, now);
        }
    }

    /// Adds an event; those of one kind within one second are counted.
    fn keep(&self, time: SystemTime, event: EventLine) {
        let events = &mut self.kept.lock().events;
        if let Some((begun, last)) = events.back_mut()
            && last.event.kind == event.kind
            && time.duration_since(*begun).unwrap_or_default() < Duration::from_secs(1)
        {
            last.count += 1;
            last.event = event;
            return;
        }
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        let recent = RecentEvent {
            time: time_text(time),
            count: 1,
            event,
        };
        events.push_back((time, recent));
    }

    fn look_for_writes(&self, current: &Current) {
        let Some(server) = current.read().clone() else {
            return;
        };
        let mut kept = self.kept.lock();
        let now = Instant::now();
        for failover in &mut kept.failovers {
            failover.look_for_writes(now, |open| {
                let open = server.open(open)?;
                Some(open.first_write.get().copied())
            });
        }
    }

    /// The events, newest first.
    pub fn events(&self) -> Vec<RecentEvent> {
        let kept = self.kept.lock();
        let events = kept.events.iter().rev();
        events.map(|(_, event)| event.clone()).collect()
    }

    /// The failovers, newest first. `deaths`: those that this node has found itself.
    pub(super) fn failovers(&self, deaths: &[Death]) -> Vec<FailoverView> {
        let kept = self.kept.lock();
        let failovers = kept.failovers.iter().rev();
        failovers.map(|failover| failover.view(deaths)).collect()
    }
}

impl Kept {
    /// The failover of an incarnation, which begins when it is first heard of.
    fn failover(&mut self, node: NodeId, incarnation: Incarnation, now: Instant) -> &mut Failover {
        let known = self
            .failovers
            .iter()
            .position(|known| (known.node, known.incarnation) == (node, incarnation));
        let at = known.unwrap_or_else(|| {
            if self.failovers.len() == FAILOVERS_MAX {
                self.failovers.pop_front();
            }
            self.failovers
                .push_back(Failover::new(node, incarnation, now));
            self.failovers.len() - 1
        });
        &mut self.failovers[at]
    }

    fn waits_for_writes(&self) -> bool {
        self.failovers.iter().any(Failover::waits_for_writes)
    }
}
