//! The leases granted to nodes, and the nodes that have been silent for too long. Pure: time is an
//! argument.
//!
//! Lives in the memory of the node that has authority, and begins anew with every authority. Every
//! node counts as renewed when it begins, because an earlier authority may have renewed any lease
//! up to that moment, but not after it (it asks a quorum each time). A survey can move that moment
//! back. Silence counts only while a quorum answers, and a verdict that rests on silence is
//! withdrawn when the node answers or the quorum does not. Knows nothing of sockets, of why a node
//! is silent or applies nothing, or of how its death is announced.

use std::collections::BTreeMap;

use persistence_model::{Incarnation, NodeId};

use crate::liveness::progress::Progress;

/// For so many leases after its first refusal, a stalled node that keeps asking is not silent.
const REFUSAL_LEASES: u64 = 3;

/// The leases of one authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseTable {
    authority: u64,
    lease_ms: u64,
    margin_ms: u64,
    /// When a quorum last confirmed this authority.
    confirmed_ms: u64,
    /// How many verdicts were made.
    verdicts: u64,
    nodes: BTreeMap<NodeId, Given>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Given {
    incarnation: Incarnation,
    /// Its silence counts from here. No lease was granted later.
    renewed_ms: u64,
    standing: Standing,
    progress: Progress,
    /// Since then its renewals are refused because it applies nothing.
    refused_ms: Option<u64>,
    /// Its last renewal under this authority was granted, and it has not been silent since.
    is_well: bool,
    /// It was live when this authority began, and its silence has not been restarted since.
    is_inherited: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Alive,
    /// To be fenced, by the verdict of this number.
    Silent(u64),
    /// Its death is decided for good.
    Dead,
}

impl Given {
    /// A node that has received its refusal asks no more, and needs time to stop by itself. One that
    /// asks again has missed the answer, so that time begins again.
    fn asks(&mut self, now_ms: u64, lease_ms: u64) {
        let refused_for = self
            .refused_ms
            .map_or(0, |since| now_ms.saturating_sub(since));
        if refused_for <= REFUSAL_LEASES * lease_ms {
            self.restart_silence(now_ms);
        }
    }

    /// Counts its silence from now on, and withdraws a verdict that rests on earlier silence.
    fn restart_silence(&mut self, now_ms: u64) {
        (self.renewed_ms, self.is_inherited) = (self.renewed_ms.max(now_ms), false);
        if self.standing != Standing::Dead {
            self.standing = Standing::Alive;
        }
    }
}

/// The finding that a node has been silent for longer than its lease. It may be withdrawn until
/// [`LeaseTable::carry_out`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) authority: u64,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    number: u64,
}

/// How far a node and the log are when the node asks for its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The last entry that the node has applied.
    pub(crate) applied: u64,
    /// The last one that it should apply.
    pub(crate) log: u64,
}

/// The answer to a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The lease runs on.
    Granted,
    /// The node answers, but applies nothing: its lease runs out.
    Stalled,
    /// That incarnation has ended, or its death has been decided.
    Over,
}

impl LeaseTable {
    /// Begins with a new authority.
    pub(crate) fn new(authority: u64, lease_ms: u64, margin_ms: u64, now_ms: u64) -> Self {
        Self {
            authority,
            lease_ms,
            margin_ms,
            confirmed_ms: now_ms,
            verdicts: 0,
            nodes: BTreeMap::new(),
        }
    }

    /// When a node's lease has certainly ended, unless it renews it.
    fn silent_after_ms(&self, given: &Given) -> u64 {
        let end_ms = given.renewed_ms.saturating_add(self.lease_ms);
        end_ms.saturating_add(self.margin_ms)
    }

    pub(crate) fn authority(&self) -> u64 {
        self.authority
    }
    /// Follows the records: these incarnations count now, and no others. A new one counts as
    /// renewed just now.
    pub(crate) fn follow(
        &mut self,
        now_ms: u64,
        live: impl IntoIterator<Item = (NodeId, Incarnation)>,
    ) {
        let mut before = std::mem::take(&mut self.nodes);
        let is_inherited = before.is_empty();
        for (node, incarnation) in live {
            let given = before
                .remove(&node)
                .filter(|given| given.incarnation == incarnation);
            self.nodes.insert(
                node,
                given.unwrap_or(Given {
                    incarnation,
                    renewed_ms: now_ms,
                    standing: Standing::Alive,
                    progress: Progress::default(),
                    refused_ms: None,
                    is_well: false,
                    is_inherited,
                }),
            );
        }
    }

    /// Tells whether a living node has not asked for its lease under this authority.
    pub(crate) fn has_inherited(&self) -> bool {
        let mut all = self.nodes.values();
        all.any(|given| given.is_inherited && given.standing == Standing::Alive)
    }

