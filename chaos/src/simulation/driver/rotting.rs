//! Decides when a disk rots. One node at a time is affected, because a node that cannot start is
//! refilled from the others, and that needs a quorum without it.

use std::time::Duration;

use raftstore::environment::Random;

use super::super::plan::Fault;
use super::super::rot::{Part, Place};
use super::super::world::{End, digest};
use super::super::{Program, Run};
use super::Driver;

/// The bit rot of one run.
pub(super) struct Rotting {
    /// Apart from the plan's, so that a seed has the same other faults with and without rot.
    random: Random,
    /// Drawn faults come with bit rot, and no node leaves the cluster.
    pub(super) is_drawn: bool,
    /// The node that drawn rot affects.
    victim: Option<u64>,
    /// The snapshot that has rotted last.
    snapshot: Option<Place>,
}

impl Rotting {
    pub(super) fn new(run: &Run) -> Self {
        let mut random = Random::new(digest(run.seed, b"rot"));
        Self {
            is_drawn: run.program == Program::Store && run.scenario.is_none() && random.one_in(2),
            random,
            victim: None,
            snapshot: None,
        }
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        let at = self.random.below(all.len().max(1) as u64);
        all.get(usize::try_from(at).ok()?).cloned()
    }
}

impl Driver {
    /// Adds bit rot to some of the drawn faults.
    pub(super) fn draw_rot(&mut self, time: Duration) {
        if !self.rotting.is_drawn || self.rotting.random.one_in(2) {
            return;
        }
        let leader = self.leader().unwrap_or(1);
        let node = *self.rotting.victim.get_or_insert(leader);
        if let Some(part) = self.rotting.pick(&Part::ALL) {
            self.make(Fault::BitRot { node, part }, time);
        }
    }

    /// Flips a bit. Only a start reads the other parts, so the node is then restarted.
    pub(super) fn rot(&mut self, node: u64, part: Part) {
        if part == Part::Snapshot {
            return;
        }
        let is_dark = self.rotting.random.one_in(3) && self.run.scenario.is_none();
        let end = if is_dark { End::PowerLost } else { End::Killed };
        self.shared.with(|world| world.end(&[node].into(), end));
        let disk = self.shared.with(|world| world.host(node).disk.clone());
        if let Some(place) = self.rotting.pick(&part.places(&disk)) {
            self.flip(node, &place);
        }
    }

    /// Snapshots are replaced within a second, so each new one rots while that fault lasts.
    pub(super) fn rot_new_snapshots(&mut self) {
        let node = self.mends.iter().find_map(|(_, fault)| match fault {
            Fault::BitRot { node, part } if *part == Part::Snapshot => Some(*node),
            _ => None,
        });
        let Some(node) = node else { return };
        let disk = self.shared.with(|world| world.host(node).disk.clone());
        if let Some(place) = Part::Snapshot.places(&disk).pop()
            && self.rotting.snapshot.as_ref() != Some(&place)
        {
            self.flip(node, &place);
            self.rotting.snapshot = Some(place);
        }
    }

    fn flip(&mut self, node: u64, place: &Place) {
        self.shared.with(|world| {
            let host = world.host(node);
            host.has_rot = true;
            let flipped = place.flip(&host.disk, &mut self.rotting.random);
            world.say(format!("node {node} has a flipped {flipped}"));
        });
    }
}
