//! Unify: the shares of one file system get one volume id. Knows nothing of devices: a node says
//! which shares it has found together. Why: docs/design/files.md, One file system, one volume id.

use std::collections::BTreeSet;

use super::rekey;
use crate::effects::{CommandResult, Effects, reject};
use crate::event::Event;
use crate::id::{FileKey, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{Node, Share, ShareTrouble, VolumeRefusal};
use crate::state::{RecordKey, State};

/// The records that get another volume id.
struct Plan {
    shares: BTreeSet<ShareId>,
    files: BTreeSet<FileKey>,
}

pub(super) fn apply(
    state: &mut State,
    fx: &mut Effects,
    shares: &BTreeSet<ShareId>,
    id: u64,
) -> CommandResult {
    let Some(plan) = Plan::new(state, shares, id) else {
        return reject(Rejection::Changed);
    };
    for share in plan.shares {
        let record = state.shares.get_mut(&share).expect("the plan has found it");
        record.settings.volume.id = id;
        state.touch(RecordKey::Share(share));
        fx.event(Event::ShareChanged { share });
    }
    for file in plan.files {
        rekey::move_file(state, fx, file, id);
    }
    Ok(Outcome::Done)
}

impl Plan {
    /// None: no share of `found` has this id, or a node may still use one of the other ids.
    fn new(state: &State, found: &BTreeSet<ShareId>, id: u64) -> Option<Self> {
        let found = found.iter().filter_map(|share| state.share(*share));
        let markers: BTreeSet<_> = found.map(|share| share.settings.volume.marker).collect();
        // Shares with one marker have one directory, even through two mounts.
        let (members, others): (Vec<&Share>, Vec<&Share>) = state
            .shares()
            .partition(|share| markers.contains(&share.settings.volume.marker));
        let ids = |shares: &[&Share]| -> BTreeSet<u64> {
            shares.iter().map(|it| it.settings.volume.id).collect()
        };
        let (mut old_ids, ids_elsewhere) = (ids(&members), ids(&others));
        let changing = members.iter().filter(|it| it.settings.volume.id != id);
        let shares: BTreeSet<ShareId> = changing.map(|share| share.id).collect();
        let mut affected = shares.iter().flat_map(|it| state.shares_containing(*it));
        // The keys of blocked files contain their volume id.
        if !state.unfenced.is_empty() {
            return None;
        }
        if !old_ids.remove(&id) || !affected.all(|share| is_released(state, share)) {
            return None;
        }
        let members: BTreeSet<ShareId> = members.iter().map(|share| share.id).collect();
        // Before version 0.5.0, a node gave a file the id of any share on its file system.
        let moves = |file: FileKey, share: ShareId, path: &str| {
            old_ids.contains(&file.volume)
                && (!ids_elsewhere.contains(&file.volume)
                    || members.contains(&innermost_share(state, share, path)))
        };
        let opens = state
            .opens()
            .filter_map(|open| Some((open.file?, open.share, &*open.path)));
        let deletes = state
            .pending_deletes()
            .map(|delete| (delete.file, delete.share, &*delete.path));
        let files: BTreeSet<FileKey> = opens
            .chain(deletes)
            .filter_map(|(file, share, path)| moves(file, share, path).then_some(file))
            .collect();
        let is_connected = files
            .iter()
            .flat_map(|file| rekey::opens_of(state, *file))
            .any(|open| !open.is_detached());
        (!is_connected).then_some(Self { shares, files })
    }
}

/// Whether every file server has stopped serving a share. A share that hangs keeps its clients,
/// and a node records a refusal only when the Raft log knows all its opens of the share.
fn is_released(state: &State, share: ShareId) -> bool {
    file_servers(state).all(|node| match node.troubles.get(&share) {
        None | Some(ShareTrouble::Hung) => false,
        Some(ShareTrouble::OtherVolume) => state.volume_refusal(node.id, share).is_some(),
        Some(trouble) => !trouble.is_served(),
    })
}

fn file_servers(state: &State) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes();
    nodes.filter(|node| node.is_live() && !node.is_voter_only())
}

/// The share whose root is nearest above a path.
fn innermost_share(state: &State, share: ShareId, path: &str) -> ShareId {
    let paths = state.paths_of(share, path);
    let nearest = paths.min_by_key(|(_, path)| path.len());
    nearest.map_or(share, |(share, _)| share)
}

impl State {
    /// Whether [`Unify`](super::VolumeCommand::Unify) would succeed now.
    #[must_use]
    pub fn can_unify_volume(&self, shares: &BTreeSet<ShareId>, id: u64) -> bool {
        Plan::new(self, shares, id).is_some()
    }

    /// Whether a share is served or has opens, so that only Unify may change its volume id.
    #[must_use]
    pub fn is_volume_id_in_use(&self, share: ShareId) -> bool {
        file_servers(self).any(|node| node.serves(share)) || self.has_opens_in(share)
    }

    /// A conflict of volume ids that a live node has found, and that concerns files of this share.
    #[must_use]
    pub fn volume_id_conflict(&self, share: ShareId) -> Option<&VolumeRefusal> {
        let volume = |share| self.share(share).map(|it| it.settings.volume);
        let concerns = |node: &Node, refused: ShareId| {
            let refusal = self.volume_refusal(node.id, refused)?;
            let VolumeRefusal::TwoIds { found_by, shares } = refusal else {
                return None;
            };
            let (first, second) = (volume(shares[0])?, volume(shares[1])?);
            // A refusal that only follows another one does not count, or both would last forever.
            let is_original = *found_by == node.id && shares[0] == refused;
            let is_reached =
                first.marker == volume(share)?.marker || self.path_in(refused, "", share).is_some();
            (is_original && first.id != second.id && is_reached).then_some(refusal)
        };
        file_servers(self).find_map(|node| {
            let troubles = node.troubles.iter();
            let mut refused = troubles.filter(|(_, it)| **it == ShareTrouble::OtherVolume);
            refused.find_map(|(refused, _)| concerns(node, *refused))
        })
    }

    /// A share, and the shares whose directories contain its root.
    fn shares_containing(&self, share: ShareId) -> impl Iterator<Item = ShareId> {
        self.paths_of(share, "").map(|(outer, _)| outer)
    }
}