    /// No earlier authority has renewed these nodes for `silence_ms`. A longer silence than a lease
    /// is ignored: then all nodes may have been stopped or cut off, and need time to come back.
    pub(crate) fn backdate(
        &mut self,
        is_meant: impl Fn(NodeId) -> bool,
        silence_ms: u64,
        now_ms: u64,
    ) {
        if silence_ms > self.lease_ms + self.margin_ms {
            return;
        }
        for (node, given) in &mut self.nodes {
            if given.is_inherited && is_meant(*node) {
                given.renewed_ms = given.renewed_ms.min(now_ms.saturating_sub(silence_ms));
            }
        }
    }

    /// A quorum has confirmed this authority just now. After a time without one, nodes may have
    /// been silent because the network was down for all, or this process was stopped: all get
    /// another lease.
    pub(crate) fn confirm(&mut self, now_ms: u64) {
        if !self.has_quorum(now_ms) {
            self.nodes
                .values_mut()
                .for_each(|given| given.restart_silence(now_ms));
        }
        self.confirmed_ms = self.confirmed_ms.max(now_ms);
    }

    fn has_quorum(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.confirmed_ms) <= self.lease_ms / 2
    }

    /// Tells whether a quorum has to be asked, because no renewal has done so lately.
    pub(crate) fn needs_confirmation(&self, own: NodeId, now_ms: u64) -> bool {
        self.nodes.keys().any(|node| *node != own)
            && now_ms.saturating_sub(self.confirmed_ms) >= self.lease_ms / 4
    }

    /// A node's request for its lease has arrived: it is not silent, whatever comes of the request.
    pub(crate) fn heard(&mut self, node: NodeId, incarnation: Incarnation, now_ms: u64) {
        let lease_ms = self.lease_ms;
        if let Some(given) = self.given(node, incarnation) {
            given.asks(now_ms, lease_ms);
        }
    }

    fn given(&mut self, node: NodeId, incarnation: Incarnation) -> Option<&mut Given> {
        self.nodes
            .get_mut(&node)
            .filter(|given| given.incarnation == incarnation && given.standing != Standing::Dead)
    }

    /// A node asks for its lease. The caller has made sure, after the question arrived, that this
    /// authority still stands. `None` as position: the node that has authority, or one that does
    /// not say how far it is.
    pub(crate) fn renew(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        position: Option<Position>,
        now_ms: u64,
    ) -> Renewal {
        self.confirm(now_ms);
        let lease_ms = self.lease_ms;
        let Some(given) = self.given(node, incarnation) else {
            return Renewal::Over;
        };
        let stalled_ms = position.map_or(0, |Position { applied, log }| {
            given.progress.update(applied, log, now_ms, lease_ms / 2)
        });
        let is_stalled = stalled_ms > lease_ms;
        given.refused_ms = is_stalled.then(|| given.refused_ms.unwrap_or(now_ms));
        given.is_well = !is_stalled;
        given.asks(now_ms, lease_ms);
        if is_stalled {
            Renewal::Stalled
        } else {
            Renewal::Granted
        }
    }

    /// Decides the death of this incarnation: from now on it gets no lease. Says whether that is
    /// news.
    pub(crate) fn condemn(&mut self, node: NodeId, incarnation: Incarnation) -> bool {
        let given = self.given(node, incarnation);
        given.map(|given| given.standing = Standing::Dead).is_some()
    }

    /// New verdicts on the nodes whose lease has certainly ended. `own` is never silent.
    pub(crate) fn find_silent(&mut self, own: NodeId, now_ms: u64) -> Vec<Verdict> {
        if !self.has_quorum(now_ms) {
            return Vec::new();
        }
        let is_silent = |(node, given): &(&NodeId, &Given)| {
            **node != own
                && given.standing == Standing::Alive
                && now_ms > self.silent_after_ms(given)
        };
        let silent = self.nodes.iter().filter(is_silent);
        let silent: Vec<NodeId> = silent.map(|(node, _)| *node).collect();
        for (_, given) in (self.nodes.iter_mut()).filter(|(node, _)| silent.contains(node)) {
            self.verdicts += 1;
            (given.standing, given.is_well) = (Standing::Silent(self.verdicts), false);
        }
        let verdict = |node| self.verdict_on(node);
        silent.into_iter().filter_map(verdict).collect()
    }

    /// The verdict on a node that is neither withdrawn nor carried out.
    pub(crate) fn verdict_on(&self, node: NodeId) -> Option<Verdict> {
        let given = self.nodes.get(&node)?;
        let Standing::Silent(number) = given.standing else {
            return None;
        };
        Some(Verdict {
            authority: self.authority,
            node,
            incarnation: given.incarnation,
            number,
        })
    }

    /// Tells whether a verdict may be acted on now.
    pub(crate) fn stands(&self, verdict: Verdict, now_ms: u64) -> bool {
        self.has_quorum(now_ms) && self.verdict_on(verdict.node) == Some(verdict)
    }

    /// Makes a verdict final, if it stands.
    pub(crate) fn carry_out(&mut self, verdict: Verdict, now_ms: u64) -> bool {
        self.stands(verdict, now_ms) && self.condemn(verdict.node, verdict.incarnation)
    }

    /// Tells whether a node has renewed its lease under this authority, and not been silent since.
    pub(crate) fn is_well(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|given| given.is_well)
    }

    /// The nodes that have not renewed for more than half a lease.
    pub(crate) fn overdue(&self, own: NodeId, now_ms: u64) -> Vec<NodeId> {
        let late = |given: &Given| {
            given.standing != Standing::Dead
                && now_ms.saturating_sub(given.renewed_ms) > self.lease_ms / 2
        };
        self.nodes
            .iter()
            .filter(|(node, given)| **node != own && late(given))
            .map(|(node, _)| *node)
            .collect()
    }

    /// When to look again at the latest.
    pub(crate) fn next_look_ms(&self, own: NodeId, now_ms: u64) -> u64 {
        let regular = now_ms.saturating_add(self.lease_ms / 4);
        if !self.has_quorum(now_ms) {
            return regular;
        }
        let others = || self.nodes.iter().filter(|(node, _)| **node != own);
        let ends = others()
            .filter(|(_, given)| given.standing == Standing::Alive)
            .map(|(_, given)| self.silent_after_ms(given).saturating_add(1));
        // Early enough to ask a quorum before its last answer is too old.
        let confirmation = others()
            .next()
            .map(|_| self.confirmed_ms.saturating_add(self.lease_ms / 3))
            .filter(|due| *due > now_ms);
        ends.chain(confirmation)
            .fold(regular, u64::min)
            .max(now_ms.saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: NodeId = NodeId(1);
    const A: (NodeId, Incarnation) = (NodeId(2), Incarnation(12));
    const B: (NodeId, Incarnation) = (NodeId(3), Incarnation(13));

    fn table() -> LeaseTable {
        let mut table = LeaseTable::new(77, 2000, 200, 1000);
        table.follow(1000, [(OWN, Incarnation(11)), A, B]);
        table
    }

    #[test]
    fn a_survey_shortens_only_the_leases_of_earlier_authorities() {
        let mut table = table();
        table.heard(B.0, B.1, 1000);
        table.backdate(|_| true, 2201, 1500);
        table.backdate(|node| node != A.0, 1400, 1500);
        table.backdate(|_| true, 1200, 1500);
        assert_eq!(look_until(&mut table, 1500, 2500), []);
        assert_eq!(look_until(&mut table, 2500, 2501), [A]);
        assert_eq!(look_until(&mut table, 2501, 3200), []);
    }

    /// Looks often enough, as the failure detector does, and returns all that are condemned on the
    /// way.
    fn look_until(table: &mut LeaseTable, from_ms: u64, to_ms: u64) -> Vec<(NodeId, Incarnation)> {
        let mut all = Vec::new();
        let mut now_ms = from_ms;
        while now_ms < to_ms {
            now_ms = table.next_look_ms(OWN, now_ms).min(to_ms);
            table.confirm(now_ms);
            let silent = table.find_silent(OWN, now_ms).into_iter();
            all.extend(silent.map(|verdict| (verdict.node, verdict.incarnation)));
        }
        all
    }

    #[test]
    fn a_new_authority_waits_one_lease_for_everybody() {
        let mut table = table();
        assert_eq!(look_until(&mut table, 1000, 3200), []);
        assert_eq!(look_until(&mut table, 3200, 3201), [A, B]);
    }

    #[test]
    fn who_renews_lives_and_who_is_condemned_gets_nothing() {
        let mut table = table();
        assert_eq!(look_until(&mut table, 1000, 2500), []);
        assert_eq!(table.renew(A.0, A.1, None, 2500), Renewal::Granted);
        assert_eq!(table.renew(B.0, Incarnation(12), None, 2500), Renewal::Over);
        assert_eq!(table.overdue(OWN, 2600), [B.0]);
        assert_eq!(look_until(&mut table, 2500, 4000), [B]);
        assert!(table.carry_out(table.verdict_on(B.0).unwrap(), 4000));
        assert_eq!(table.renew(B.0, B.1, None, 4000), Renewal::Over);
        assert!(!table.condemn(B.0, B.1));
        assert!(table.condemn(A.0, A.1));
        assert_eq!(table.renew(A.0, A.1, None, 4001), Renewal::Over);
        assert_eq!(
            table.renew(NodeId(9), Incarnation(1), None, 4001),
            Renewal::Over
        );
    }

    #[test]
    fn who_applies_nothing_loses_its_lease_and_dies_of_it() {
        let mut table = LeaseTable::new(77, 2000, 200, 1000);
        table.follow(1000, [(OWN, Incarnation(11)), A]);
        let mut renew = |applied, log, now_ms| {
            assert_eq!(table.find_silent(OWN, now_ms), []);
            let position = Some(Position { applied, log });
            table.renew(A.0, A.1, position, now_ms)
        };
        for now_ms in (1000..9000).step_by(500) {
            assert_eq!(renew(now_ms, now_ms + 900, now_ms), Renewal::Granted);
        }
        assert_eq!(renew(9000, 9001, 9000), Renewal::Granted);
        assert_eq!(renew(9000, 9001, 10_000), Renewal::Granted);
        assert_eq!(renew(9000, 9001, 10_500), Renewal::Granted);
        assert_eq!(renew(9000, 9001, 11_000), Renewal::Granted);
        assert_eq!(renew(9000, 9001, 11_400), Renewal::Stalled);
        // The answers are lost. The last request that counts is that at 17,400.
        for now_ms in (11_900..=18_400).step_by(500) {
            assert_eq!(renew(9000, 9001, now_ms), Renewal::Stalled);
        }
        assert_eq!(look_until(&mut table, 18_400, 19_600), []);
        table.heard(A.0, A.1, 19_600);
        assert_eq!(look_until(&mut table, 19_600, 19_601), [A]);
    }

    #[test]
    fn a_new_incarnation_begins_without_the_sentence_of_the_old_one() {
        let mut table = table();
        assert!(table.condemn(A.0, A.1));
        table.follow(5000, [(OWN, Incarnation(11)), (A.0, Incarnation(20))]);
        assert_eq!(table.renew(A.0, A.1, None, 5000), Renewal::Over);
        assert_eq!(
            table.renew(A.0, Incarnation(20), None, 5000),
            Renewal::Granted
        );
        assert!(!table.condemn(A.0, A.1));
        assert_eq!(table.renew(B.0, B.1, None, 5000), Renewal::Over);
    }

    #[test]
    fn a_look_that_comes_too_late_condemns_nobody() {
        let mut table = table();
        assert_eq!(table.find_silent(OWN, 60_000), []);
        table.confirm(60_000);
        assert_eq!(look_until(&mut table, 60_000, 62_200), []);
        assert_eq!(look_until(&mut table, 62_200, 62_201), [A, B]);
    }

    #[test]
    fn a_node_that_answers_before_its_fence_has_succeeded_keeps_its_lease() {
        let mut table = table();
        assert_eq!(look_until(&mut table, 1000, 3300), [A, B]);
        let (a, b) = (
            table.verdict_on(A.0).unwrap(),
            table.verdict_on(B.0).unwrap(),
        );
        table.heard(A.0, A.1, 3300);
        assert!(!table.stands(a, 3300) && !table.carry_out(a, 3300));
        assert!(table.stands(b, 3300));
        assert_eq!(table.renew(B.0, B.1, None, 3300), Renewal::Granted);
        assert!(table.is_well(B.0) && !table.carry_out(b, 3300));
        // A later verdict does not revive the earlier one.
        assert_eq!(look_until(&mut table, 3300, 5501), [A, B]);
        assert!(!table.stands(a, 5501) && !table.is_well(B.0));
    }

    #[test]
    fn a_verdict_ends_with_its_quorum_and_silence_is_counted_again() {
        let mut table = table();
        assert_eq!(look_until(&mut table, 1000, 3300), [A, B]);
        let verdict = table.verdict_on(A.0).unwrap();
        assert!(table.stands(verdict, 4300));
        assert!(!table.stands(verdict, 4301) && !table.carry_out(verdict, 4301));
        assert!(table.needs_confirmation(OWN, 4301));
        table.confirm(4400);
        assert!(!table.stands(verdict, 4400));
        assert_eq!(look_until(&mut table, 4400, 6600), []);
        assert_eq!(look_until(&mut table, 6600, 6601), [A, B]);
    }

    #[test]
    fn a_node_that_is_alone_asks_no_quorum() {
        let mut table = LeaseTable::new(77, 2000, 200, 1000);
        table.follow(1000, [(OWN, Incarnation(11))]);
        assert!(!table.needs_confirmation(OWN, 9000));
        assert_eq!(table.next_look_ms(OWN, 1500), 2000);
    }

    #[test]
    fn following_the_same_lives_keeps_their_times() {
        let mut table = table();
        let before = table.clone();
        table.follow(9000, [(OWN, Incarnation(11)), A, B]);
        assert_eq!(table, before);
        assert_eq!(table.authority(), 77);
    }
}
