//! The data of a file. A write with an unknown outcome adds a possible value here: a second volume
//! for each would double the search every time.

use super::super::{SLOTS, appended};

/// The values that each slot may have, ascending.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Values([Vec<u64>; SLOTS]);

impl Default for Values {
    fn default() -> Self {
        Self(std::array::from_fn(|_| vec![0]))
    }
}

impl Values {
    pub(super) fn write(&mut self, slot: usize, value: u64, is_known: bool) {
        let possible = &mut self.0[slot];
        possible.retain(|other| !is_known && *other != value);
        possible.push(value);
        possible.sort_unstable();
    }

    /// The first slot of a journal holds its digest.
    pub(super) fn append(&mut self, value: u64, is_known: bool) {
        let possible = &mut self.0[0];
        let longer: Vec<u64> = possible.iter().map(|it| appended(*it, value)).collect();
        possible.retain(|_| !is_known);
        possible.extend(longer);
        possible.sort_unstable();
    }

    pub(super) fn clear(&mut self, is_known: bool) {
        (0..SLOTS).for_each(|slot| self.write(slot, 0, is_known));
    }

    /// False: the slot cannot have this value. Otherwise it has it from now on.
    pub(super) fn read(&mut self, slot: usize, value: u64) -> bool {
        let is_possible = self.0[slot].contains(&value);
        self.write(slot, value, true);
        is_possible
    }

    pub(super) fn may_be_clear(&self) -> bool {
        self.0.iter().all(|possible| possible.contains(&0))
    }
}
