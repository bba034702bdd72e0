//! Which peers may speak with this node, and in which version.
//!
//! Two nodes speak the lower one of the newest versions that they know. The cluster as a whole
//! agrees on a level, once every member has been heard to know it; from then on a program that does
//! not know it is turned away by name, because it could not read what the others write. A removed
//! node is turned away too: its certificate is still good.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::RwLock;
use tokio::sync::watch;

use crate::config::Versions;

/// Refusals that are remembered, so that each is logged once.
const REFUSED_MAX: usize = 256;

/// Which peers one node admits.
#[derive(Debug)]
pub(crate) struct PeerAdmission {
    versions: Versions,
    inner: RwLock<AdmissionState>,
    /// Nodes that do not belong to the cluster any more.
    removed: watch::Sender<BTreeSet<u64>>,
    /// The member that said that this node itself was removed.
    removed_by: watch::Sender<Option<u64>>,
}

#[derive(Debug, Default)]
struct AdmissionState {
    required: u16,
    heard: BTreeMap<u64, u16>,
    /// Members that turned this node away, and why.
    refusals: BTreeMap<u64, String>,
    /// Nodes that this one turned away, and why.
    refused: BTreeMap<u64, String>,
}

impl PeerAdmission {
    pub(crate) fn new(versions: Versions) -> Self {
        Self {
            versions,
            inner: RwLock::default(),
            removed: watch::Sender::default(),
            removed_by: watch::Sender::default(),
        }
    }

    /// What this node says of itself: oldest and newest.
    pub(crate) fn offer(&self) -> (u16, u16) {
        (self.oldest(), self.versions.newest)
    }

    fn oldest(&self) -> u16 {
        self.versions.oldest.max(self.inner.read().required)
    }

    /// Decides about a member that says hello: the version that is spoken, or why not.
    pub(crate) fn admit(&self, from: u64, oldest: u16, newest: u16) -> Result<u16, String> {
        if self.is_removed(from) {
            return Err(format!(
                "node {from} was removed from the cluster; let it join again with a new data directory"
            ));
        }
        let (own_oldest, own_newest) = self.offer();
        let version = newest.min(own_newest);
        if version < oldest.max(own_oldest) {
            let who = if newest < own_oldest {
                "node {from} must be upgraded"
            } else {
                "this node must be upgraded"
            };
            let who = who.replace("{from}", &from.to_string());
            return Err(format!(
                "node {from} speaks versions {oldest} to {newest}, this one {own_oldest} to {own_newest}: {who}"
            ));
        }
        let mut inner = self.inner.write();
        inner.heard.insert(from, newest);
        inner.refused.remove(&from);
        Ok(version)
    }

    /// Checks the version that a member chose when this node said hello.
    pub(crate) fn agreed(&self, node: u64, version: u16) -> Result<(), String> {
        let (oldest, newest) = self.offer();
        if !(oldest..=newest).contains(&version) {
            return Err(format!(
                "node {node} wants to speak version {version}, this one speaks {oldest} to {newest}"
            ));
        }
        // It knows at least this one; it says more when it calls by itself.
        let mut inner = self.inner.write();
        inner.refusals.remove(&node);
        let heard = inner.heard.entry(node).or_insert(version);
        *heard = (*heard).max(version);
        Ok(())
    }

    /// This node turned another one away. Says whether that is news: it tries again all the time.
    pub(crate) fn has_refused(&self, from: u64, because: &str) -> bool {
        let mut inner = self.inner.write();
        if inner.refused.len() >= REFUSED_MAX {
            inner.refused.clear();
        }
        inner.refused.insert(from, because.to_owned()).as_deref() != Some(because)
    }

    /// The members that turned this node away, and why.
    pub(crate) fn refusals(&self) -> BTreeMap<u64, String> {
        let mut refusals = self.inner.read().refusals.clone();
        // A removed node is never called again, so nothing else would end its refusal.
        refusals.retain(|node, _| !self.is_removed(*node));
        refusals
    }

    /// A member turned this node away. Says whether that is news: it is tried again all the time.
    pub(crate) fn turned_away_by(&self, node: u64, because: &str) -> bool {
        let old = self.inner.write().refusals.insert(node, because.to_owned());
        old.as_deref() != Some(because)
    }

    /// The newest version that a member is known to speak.
    pub(crate) fn heard(&self, node: u64) -> Option<u16> {
        self.inner.read().heard.get(&node).copied()
    }

