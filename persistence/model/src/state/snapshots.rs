//! Snapshots of shares and shadow copy sets, for readers.

use smb_types::Guid;

use super::State;
use crate::id::ShareId;
use crate::record::{ShadowSet, ShareSnapshots, Snapshot, SnapshotOrigin, SnapshotState};

impl State {
    /// Of all shares that have any, or a rule for them.
    pub fn all_snapshots(&self) -> impl Iterator<Item = &ShareSnapshots> {
        self.snapshots
            .values()
            .filter(|all| self.shares.contains_key(&all.share))
    }

    /// Of one share.
    #[must_use]
    pub fn snapshots_of(&self, share: ShareId) -> Option<&ShareSnapshots> {
        self.share(share).and(self.snapshots.get(&share))
    }

    /// One snapshot, in any state.
    #[must_use]
    pub fn snapshot_at(&self, share: ShareId, time_s: u64) -> Option<&Snapshot> {
        self.snapshots_of(share)?.snapshots.get(&time_s)
    }

    /// Tells whether the incarnation that was making a snapshot has ended.
    #[must_use]
    pub fn is_abandoned(&self, snapshot: &Snapshot) -> bool {
        let SnapshotState::Making(node, by) = snapshot.state else {
            return false;
        };
        !self
            .node(node)
            .is_some_and(|node| node.is_live() && node.incarnation == by)
    }

    /// All shadow copy sets.
    pub fn shadow_sets(&self) -> impl Iterator<Item = &ShadowSet> {
        self.shadow_sets.values()
    }

    /// One of them.
    #[must_use]
    pub fn shadow_set(&self, id: Guid) -> Option<&ShadowSet> {
        self.shadow_sets.get(&id)
    }

    /// A set's snapshot of a share with its time, if it is ready or will be.
    #[must_use]
    pub fn snapshot_for(&self, set: Guid, share: ShareId) -> Option<(u64, &Snapshot)> {
        let mut all = self
            .snapshots
            .get(&share)?
            .snapshots
            .iter()
            .map(|(time_s, one)| (*time_s, one));
        all.find(|(_, one)| {
            one.origin == SnapshotOrigin::Backup(set)
                && one.state != SnapshotState::Removing
                && !self.is_abandoned(one)
        })
    }

    /// The snapshot that a share shows; None for an ordinary share.
    #[must_use]
    pub fn exposed_by(&self, share: ShareId) -> Option<&Snapshot> {
        self.shadow_sets().find_map(|set| {
            let copy = set.copies.iter().find(|copy| copy.exposed == Some(share))?;
            Some(self.snapshot_for(set.id, copy.share)?.1)
        })
    }

    /// The share of which this one exposes a shadow copy.
    #[must_use]
    pub fn origin_of(&self, share: ShareId) -> Option<&crate::record::Share> {
        let mut copies = self.shadow_sets().flat_map(|set| &set.copies);
        self.share(copies.find(|copy| copy.exposed == Some(share))?.share)
    }

    /// A share that lost its snapshot would show the present.
    pub(crate) fn check_shadow_sets(&self) -> Result<(), String> {
        for (set, copy) in self
            .shadow_sets()
            .flat_map(|set| set.copies.iter().map(move |copy| (set.id, copy)))
        {
            let is_whole = |share| {
                self.share(share).is_some()
                    && self.exposed_by(share).and_then(Snapshot::content).is_some()
            };
            if self.share(copy.share).is_none() || !copy.exposed.is_none_or(is_whole) {
                return Err(format!("shadow copy set {set} lacks a share or a snapshot"));
            }
        }
        Ok(())
    }
}
