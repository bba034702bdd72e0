//! The end of one incarnation of a node, and how its clients came back.

use std::time::{Duration, Instant, SystemTime};

use admin_api::failovers::{FailoverView, ReturnView};
use holdfast_base::clock::time_text;
use persistence::Death;
use persistence_model::{Incarnation, NodeId, OpenId};

/// Clients of one failover that are kept, and told.
const CLIENTS_MAX: usize = 50;
/// Handles of one client that are looked at for its first write.
const HANDLES_MAX: usize = 64;
/// A client that has not written by then may not want to.
const WRITE_MAX: Duration = Duration::from_secs(120);

pub(super) struct Failover {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// Its end was declared.
    pub(super) ended: Instant,
    time: SystemTime,
    /// It led, and its connection ended then.
    pub(super) leader_lost: Option<Instant>,
    /// This node has not served since then.
    pub(super) outage: Option<SystemTime>,
    /// The witness has told so many registrations.
    pub(super) notices: Option<(Instant, usize)>,
    clients: Vec<Client>,
}

struct Client {
    client: String,
    user: String,
    node: NodeId,
    handles: usize,
    first: Instant,
    last: Instant,
    write: Option<Instant>,
    /// Handles at this node through which it may write.
    here: Vec<OpenId>,
}

/// Who is at an address: ports change with every connection.
fn host(client: &str) -> &str {
    client.rsplit_once(':').map_or(client, |(host, _)| host)
}

impl Failover {
    pub(super) fn new(node: NodeId, incarnation: Incarnation, ended: Instant) -> Self {
        Self {
            node,
            incarnation,
            ended,
            time: SystemTime::now(),
            leader_lost: None,
            outage: None,
            notices: None,
            clients: Vec::new(),
        }
    }

    /// A client has taken a handle back. `here`: it is served by this node.
    pub(super) fn returned(
        &mut self,
        (client, user): (String, String),
        node: NodeId,
        here: Option<OpenId>,
        now: Instant,
    ) {
        let is_same = |known: &&mut Client| {
            host(&known.client) == host(&client) && known.user == user && known.node == node
        };
        let known = self.clients.iter_mut().find(is_same);
        if let Some(known) = known {
            known.handles += 1;
            known.last = now;
            if known.here.len() < HANDLES_MAX {
                known.here.extend(here);
            }
        } else if self.clients.len() < CLIENTS_MAX {
            self.clients.push(Client {
                client,
                user,
                node,
                handles: 1,
                first: now,
                last: now,
                write: None,
                here: here.into_iter().collect(),
            });
        }
    }

    pub(super) fn waits_for_writes(&self) -> bool {
        self.clients.iter().any(|client| !client.here.is_empty())
    }

    /// `first_write` tells when a handle was first written through, if it is open.
    pub(super) fn look_for_writes(
        &mut self,
        now: Instant,
        first_write: impl Fn(OpenId) -> Option<Option<Instant>>,
    ) {
        for client in &mut self.clients {
            let writes = client.here.iter().filter_map(|open| first_write(*open)?);
            client.write = writes.min();
            let is_over = now.saturating_duration_since(client.last) > WRITE_MAX;
            if client.write.is_some() || is_over {
                client.here.clear();
            }
        }
    }

    pub(super) fn view(&self, deaths: &[Death]) -> FailoverView {
        let death = deaths
            .iter()
            .find(|death| (death.node, death.incarnation) == (self.node, self.incarnation));
        let seen = death.map(|death| death.last_seen.into_std());
        let cause = match death {
            Some(death) if death.is_process_gone => "process_gone",
            Some(_) => "silent",
            None => "stopped",
        };
        let clients = self.clients.iter().map(|client| ReturnView {
            client: client.client.clone(),
            user: client.user.clone(),
            node: client.node.0,
            handles: client.handles,
            first_ms: self.ms(client.first),
            last_ms: self.ms(client.last),
            write_ms: client.write.map(|at| self.ms(at)),
        });
        FailoverView {
            node: self.node.0,
            incarnation: self.incarnation.0,
            ended: time_text(self.time),
            cause: cause.to_owned(),
            last_seen_ms: seen
                .into_iter()
                .chain(self.leader_lost)
                .min()
                .map(|at| self.ms(at)),
            outage_ms: self.outage.map(|began| {
                let before = self.time.duration_since(began).unwrap_or_default();
                -i64::try_from(before.as_millis()).unwrap_or(i64::MAX)
            }),
            detected_ms: death.map(|death| self.ms(death.found.into_std())),
            noticed_ms: self.notices.map(|(at, _)| self.ms(at)),
            notices: self.notices.map_or(0, |(_, count)| count),
            clients: clients.collect(),
            missing_nodes: Vec::new(),
        }
    }

    /// A moment, as others understand it.
    fn ms(&self, at: Instant) -> i64 {
        let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        match at.checked_duration_since(self.ended) {
            Some(after) => ms(after),
            None => -ms(self.ended.saturating_duration_since(at)),
        }
    }
}

/// A node marks its service this often, so a shorter outage may be an ordinary failover.
const OUTAGE_MIN_MS: i64 = 8000;

/// Lets a failover in which no node served begin with that outage.
pub fn count_from_outage(failover: &mut FailoverView) {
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
pub fn merge(into: &mut FailoverView, other: FailoverView) {
    let earliest = |a: Option<i64>, b: Option<i64>| a.into_iter().chain(b).min();
    into.last_seen_ms = earliest(into.last_seen_ms, other.last_seen_ms);
    into.detected_ms = earliest(into.detected_ms, other.detected_ms);
    into.noticed_ms = earliest(into.noticed_ms, other.noticed_ms);
    into.outage_ms = into.outage_ms.zip(other.outage_ms).map(|(a, b)| a.max(b));
    into.notices += other.notices;
    if other.cause != "stopped" {
        into.cause = other.cause;
    }
    for client in other.clients {
        let is_same = |known: &&mut ReturnView| {
            host(&known.client) == host(&client.client)
                && known.user == client.user
                && known.node == client.node
        };
        match into.clients.iter_mut().find(is_same) {
            // Every node hears of the return; the one that serves the client sees it write.
            Some(known) => known.write_ms = known.write_ms.or(client.write_ms),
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
        other.notices = Some((at(32), 4));
        other.returned(client(), NodeId(3), Some(OpenId(7)), at(231));
        assert!(other.waits_for_writes() && !one.waits_for_writes());
        other.look_for_writes(at(300), |open| Some((open == OpenId(7)).then(|| at(281))));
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
}
