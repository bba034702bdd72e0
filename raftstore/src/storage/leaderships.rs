//! Under which leader each applied entry was written, as far back as is remembered. So a node can
//! say whether it holds an entry that its log has forgotten: two logs that have one entry of one
//! leader in one place have everything before it in common.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::layout;
use crate::types::{LeaderId, LogId};

/// Leaderships that are remembered. One lasts until a leader ends or falls silent.
const LEADERSHIPS_MAX: usize = 1024;

/// The first entry of each leadership, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leaderships(#[serde(with = "layout")] VecDeque<LogId>);

impl Leaderships {
    /// Takes note of the next applied entry. Says whether another leadership begins with it.
    pub(crate) fn note(&mut self, entry: LogId) -> bool {
        if self
            .0
            .back()
            .is_some_and(|first| first.leader_id == entry.leader_id)
        {
            return false;
        }
        self.0.push_back(entry);
        if self.0.len() > LEADERSHIPS_MAX {
            self.0.pop_front();
        }
        true
    }

    /// The leader that wrote the entry at an index up to which everything is applied. `None`: that
    /// was too long ago.
    pub(crate) fn leader_at(&self, index: u64) -> Option<LeaderId> {
        let later = self.0.partition_point(|first| first.index <= index);
        self.0
            .get(later.checked_sub(1)?)
            .map(|first| first.leader_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_id(term: u64, index: u64) -> LogId {
        LogId {
            leader_id: LeaderId { term, node_id: 1 },
            index,
        }
    }

    #[test]
    fn each_entry_has_the_leader_that_wrote_it() {
        let mut leaderships = Leaderships::default();
        let begun: Vec<u64> = [(1, 5), (1, 6), (3, 7), (3, 8), (4, 9)]
            .into_iter()
            .filter(|(term, index)| leaderships.note(log_id(*term, *index)))
            .map(|(_, index)| index)
            .collect();
        assert_eq!(begun, [5, 7, 9]);
        let term_at = |index| leaderships.leader_at(index).map(|leader| leader.term);
        assert_eq!(
            [4, 5, 6, 7, 8, 9, 20].map(term_at),
            [None, Some(1), Some(1), Some(3), Some(3), Some(4), Some(4)]
        );
    }

    #[test]
    fn the_oldest_are_forgotten_first() {
        let mut leaderships = Leaderships::default();
        let last = LEADERSHIPS_MAX as u64 + 10;
        (1..=last).for_each(|term| assert!(leaderships.note(log_id(term, term * 2))));
        assert_eq!(leaderships.0.len(), LEADERSHIPS_MAX);
        assert_eq!(
            (
                leaderships.leader_at(20),
                leaderships.leader_at(22).map(|leader| leader.term)
            ),
            (None, Some(11))
        );
    }
}
