//! The simulated file system, and a LUN with persistent reservations (SPC-4).
//!
//! A file system is the number of its last write. Each write follows another one, so they form a tree.

use crate::{Grant, StepResult};

pub(super) type Write = usize;

/// A tree of writes or of DRBD's generations: what each one follows. 0 is the empty file system.
pub(super) struct History(Vec<usize>);

impl History {
    pub(super) fn new() -> Self {
        Self(vec![0])
    }

    pub(super) fn after(&mut self, last: usize) -> usize {
        self.0.push(last);
        self.0.len() - 1
    }

    pub(super) fn includes(&self, mut last: usize, earlier: usize) -> bool {
        while last > earlier {
            last = self.0[last];
        }
        last == earlier
    }
}

/// Its reservation has the type Write Exclusive, Registrants Only.
#[derive(Default)]
pub(super) struct Lun {
    pub(super) last: Write,
    /// By machine.
    pub(super) keys: [Option<Grant>; 3],
    pub(super) holder: Option<usize>,
}

impl Lun {
    pub(super) fn admits(&self, machine: usize) -> bool {
        self.holder.is_none() || self.keys[machine].is_some()
    }

    pub(super) fn reserve(&mut self, machine: usize, key: Grant) -> StepResult {
        if self.keys[machine] != Some(key) || self.holder.is_some_and(|it| it != machine) {
            return StepResult::Conflict;
        }
        self.holder = Some(machine);
        StepResult::Done
    }

    /// Gives the machine that has lost its registration.
    pub(super) fn preempt(&mut self, machine: usize, key: Grant, victim: Grant) -> Option<usize> {
        let loser = self.keys.iter().position(|it| *it == Some(victim));
        let loser = loser.filter(|_| self.keys[machine] == Some(key))?;
        self.keys[loser] = None;
        if self.holder == Some(loser) {
            self.holder = Some(machine);
        }
        Some(loser)
    }
}