    /// The cluster has agreed on a level.
    pub(crate) fn require(&self, level: u16) {
        assert!(
            level <= self.versions.newest,
            "nobody agrees on what this node does not know"
        );
        let mut inner = self.inner.write();
        inner.required = inner.required.max(level);
    }

    /// These nodes do not belong to the cluster any more.
    pub(crate) fn turn_away(&self, removed: BTreeSet<u64>) {
        self.removed.send_replace(removed);
    }

    /// Whether a node was removed.
    pub(crate) fn is_removed(&self, node: u64) -> bool {
        self.removed.borrow().contains(&node)
    }

    /// Returns when a node has been removed: its connections end then.
    pub(crate) async fn until_removed(&self, node: u64) {
        if self
            .removed
            .subscribe()
            .wait_for(|removed| removed.contains(&node))
            .await
            .is_err()
        {
            std::future::pending().await
        }
    }

    /// A member says that this node was removed. Removals are final, so one member suffices.
    pub(crate) fn was_removed(&self, by: u64) {
        self.removed_by
            .send_if_modified(|known| known.is_none() && known.replace(by).is_none());
    }

    /// Follows which member has said so.
    pub(crate) fn watch_removed_by(&self) -> watch::Receiver<Option<u64>> {
        self.removed_by.subscribe()
    }

    /// A refusal on a connection that was only a test does not count.
    pub(crate) fn forget_refusal(&self, node: u64) {
        self.inner.write().refusals.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer_admission(oldest: u16, newest: u16) -> PeerAdmission {
        PeerAdmission::new(Versions { oldest, newest })
    }

    #[test]
    fn two_nodes_speak_the_lower_one() {
        assert_eq!(peer_admission(1, 3).admit(2, 1, 2), Ok(2));
        assert_eq!(peer_admission(1, 2).admit(2, 1, 3), Ok(2));
        let too_old = peer_admission(2, 3).admit(7, 1, 1).unwrap_err();
        assert!(too_old.contains("node 7 must be upgraded"), "{too_old}");
        let too_new = peer_admission(1, 2).admit(7, 3, 4).unwrap_err();
        assert!(too_new.contains("this node must be upgraded"), "{too_new}");
    }

    #[test]
    fn an_agreed_level_turns_older_programs_away() {
        let peer_admission = peer_admission(1, 3);
        assert_eq!(peer_admission.admit(2, 1, 1), Ok(1));
        peer_admission.require(2);
        assert_eq!(peer_admission.offer(), (2, 3));
        assert!(peer_admission.admit(2, 1, 1).is_err());
        assert_eq!(peer_admission.admit(2, 1, 2), Ok(2));
        assert_eq!(peer_admission.heard(2), Some(2));
        assert!(peer_admission.agreed(3, 1).is_err());
        assert_eq!(peer_admission.agreed(3, 2), Ok(()));
        assert_eq!(
            (peer_admission.heard(3), peer_admission.heard(4)),
            (Some(2), None)
        );
    }

    #[test]
    fn the_removed_stay_out() {
        let peer_admission = peer_admission(1, 1);
        peer_admission.turn_away(BTreeSet::from([5]));
        assert!(
            peer_admission
                .admit(5, 1, 1)
                .unwrap_err()
                .contains("removed")
        );
        assert_eq!(
            (peer_admission.is_removed(5), peer_admission.is_removed(6)),
            (true, false)
        );
        assert_eq!(peer_admission.admit(6, 1, 1), Ok(1));
        assert!(
            peer_admission.has_refused(5, "a")
                && !peer_admission.has_refused(5, "a")
                && peer_admission.has_refused(5, "b")
        );
        assert!(peer_admission.turned_away_by(2, "a") && !peer_admission.turned_away_by(2, "a"));
        assert_eq!(peer_admission.refusals().len(), 1);
        assert_eq!(peer_admission.agreed(2, 1), Ok(()));
        assert!(peer_admission.refusals().is_empty());
    }

    #[test]
    fn the_refusal_of_a_removed_node_does_not_count() {
        let peer_admission = peer_admission(1, 1);
        peer_admission.turned_away_by(2, "a member");
        peer_admission.turned_away_by(3, "before its removal");
        peer_admission.turn_away(BTreeSet::from([3, 4]));
        peer_admission.turned_away_by(4, "after its removal");
        assert_eq!(Vec::from_iter(peer_admission.refusals().into_keys()), [2]);
    }
}
