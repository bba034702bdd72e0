//! Volume: who owns a share's volume, which id it has, and which nodes refuse their directory.

mod acl_store;
pub(crate) mod former;
mod rekey;
pub(crate) mod servers;
mod unify;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::effects::{CommandResult, Effects, live, reject};
use crate::event::Event;
use crate::id::{Incarnation, NodeId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{ShareSettings, ShareVolume, VolumeOwnership, VolumeRefusal};
use crate::state::{RecordKey, State};

pub use acl_store::{AclCommand, AclStep};
pub use servers::ServeCommand;

/// A change of a share's [`ShareVolume`]. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VolumeCommand {
    /// The operator takes the volume from another cluster.
    TakeOver,
    /// The marker was replaced, and the previous owner has had time to stop.
    TakenOver,
    /// The operator declares that a node has the right directory.
    Confirm {
        /// The node.
        node: NodeId,
        /// The inode number of the marker there.
        marker_inode: u64,
    },
    /// A node reports whether it serves its directory.
    Report {
        /// The node.
        node: NodeId,
        /// Its incarnation.
        by: Incarnation,
        /// Why it does not serve the directory.
        refusal: Option<VolumeRefusal>,
        /// The inode number of the marker that it serves; None keeps the recorded number.
        marker_inode: Option<u64>,
    },
    /// Shares that a node has found on one file system get one volume id, and so do their open
    /// files. Rejected as `Changed` while a node may use an id that would change. From level 8.
    Unify {
        /// The shares.
        shares: BTreeSet<ShareId>,
        /// The present id of one of them.
        id: u64,
    },
    /// Records or changes where the ACLs of a directory are.
    Acls(AclCommand),
    /// A node begins or ends its use of the directory. From level 9.
    Serve(Box<ServeCommand>),
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    share: ShareId,
    command: &VolumeCommand,
) -> CommandResult {
    if let VolumeCommand::Report { node, by, .. } = command {
        live(state, fx, *node, *by)?;
    }
    // A conversion ends even if its share was removed meanwhile.
    if state.share(share).is_none() && !matches!(command, VolumeCommand::Acls(_)) {
        return reject(Rejection::NoSuchShare);
    }
    let mut volume = state.share_volume(share);
    match command {
        VolumeCommand::Unify { shares, id } => return unify::apply(state, fx, shares, *id),
        VolumeCommand::Acls(change) => return acl_store::apply(state, fx, change),
        VolumeCommand::Serve(change) => return servers::apply(state, fx, share, change),
        VolumeCommand::TakeOver => volume.ownership = VolumeOwnership::TakingOver,
        // The new marker is a new file.
        VolumeCommand::TakenOver if volume.ownership == VolumeOwnership::TakingOver => {
            volume = ShareVolume::new(share);
        }
        VolumeCommand::TakenOver => {}
        VolumeCommand::Confirm { node, marker_inode } => {
            volume.refusals.remove(node);
            volume.marker_inode = Some(*marker_inode);
        }
        VolumeCommand::Report {
            node,
            refusal,
            marker_inode,
            ..
        } => {
            let stays = |other: &NodeId| other != node && state.node(*other).is_some();
            volume.refusals.retain(|other, _| stays(other));
            volume.refusals.extend(refusal.clone().map(|r| (*node, r)));
            volume.marker_inode = marker_inode.or(volume.marker_inode);
        }
    }
    if put(state, volume) && !matches!(command, VolumeCommand::Report { .. }) {
        fx.event(Event::ShareChanged { share });
    }
    Ok(Outcome::Done)
}

/// Stores the record, and tells whether it has changed.
pub(crate) fn put(state: &mut State, volume: ShareVolume) -> bool {
    let share = volume.share;
    if state.share_volume(share) == volume {
        return false;
    }
    if volume == ShareVolume::new(share) {
        state.share_volumes.remove(&share);
    } else {
        state.share_volumes.insert(share, volume);
    }
    state.touch(RecordKey::ShareVolume(share));
    true
}

/// A share gets new settings. Findings are about one path, and ownership is about one marker.
pub(super) fn follow_change(
    state: &mut State,
    share: ShareId,
    old: &ShareSettings,
    new: &ShareSettings,
) {
    if old.coherence != new.coherence && new.coherence.as_ref().is_some_and(|it| !it.is_good()) {
        servers::distrust(state, share);
    }
    let mut volume = ShareVolume::new(share);
    if old.volume.marker == new.volume.marker {
        if old.path == new.path {
            return;
        }
        volume.ownership = state.share_volume(share).ownership;
    }
    put(state, volume);
}

impl State {
    /// The state of a share's volume.
    #[must_use]
    pub fn share_volume(&self, share: ShareId) -> ShareVolume {
        let stored = self.share_volumes.get(&share).cloned();
        stored.unwrap_or(ShareVolume::new(share))
    }

    /// The cause of a node's present trouble `OtherVolume` or `Standby`,
    /// unless the marker is that of another share.
    #[must_use]
    pub fn volume_refusal(&self, node: NodeId, share: ShareId) -> Option<&VolumeRefusal> {
        let trouble = self.node(node)?.troubles.get(&share);
        let refusal = self.share_volumes.get(&share)?.refusals.get(&node);
        refusal.filter(|refusal| trouble == Some(&refusal.trouble()))
    }
}
