//! Byte-range locks in the reference server. Those of POSIX opens follow fcntl(2).

use super::super::{Handle, WRITE};
use super::{Open, Volume, ensure};

impl Volume {
    // MS-FSA 2.1.5.8
    pub(super) fn lock(&mut self, handle: Handle, slot: usize, exclusive: bool) -> Option<()> {
        ensure(!self.is_in_way_of_lock(handle, slot, exclusive))?;
        let open = self.opens.get_mut(&handle)?;
        let is_posix = open.is_posix;
        (open.locks).retain(|(locked, _)| !is_posix || *locked != slot);
        open.locks.push((slot, exclusive));
        open.locks.sort_unstable();
        Some(())
    }

    // MS-FSA 2.1.5.9
    // An exclusive lock goes before a shared one.
    pub(super) fn unlock(&mut self, handle: Handle, slot: usize) -> Option<()> {
        let open = self.opens.get_mut(&handle)?;
        match open.locks.iter().rposition(|(locked, _)| *locked == slot) {
            Some(at) => drop(open.locks.remove(at)),
            None => ensure(open.is_posix)?,
        }
        Some(())
    }

    pub(super) fn is_in_way_of_lock(&self, handle: Handle, slot: usize, exclusive: bool) -> bool {
        self.locks_on(handle, slot).any(|(holder, open, held)| {
            if holder == handle {
                exclusive && !open.is_posix
            } else {
                exclusive || held
            }
        })
    }

    /// Tells whether a lock refuses a READ or a WRITE. Between POSIX opens none does.
    // MS-FSA 2.1.4.10
    pub(super) fn is_locked(&self, handle: Handle, slot: usize, access: u8) -> bool {
        let is_posix = self.opens.get(&handle).is_some_and(|open| open.is_posix);
        self.locks_on(handle, slot)
            .any(|(holder, open, exclusive)| {
                let refuses = if exclusive {
                    holder != handle
                } else {
                    access == WRITE
                };
                refuses && !(is_posix && open.is_posix)
            })
    }

    /// The locks on a slot of a handle's file: their holders, and whether they are exclusive.
    fn locks_on(&self, handle: Handle, slot: usize) -> impl Iterator<Item = (Handle, &Open, bool)> {
        let object = self.opens.get(&handle).map(|open| open.object);
        let opens = self.opens.iter();
        let opens = opens.filter(move |(_, open)| !open.is_lost && Some(open.object) == object);
        opens.flat_map(move |(holder, open)| {
            let locks = open.locks.iter().filter(move |(locked, _)| *locked == slot);
            locks.map(move |(_, exclusive)| (*holder, open, *exclusive))
        })
    }
}
