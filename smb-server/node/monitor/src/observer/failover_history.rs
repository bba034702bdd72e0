//! The events of the last minutes with their times, and the failovers among them.

use std::{
    collections::{BTreeSet, VecDeque},
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use admin_api::{
    events::{EventLine, RecentEvent},
    failovers::{FailoverFile, FailoverView, HandleOutcome},
};
use holdfast_base::{
    clock::{time_text, unix_ms},
    current::Current,
    may_hang,
};
use parking_lot::Mutex;
use persistence::{Death, EventPosition, PlacedEvent, Scope, Store, WatchError};
use persistence_model::{BreakFailure, Event, Incarnation, LogTime, NodeId};
use smb_server::rate_limit::PerMinute;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{
    event_names::named_line,
    failover::{self, Failover, concerns, ms},
    failover_file::Stored,
    outage::Outage,
};
use crate::crashes;

/// Events that are kept.
const EVENTS_MAX: usize = 200;
/// Events of one kind and one second that are kept, so that a burst does not push out all others.
const BURST_MAX: usize = 10;
/// Failovers that are kept.
const FAILOVERS_MAX: usize = 50;
/// Seconds with events whose times are kept; the store keeps as many events.
const TIMES_MAX: usize = 65_536;
/// Pause between a change of the failovers and its write.
const SAVE_PAUSE: Duration = Duration::from_secs(1);
const LOSS_LINES_PER_MINUTE: u32 = 200;
/// A former leader that was alive this long after the next election did not end with its term.
const SUCCESSION_MAX: Duration = Duration::from_secs(2);
/// Between two looks for the first writes of clients that have come back.
const WRITES_PAUSE: Duration = Duration::from_millis(100);

/// What happens, as this node sees it.
pub struct FailoverHistory {
    kept: Mutex<Kept>,
    /// The position from which events are followed.
    from: EventPosition,
    /// The incarnations with which earlier processes of this node have crashed.
    crashed: BTreeSet<Incarnation>,
    /// The failovers have changed.
    changed: Notify,
    loss_lines: Mutex<PerMinute>,
}

#[derive(Default)]
struct Kept {
    /// The last event of each second that had any, with the time of its first one.
    times: VecDeque<(EventPosition, SystemTime)>,
    events: VecDeque<(SystemTime, RecentEvent)>,
    /// Oldest first.
    failovers: VecDeque<Failover>,
    /// The leader that was lost last.
    lost_leader: Option<LostLeader>,
    /// The last period in which this node did not serve.
    outage: Option<Outage>,
}

#[derive(Clone, Copy)]
struct LostLeader {
    node: NodeId,
    at: Instant,
    /// When another node, or the same one, was elected.
    succeeded: Option<Instant>,
}

impl LostLeader {
    /// When it ended, if it did so as the leader. `alive_until`: the latest that it can have run.
    fn end(self, alive_until: Instant) -> Option<Instant> {
        let has_outlived = (self.succeeded).is_some_and(|at| alive_until > at + SUCCESSION_MAX);
        (!has_outlived).then_some(self.at)
    }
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

impl FailoverHistory {
    /// Continues the failovers in the data directory. Call it before the store serves.
    #[must_use]
    pub fn open(store: &Store, data_dir: &Path) -> Self {
        let stored = Stored::read(data_dir, &store.cluster_id());
        let resume = |(ended, position, view)| {
            Failover::resume(
                view,
                position,
                (
                    Instant::now(),
                    unix_ms().cast_signed().saturating_sub(ended),
                ),
            )
        };
        let kept = Kept {
            failovers: stored.failovers.into_iter().map(resume).collect(),
            ..Kept::default()
        };
        Self {
            kept: kept.into(),
            from: store.events_end(),
            crashed: crashes::unreported(data_dir),
            changed: Notify::new(),
            loss_lines: PerMinute::new(LOSS_LINES_PER_MINUTE).into(),
        }
    }

    /// Writes the failovers after each change, also when the node stops.
    pub(super) async fn keep_saved(
        &self,
        store: &Store,
        data_dir: &Path,
        stop: &CancellationToken,
    ) {
        loop {
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                () = stop.cancelled() => return,
            }
            stop.run_until_cancelled(tokio::time::sleep(SAVE_PAUSE))
                .await;
            let (stored, data_dir) = (self.stored(store), data_dir.to_owned());
            if let Ok(Err(error)) = may_hang::start(move || stored.write(&data_dir)).await {
                tracing::warn!(%error, "the failover records were not written: check the data directory");
            }
        }
    }

    fn stored(&self, store: &Store) -> Stored {
        let (deaths, kept) = (store.deaths(), self.kept.lock());
        let entry = |it: &Failover| {
            (
                unix_ms().cast_signed() - it.ms(Instant::now()),
                it.position,
                it.view(&deaths),
            )
        };
        Stored {
            cluster: store.cluster_id(),

            failovers: kept.failovers.iter().map(entry).collect(),
        }
    }

    /// When this node saw an event, to within a second. None: before the node started.
    pub fn time_of(&self, position: EventPosition) -> Option<String> {
        let times = &self.kept.lock().times;
        let seen = times.get(times.partition_point(|(last, _)| *last < position));
        (position > self.from)
            .then(|| time_text(seen.map_or_else(SystemTime::now, |(_, time)| *time)))
    }

    /// The witness has told so many registrations of a node's end.
    pub fn notices_sent(&self, node: NodeId, incarnation: Incarnation, count: usize) {
        let now = Instant::now();
        let mut kept = self.kept.lock();
        let failover = kept.failover(node, incarnation, now);
        if failover.view.noticed_ms.is_none() {
            (failover.view.noticed_ms, failover.view.notices) = (Some(failover.ms(now)), count);
        }
    }

    pub(super) fn with_outage(&self, change: impl FnOnce(&mut Option<Outage>)) {
        change(&mut self.kept.lock().outage);
    }

    /// Follows events until it is dropped.
    pub(super) async fn follow(&self, store: &Store, current: &Current) {
        let mut events = store.watch(self.from, Scope::News);
        let mut leader = store.watch_leader();
        let mut known = store.leader();
        let mut last = known;
        loop {
            let waits_for_writes = self.kept.lock().waits_for_writes();
            tokio::select! {
                next = events.next() => match next {
                    Ok(placed) => self.note(store, &placed),
                    Err(WatchError::Gap { .. }) => {
                        tracing::info!("events were missed: the failover records of this node may be incomplete");
                    }
                    Err(WatchError::Stopped) => return,
                },
                changed = leader.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = store.leader();
                    self.leader_changed(known, now);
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

    fn leader_changed(&self, before: Option<NodeId>, after: Option<NodeId>) {
        let (now, lost) = (Instant::now(), &mut self.kept.lock().lost_leader);
        if let Some(node) = before.filter(|before| after != Some(*before)) {
            *lost = Some(LostLeader {
                node,
                at: now,
                succeeded: None,
            });
        }
        if let Some(lost) = lost.as_mut().filter(|_| after.is_some()) {
            lost.succeeded.get_or_insert(now);
        }
    }

    fn note(&self, store: &Store, placed: &PlacedEvent) {
        count(store.node(), &placed.event);
        self.kept.lock().reached(placed.position);
        let Some(line) = store.with_state(|records| named_line(records, placed)) else {
            return;
        };
        match &*placed.event {
            Event::NodeDown { node, incarnation } => self.node_down(store, *node, *incarnation),
            Event::OpenReclaimed { open, node } => {
                if let Some(from) = store.with_state(|records| records.reclaimed_from(*open)) {
                    let has_journal =
                        store.with_state(|it| it.journal_of(it.open(*open)?.file?).map(drop));
                    let way = has_journal.map_or("", |()| " through a failover journal");
                    self.change(placed.position, from, |failover| {
                        let client = line
                            .client
                            .clone()
                            .zip(line.user.clone())
                            .unwrap_or_default();
                        failover.returned(
                            client,
                            *node,
                            (*node == store.node()).then_some(*open),
                            Instant::now(),
                        );
                        add_file(
                            failover,
                            &line,
                            HandleOutcome::Kept,
                            format!("reclaimed at node {node}{way}"),
                        );
                    });
                }
            }
            Event::HandleLost(lost) => {
                self.change(
                    placed.position,
                    (
                        lost.client.node,
                        store.with_state(|it| it.disconnected_at(lost.open, lost.client.since)),
                    ),
                    |failover| {
                        add_file(failover, &line, HandleOutcome::Lost, lost.cause.to_string())
                    },
                );
                if let Some(left_out) = self.loss_lines.lock().take(Instant::now()) {
                    tracing::warn!(
                        persistent = lost.is_persistent,
                        left_out,
                        what = line.text,
                        "handle lost"
                    );
                }
            }
            _ => {}
        }
        self.kept.lock().keep(SystemTime::now(), line);
    }

    fn node_down(&self, store: &Store, node: NodeId, incarnation: Incarnation) {
        let (name, ended) = store.with_state(|records| {
            (
                records.node(node).map(|node| node.name.clone()),
                records.end_of(incarnation),
            )
        });
        let mut deaths = store.deaths().into_iter();
        let death = deaths.find(|it| (it.node, it.incarnation) == (node, incarnation));
        let (now, mut kept) = (Instant::now(), self.kept.lock());
        let alive_until = death.map_or(now, |it| it.last_seen.into_std());
        let lost = kept.lost_leader.take_if(|lost| lost.node == node);
        let lost = lost.and_then(|lost| lost.end(alive_until));
        let outage = kept
            .outage
            .as_ref()
            .and_then(|outage| outage.began_for((node, incarnation)));
        let failover = kept.failover(node, incarnation, now);
        // An earlier process has recorded it.
        if failover.view.log_time_ms.is_some() {
            return;
        }
        failover.view.last_seen_ms = lost.map(|at| failover.ms(at));
        let view = &mut failover.view;
        view.outage_ms = outage.map(|began| -ms(began.elapsed().unwrap_or_default()));
        view.name = name.unwrap_or_default();
        view.log_time_ms = ended.map(|time| time.0);
        view.is_complete = true;
        if self.crashed.contains(&incarnation) {
            "process_gone".clone_into(&mut view.cause);
        }
        self.changed.notify_one();
    }

    /// Changes the failover in which a handle was disconnected, if there is one.
    fn change(
        &self,
        position: EventPosition,
        from: (NodeId, LogTime),
        change: impl FnOnce(&mut Failover),
    ) {
        let failovers = &mut self.kept.lock().failovers;
        if let Some(failover) = failovers.iter_mut().find(|it| concerns(&it.view, from))
            && failover.position < position
        {
            failover.position = position;
            change(failover);
            self.changed.notify_one();
        }
    }

    fn look_for_writes(&self, current: &Current) {
        let Some(server) = current.read().clone() else {
            return;
        };
        let mut kept = self.kept.lock();
        let now = Instant::now();
        for failover in &mut kept.failovers {
            if failover.look_for_writes(now, |open| server.open(open)?.first_write.get().copied()) {
                self.changed.notify_one();
            }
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

fn add_file(failover: &mut Failover, line: &EventLine, outcome: HandleOutcome, reason: String) {
    failover::count(&mut failover.view, outcome, || {
        Some(FailoverFile {
            handle: line.open.clone()?,
            client: line.client.clone()?,
            user: line.user.clone()?,
            share: line.share_name.clone()?,
            path: line.path.clone()?,
            outcome,
            reason,
        })
    });
}

impl Kept {
    /// Adds an event. A repetition is only counted, and so is the rest of a burst.
    fn keep(&mut self, time: SystemTime, event: EventLine) {
        let is_alike = |(begun, known): &&(SystemTime, RecentEvent)| {
            known.event.kind == event.kind
                && time.duration_since(*begun).unwrap_or_default() < Duration::from_secs(1)
        };
        let burst = self.events.iter().rev().take_while(is_alike).count();
        if let Some((_, last)) = self.events.back_mut()
            && (burst >= BURST_MAX || (burst > 0 && last.event.text == event.text))
        {
            last.count += 1;
            return;
        }
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        let recent = RecentEvent {
            time: time_text(time),
            count: 1,
            event,
        };
        self.events.push_back((time, recent));
    }

    fn reached(&mut self, position: EventPosition) {
        match self.times.back_mut() {
            Some((last, time)) if time.elapsed().is_ok_and(|age| age.as_secs() == 0) => {
                *last = position
            }
            _ => self.times.push_back((position, SystemTime::now())),
        }
        if self.times.len() > TIMES_MAX {
            self.times.pop_front();
        }
    }

    /// The failover of an incarnation, which begins when it is first heard of.
    fn failover(&mut self, node: NodeId, incarnation: Incarnation, now: Instant) -> &mut Failover {
        let known = self
            .failovers
            .iter()
            .position(|known| (known.view.node, known.view.incarnation) == (node.0, incarnation.0));
        let at = known.unwrap_or_else(|| {
            if self.failovers.len() == FAILOVERS_MAX {
                // A node that keeps restarting must not push out the record of a loss.
                let mut older = self.failovers.iter().take(FAILOVERS_MAX / 2);
                let harmless = older.position(|it| it.view.lost == 0);
                self.failovers.remove(harmless.unwrap_or(0));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_one_second_keep_their_names_and_a_burst_is_counted() {
        let (mut kept, now) = (Kept::default(), SystemTime::now());
        let names = ["ann", "bob", "bob"].map(str::to_owned).into_iter();
        for text in names.chain((0..100).map(|number| number.to_string())) {
            let event = EventLine {
                text,
                ..EventLine::default()
            };
            kept.keep(now, event);
        }
        let lines = Vec::from_iter(
            kept.events
                .iter()
                .map(|(_, it)| (&*it.event.text, it.count)),
        );
        assert_eq!(lines[..2], [("ann", 1), ("bob", 2)]);
        assert_eq!(lines[BURST_MAX - 1..], [("7", 93)]);
    }

    #[test]
    fn a_leader_that_has_outlived_its_term_did_not_end_with_it() {
        let at = Instant::now();
        let later = |seconds| at + Duration::from_secs(seconds);
        let lost = LostLeader {
            node: NodeId(1),
            at,
            succeeded: Some(later(4)),
        };
        assert_eq!((lost.end(later(5)), lost.end(later(19))), (Some(at), None));
    }
}
