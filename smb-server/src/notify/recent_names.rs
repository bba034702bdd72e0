//! Names that have come or gone lately, and through which node. Pure.
//!
//! Each node's changes arrive in their order, but those of two nodes may pass each other. For one
//! name that would leave a client with the wrong end of the story.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use persistence_model::{NodeId, ShareId};
use smb_proto::info::NotifyAction;
use tokio::time::Instant;

/// Names of one generation; two generations are kept.
const NAMES_MAX: usize = 4096;

/// The last report of a name.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sighting {
    pub(super) through: NodeId,
    pub(super) at: Instant,
    pub(super) exists: bool,
}

#[derive(Debug, Default)]
pub(super) struct RecentNames {
    newer: BTreeMap<u64, Sighting>,
    older: BTreeMap<u64, Sighting>,
    /// Sightings up to this time may be forgotten.
    horizon: Option<Instant>,
}

/// Whether a name exists after an action; None when the action is not about names.
pub(super) const fn exists_after(action: NotifyAction) -> Option<bool> {
    match action {
        NotifyAction::Added | NotifyAction::RenamedNewName => Some(true),
        NotifyAction::Removed | NotifyAction::RenamedOldName => Some(false),
        _ => None,
    }
}

impl RecentNames {
    pub(super) fn last(&self, share: ShareId, folded: &str) -> Option<Sighting> {
        let key = key(share, folded);
        self.newer
            .get(&key)
            .or_else(|| self.older.get(&key))
            .copied()
    }

    /// Notes a change that was made no earlier than `since`. False: a later change of the name may
    /// have been reported before it.
    pub(super) fn note(
        &mut self,
        share: ShareId,
        folded: &str,
        new: Sighting,
        since: Instant,
    ) -> bool {
        let is_in_order = match self.last(share, folded) {
            Some(last) => last.through == new.through || last.at <= since,
            None => self.horizon.is_none_or(|horizon| horizon <= since),
        };
        if !is_in_order {
            // The other node's report stays: further late ones are out of order as well.
            return false;
        }
        if self.newer.len() == NAMES_MAX {
            self.horizon = self.older.values().map(|old| old.at).max();
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key(share, folded), new);
        true
    }
}

fn key(share: ShareId, folded: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((share.0, folded))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_change_that_another_nodes_has_passed_is_found_out() {
        let (mut names, start) = (RecentNames::default(), Instant::now());
        let mut note = |name, node, made_ms, arrived_ms| {
            let at = |ms| start + Duration::from_millis(ms);
            let new = Sighting {
                through: NodeId(node),
                at: at(arrived_ms),
                exists: true,
            };
            names.note(ShareId(1), name, new, at(made_ms))
        };
        assert!(note("A", 2, 5, 6));
        assert!(note("A", 2, 5, 7), "one node keeps its order");
        assert!(note("B", 1, 3, 8), "another name");
        assert!(!note("A", 1, 3, 8) && !note("A", 1, 4, 8));
        assert!(note("A", 1, 9, 10));
    }
}
