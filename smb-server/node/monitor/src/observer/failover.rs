//! The end of one incarnation of a node, and how its clients came back.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant, SystemTime},
};

use admin_api::failovers::{FailoverFile, FailoverView, HandleOutcome, ReturnView};
use holdfast_base::clock::time_text;
use persistence::{Death, EventPosition};
use persistence_model::{Incarnation, LogTime, NodeId, OpenId};

/// Clients of one failover that are kept, and told.
const CLIENTS_MAX: usize = 50;
/// Handles of one client that are looked at for its first write.
const HANDLES_MAX: usize = 64;
/// A client that has not written by then may not want to.
const WRITE_MAX: Duration = Duration::from_secs(120);

/// Files of one failover that are kept.
const FILES_MAX: usize = 200;

pub(super) struct Failover {
    pub(super) view: FailoverView,
    /// The last event that it includes. A restart may apply that event again.
    pub(super) position: EventPosition,
    /// A moment of this process, and its time in the view.
    anchor: (Instant, i64),
    /// By the index of a client: its handles at this node through which it may write.
    unwritten: BTreeMap<usize, Vec<OpenId>>,
}

/// Ports change with every connection, so they do not tell clients apart.
fn is_same(one: &ReturnView, other: &ReturnView) -> bool {
    let [first, second] = [one, other].map(|it| {
        (
            it.client.rsplit_once(':').map(|(host, _)| host),
            &it.user,
            it.node,
        )
    });
    first == second
}

