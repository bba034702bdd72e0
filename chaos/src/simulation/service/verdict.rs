//! What must hold at the end: the workload's history is that of one server, the audit log is
//! complete, and nothing is left in the records.

use super::super::verdict::Verdict;
use super::super::world::World;
use super::Service;

/// Judges a healed cluster whose clients have closed everything.
pub(in super::super) fn judge(service: &Service, world: &World) -> Verdict {
    let has_lost_records = !world.happened.losses().is_empty();
    let mut broken = service
        .workload
        .judge(has_lost_records, service.bug.is_some());
    broken.extend(service.trail.gaps(&service.workload));
    service.with(|state| {
        if service.has_journals && state.disks.journals == 0 {
            broken.push("no disk has got a journal".to_owned());
        }
        for (node, left) in &state.left {
            if !left.is_empty() && !has_lost_records {
                broken.push(format!("node {node} still has {}", left.join(", ")));
            }
        }
    });
    Verdict {
        bound: world.acknowledged,
        broken,
        ..Verdict::default()
    }
}
