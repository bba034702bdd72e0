//! Members that take turns.

use std::collections::BTreeMap;

/// Values by key, in the order of their turns. A new member comes last.
#[derive(Debug, Default)]
pub(super) struct Rotation<T> {
    next_turn: u64,
    keys: BTreeMap<u64, u64>,
    /// By key, with the turn.
    members: BTreeMap<u64, (u64, T)>,
}

impl<T: Default> Rotation<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.keys.values().map(|key| (*key, &self.members[key].1))
    }

    pub(super) fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        self.members.get_mut(&key).map(|(_, value)| value)
    }

    /// The value of a member, which is added if it is new.
    pub(super) fn entry(&mut self, key: u64) -> &mut T {
        let new = || {
            self.next_turn += 1;
            self.keys.insert(self.next_turn, key);
            (self.next_turn, T::default())
        };
        &mut self.members.entry(key).or_insert_with(new).1
    }

    pub(super) fn move_to_back(&mut self, key: u64) -> &mut T {
        let value = self.remove(key).unwrap_or_default();
        let place = self.entry(key);
        *place = value;
        place
    }

    pub(super) fn remove(&mut self, key: u64) -> Option<T> {
        let (turn, value) = self.members.remove(&key)?;
        self.keys.remove(&turn);
        Some(value)
    }
}
