//! What must hold at the end: each file's history is linearizable, no client had a file written or
//! read under its write cache, and nothing is left open.

use super::super::verdict::Verdict;
use super::super::world::World;
use super::Service;
use crate::checker::linear::file::{File, Files, Input, Output};
use crate::checker::linear::{Operation, Verdict as Linear, check};
use crate::checker::rights;

/// Judges a healed cluster whose clients have closed everything.
pub(in super::super) fn judge(service: &Service, world: &World) -> Verdict {
    let mut verdict = Verdict {
        bound: world.acknowledged,
        ..Verdict::default()
    };
    let mut broke = |text| verdict.broken.push(text);
    service.with(|state| {
        for (file, operations) in state.history.records() {
            match check(&Files, File::default(), &without_early_conflicts(operations)) {
                Linear::Linearizable => {}
                Linear::Violation(violation) => broke(format!(
                    "the history of file {file} is not linearizable: {violation}"
                )),
                Linear::Undecided(steps, _) => broke(format!(
                    "the history of file {file} was not decided in {steps} steps"
                )),
            }
        }
        for (file, holdings) in &state.holdings {
            let accesses = state.accesses.get(file).map_or(&[][..], Vec::as_slice);
            for (holding, access) in rights::check(holdings, accesses) {
                broke(format!(
                    "client {} used file {file} from {} to {}, while client {} cached writes from {} to {:?}",
                    access.client, access.from, access.to, holding.client, holding.from, holding.to
                ));
            }
        }
        for (node, left) in &state.left {
            if !left.is_empty() && world.happened.losses().is_empty() {
                broke(format!("node {node} still has {}", left.join(", ")));
            }
        }
    });
    verdict.broken.extend(
        service
            .workload
            .iter()
            .flat_map(|workload| [workload.judge(), service.trail.gaps(workload)].concat()),
    );
    verdict
}

/// A lock is in force on one node before the next, until it is granted: others may hear of a
/// conflict here and not there. Conflicts in that time say nothing. One with another attempt to
/// lock does, unless that attempt succeeded or may have.
fn without_early_conflicts(
    operations: &[Operation<Input, Output>],
) -> Vec<Operation<Input, Output>> {
    let locks: Vec<_> = operations
        .iter()
        .filter(|op| matches!(op.input, Input::Lock(_)))
        .collect();
    let is_early = |op: &Operation<Input, Output>| {
        let Some((when, Output::Refused)) = op.returned else {
            return false;
        };
        let counts = |lock: &Operation<Input, Output>| match op.input {
            Input::Read(_) | Input::Write(..) => true,
            Input::Lock(_) => !matches!(lock.returned, Some((_, Output::Refused))),
            _ => false,
        };
        locks.iter().any(|lock| {
            let until = lock.returned.map_or(u64::MAX, |(when, _)| when);
            lock.client != op.client && op.called < until && lock.called < when && counts(lock)
        })
    };
    let mut kept = operations.to_vec();
    for op in kept.iter_mut().filter(|op| is_early(op)) {
        op.input = Input::Nothing;
        op.returned = op.returned.map(|(when, _)| (when, Output::Done));
    }
    kept
}
