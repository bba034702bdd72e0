//! A leader grants leases over a network that delays and loses messages, while members restart.
//! Another node is elected, and must condemn no node whose lease still runs. There is no margin.

use persistence_model::Incarnation;
use raftstore::environment::Random;

use super::*;
use crate::liveness::lease_table::LeaseTable;

const LEASE_MS: u64 = 1000;
const ELECTED_MS: u64 = 2000;
const OLD_LEADER: u64 = 1;
const NEW_LEADER: u64 = 2;
const SEEDS: u64 = 4000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Plant {
    SkipsMajority,
    IgnoresRestart,
    ForgetsHeartbeats,
}

#[derive(Default)]
struct Member {
    started_ms: u64,
    /// When it got a request, and from whom.
    heard: Vec<(u64, u64)>,
    lease_end_ms: u64,
}

impl Member {
    fn report(&self, now_ms: u64, plant: Option<Plant>) -> Silences {
        let mut last = BTreeMap::new();
        let known = (self.heard.iter()).filter(|(at, _)| (self.started_ms..=now_ms).contains(at));
        for (at, from) in known {
            let silence = last.entry(*from).or_insert(u64::MAX);
            *silence = (now_ms - at).min(*silence);
        }
        let is_hidden = plant == Some(Plant::IgnoresRestart);
        let started_ms = if is_hidden {
            ELECTED_MS / 2
        } else {
            self.started_ms
        };
        Silences::new(now_ms.abs_diff(started_ms), last)
    }
}

/// What has happened under the old leader. After the election, no majority confirms it.
fn history(random: &mut Random, size: u64, plant: Option<Plant>) -> BTreeMap<u64, Member> {
    let mut members: BTreeMap<u64, Member> = (1..=size).map(|id| (id, Member::default())).collect();
    let voters = NEW_LEADER..=NEW_LEADER + size / 2;
    for _ in 0..random.below(12) {
        let (node, asked_ms) = (1 + random.below(size), 1000 + random.below(1200));
        let received_ms = asked_ms + random.below(100);
        let mut confirmations = 0;
        for (id, member) in &mut members {
            let arrived_ms = received_ms + random.below(100);
            if *id == OLD_LEADER {
                member.heard.push((received_ms, node));
                confirmations += 1;
            } else if !random.one_in(3) {
                if plant != Some(Plant::ForgetsHeartbeats) || random.one_in(2) {
                    member.heard.push((arrived_ms, OLD_LEADER));
                }
                let has_voted = arrived_ms >= ELECTED_MS && voters.contains(id);
                confirmations += u64::from(!has_voted);
            }
        }
        let end_ms = &mut members.entry(node).or_default().lease_end_ms;
        if 2 * confirmations > size {
            *end_ms = (asked_ms + LEASE_MS).max(*end_ms);
        }
    }
    for member in members.values_mut().filter(|_| random.one_in(4)) {
        member.started_ms = ELECTED_MS - 100;
    }
    members
}

/// Counts the nodes that are condemned too early, and those that the survey lets go sooner.
fn run(seed: u64, plant: Option<Plant>) -> (u64, u64) {
    let (mut random, size) = (Random::new(seed), 3 + 2 * (seed % 2));
    let members = history(&mut random, size, plant);
    let mut reports = BTreeMap::new();
    for (id, member) in &members {
        if *id == NEW_LEADER || random.one_in(2) {
            reports.insert(*id, member.report(ELECTED_MS + random.below(50), plant));
        }
    }
    let Some(Survey { answered, silence }) = Survey::of(&reports)
        .filter(|it| 2 * it.answered.len() > members.len() || plant == Some(Plant::SkipsMajority))
    else {
        return (0, 0);
    };
    let mut table = LeaseTable::new(1, LEASE_MS, 0, ELECTED_MS);
    table.follow(
        ELECTED_MS,
        (1..=size).map(|id| (NodeId(id), Incarnation(id))),
    );
    let (silence_ms, surveyed_ms) = (silence.as_millis().try_into().unwrap(), ELECTED_MS + 50);
    table.backdate(|id| !answered.contains(&id.0), silence_ms, surveyed_ms);
    let (mut early, mut sooner) = (0, 0);
    for now_ms in (surveyed_ms..ELECTED_MS + LEASE_MS).step_by(10) {
        table.confirm(now_ms);
        for verdict in table.find_silent(NodeId(NEW_LEADER), now_ms) {
            early += u64::from(now_ms < members[&verdict.node.0].lease_end_ms);
            sooner += 1;
        }
    }
    (early, sooner)
}

#[test]
fn no_node_is_condemned_while_a_lease_of_the_old_leader_runs() {
    let mut shortened = 0;
    for seed in 0..SEEDS {
        let (early, sooner) = run(seed, None);
        assert_eq!(early, 0, "seed {seed}");
        shortened += u64::from(sooner > 0);
    }
    assert!(shortened > SEEDS / 10, "{shortened}");
}

#[test]
fn each_premise_of_the_proof_is_needed() {
    for plant in [
        Plant::SkipsMajority,
        Plant::IgnoresRestart,
        Plant::ForgetsHeartbeats,
    ] {
        assert!(
            (0..SEEDS).any(|seed| run(seed, Some(plant)).0 > 0),
            "{plant:?}"
        );
    }
}