pub(super) fn ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl Failover {
    pub(super) fn new(node: NodeId, incarnation: Incarnation, ended: Instant) -> Self {
        let view = FailoverView {
            node: node.0,
            incarnation: incarnation.0,
            ended: time_text(SystemTime::now()),
            cause: "stopped".to_owned(),
            ..FailoverView::default()
        };
        Self::resume(view, EventPosition::START, (ended, 0))
    }

    /// Continues a record, which an earlier process may have written.
    pub(super) const fn resume(
        view: FailoverView,
        position: EventPosition,
        anchor: (Instant, i64),
    ) -> Self {
        Self {
            view,
            position,
            anchor,
            unwritten: BTreeMap::new(),
        }
    }

    /// A moment as a time in the view.
    pub(super) fn ms(&self, at: Instant) -> i64 {
        let (anchor, anchor_ms) = self.anchor;
        anchor_ms + ms(at.saturating_duration_since(anchor))
            - ms(anchor.saturating_duration_since(at))
    }

    /// A client has taken a handle back. `here`: it is served by this node.
    pub(super) fn returned(
        &mut self,
        (client, user): (String, String),
        node: NodeId,
        here: Option<OpenId>,
        now: Instant,
    ) {
        let now = self.ms(now);
        let new = ReturnView {
            client,
            user,
            node: node.0,
            first_ms: now,
            ..ReturnView::default()
        };
        let clients = &mut self.view.clients;
        let index = clients
            .iter()
            .position(|known| is_same(known, &new))
            .unwrap_or(clients.len());
        if index >= CLIENTS_MAX {
            return;
        }
        clients.resize(clients.len().max(index + 1), new);
        let client = &mut clients[index];
        client.handles += 1;
        client.last_ms = now;
        if let Some(open) =
            here.filter(|_| client.handles <= HANDLES_MAX && client.write_ms.is_none())
        {
            self.unwritten.entry(index).or_default().push(open);
        }
    }

    pub(super) fn waits_for_writes(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// `first_write` tells when a handle was first written through. True: a write was found.
    pub(super) fn look_for_writes(
        &mut self,
        now: Instant,
        first_write: impl Fn(OpenId) -> Option<Instant>,
    ) -> bool {
        let (now, mut is_found) = (self.ms(now), false);
        for (index, opens) in std::mem::take(&mut self.unwritten) {
            let write = opens
                .iter()
                .filter_map(|open| first_write(*open))
                .min()
                .map(|at| self.ms(at));
            let client = &mut self.view.clients[index];
            client.write_ms = write;
            is_found |= write.is_some();
            if write.is_none() && now - client.last_ms < ms(WRITE_MAX) {
                self.unwritten.insert(index, opens);
            }
        }
        is_found
    }

    /// The record, with what this node's failure detector knows.
    pub(super) fn view(&self, deaths: &[Death]) -> FailoverView {
        let mut view = self.view.clone();
        if let Some(death) = deaths
            .iter()
            .find(|death| (death.node.0, death.incarnation.0) == (view.node, view.incarnation))
        {
            view.cause = if death.is_process_gone {
                "process_gone"
            } else {
                "silent"
            }
            .to_owned();
            view.last_seen_ms = view
                .last_seen_ms
                .into_iter()
                .chain([self.ms(death.last_seen.into_std())])
                .min();
            view.detected_ms = Some(self.ms(death.found.into_std()));
        }
        view
    }
}

/// Tells whether a handle had been disconnected from the failover's node by the time of its end.
/// The handle belongs to the oldest such failover.
pub(super) fn concerns(failover: &FailoverView, (node, since): (NodeId, LogTime)) -> bool {
    failover.node == node.0 && failover.log_time_ms.is_some_and(|ended| since.0 <= ended)
}

/// Counts a handle, and lists it unless the list is full of outcomes that are at least as bad.
pub(super) fn count(
    failover: &mut FailoverView,
    outcome: HandleOutcome,
    file: impl FnOnce() -> Option<FailoverFile>,
) {
    match outcome {
        HandleOutcome::Lost => failover.lost += 1,
        HandleOutcome::Waiting => failover.waiting += 1,
        HandleOutcome::Kept => failover.kept += 1,
    }
    list(&mut failover.files, outcome, file);
}

fn list(
    files: &mut Vec<FailoverFile>,
    outcome: HandleOutcome,
    file: impl FnOnce() -> Option<FailoverFile>,
) {
    let index = files.partition_point(|known| known.outcome <= outcome);
    if index < FILES_MAX
        && let Some(file) = file()
    {
        files.insert(index, file);
        files.truncate(FILES_MAX);
    }
}

/// A node marks its service this often, so a shorter outage may be an ordinary failover.
const OUTAGE_MIN_MS: i64 = 8000;

/// Lets a failover in which no node served begin with that outage.
pub(super) fn count_from_outage(failover: &mut FailoverView) {
    let last_seen = failover.last_seen_ms.unwrap_or(0);
    if let Some(began) = failover
        .outage_ms
        .filter(|began| *began < last_seen - OUTAGE_MIN_MS)
    {
        failover.last_seen_ms = Some(began);
        "cluster_down".clone_into(&mut failover.cause);
    }
}

/// Adds what another node has seen of the same failover.
pub(super) fn merge(into: &mut FailoverView, other: FailoverView) {
    let earliest = |a: Option<i64>, b: Option<i64>| a.into_iter().chain(b).min();
    into.last_seen_ms = earliest(into.last_seen_ms, other.last_seen_ms);
    into.detected_ms = earliest(into.detected_ms, other.detected_ms);
    into.noticed_ms = earliest(into.noticed_ms, other.noticed_ms);
    into.outage_ms = into.outage_ms.zip(other.outage_ms).map(|(a, b)| a.max(b));
    into.notices += other.notices;
    into.log_time_ms = into.log_time_ms.or(other.log_time_ms);
    into.is_complete |= other.is_complete;
    into.name = other.name.max(std::mem::take(&mut into.name));
    let known: BTreeSet<String> = into.files.iter().map(|file| file.handle.clone()).collect();
    for file in other
        .files
        .into_iter()
        .filter(|file| !known.contains(&file.handle))
    {
        list(&mut into.files, file.outcome, || Some(file));
    }
    let listed = |outcome| {
        into.files
            .iter()
            .filter(|file| file.outcome == outcome)
            .count()
    };
    into.kept = into.kept.max(other.kept).max(listed(HandleOutcome::Kept));
    into.lost = into.lost.max(other.lost).max(listed(HandleOutcome::Lost));
    if other.detected_ms.is_some() || into.cause == "stopped" {
        into.cause = other.cause;
    }
    for client in other.clients {
        match into
            .clients
            .iter_mut()
            .find(|known| is_same(known, &client))
        {
            // Every node hears of the return; the one that serves the client sees it write.
            Some(known) if client.write_ms.is_some() => *known = client,
            Some(_) => {}
            None => into.clients.push(client),
        }
    }
    into.clients.sort_by_key(|client| client.first_ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> (String, String) {
        ("192.0.2.7:50000".to_owned(), "ann".to_owned())
    }

    #[test]
    fn what_two_nodes_have_seen_is_one_story() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let (dead, incarnation) = (NodeId(2), Incarnation(5));
        let death = Death {
            node: dead,
            incarnation,
            is_process_gone: true,
            last_seen: at(0).into(),
            found: at(5).into(),
        };
        let mut one = Failover::new(dead, incarnation, at(30));
        one.returned(client(), NodeId(3), None, at(230));
        let mut other = Failover::new(dead, incarnation, at(31));
        (other.view.noticed_ms, other.view.notices) = (Some(other.ms(at(32))), 4);
        other.returned(client(), NodeId(3), Some(OpenId(7)), at(231));
        assert!(other.waits_for_writes() && !one.waits_for_writes());
        other.look_for_writes(at(300), |open| (open == OpenId(7)).then(|| at(281)));
        assert!(!other.waits_for_writes(), "the first write is known");

        let mut view = one.view(&[death]);
        merge(&mut view, other.view(&[]));
        assert_eq!(view.cause, "process_gone");
        assert_eq!(
            (view.last_seen_ms, view.detected_ms, view.noticed_ms),
            (Some(-30), Some(-25), Some(1))
        );
        assert_eq!((view.notices, view.clients.len()), (4, 1));
        let back = &view.clients[0];
        assert_eq!((back.first_ms, back.write_ms), (200, Some(250)));
    }

    #[test]
    fn a_full_list_still_takes_a_lost_file() {
        let mut view = FailoverView::default();
        for outcome in [HandleOutcome::Kept; 2 * FILES_MAX]
            .into_iter()
            .chain([HandleOutcome::Lost])
        {
            let (handle, client, user, share, path, reason) = Default::default();
            count(&mut view, outcome, || {
                Some(FailoverFile {
                    handle,
                    client,
                    user,
                    share,
                    path,
                    outcome,
                    reason,
                })
            });
        }
        assert_eq!(
            (view.kept, view.lost, view.files.len()),
            (2 * FILES_MAX, 1, FILES_MAX)
        );
        assert_eq!(view.files[0].outcome, HandleOutcome::Lost);
    }
}
