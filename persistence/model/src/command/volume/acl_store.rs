//! Records where the ACLs of a share are, and the steps of their conversion.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smb_types::Guid;

use crate::effects::{CommandResult, Effects, live, reject};
use crate::event::Event;
use crate::id::{Incarnation, NodeId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{AclPlace, AclStore, ShareVolume, VolumeRefusal};
use crate::state::{RecordKey, State};

/// Records that are kept for directories that are no shares any more.
const FORMER_MAX: usize = 256;

/// A change of [`AclStore`] records. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AclCommand {
    /// A node has examined the directory with this marker. A recorded place stays.
    Found(Guid, AclPlace),
    /// A step of the conversion of nested directories. Rejected as `Changed` if another node
    /// converts one of them.
    Convert {
        /// Their markers.
        markers: BTreeSet<Guid>,
        /// The node that converts them.
        node: NodeId,
        /// Its incarnation.
        by: Incarnation,
        /// The step.
        step: AclStep,
    },
}

/// A step of a conversion. The position is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AclStep {
    /// The nodes stop serving the directories.
    Begin,
    /// Every ACL has a copy in the new place.
    Switch {
        /// The old place of a directory for which none is recorded.
        from: AclPlace,
        /// The new place.
        to: AclPlace,
    },
    /// The nodes serve the directories again.
    End,
}

pub(super) fn apply(state: &mut State, fx: &mut Effects, command: &AclCommand) -> CommandResult {
    match command {
        AclCommand::Found(marker, place) => {
            if state.converter_of(*marker).is_none() {
                edit(state, *marker, |store| {
                    store.place.get_or_insert(*place);
                });
                forget_former(state);
            }
        }
        AclCommand::Convert {
            markers,
            node,
            by,
            step,
        } => {
            live(state, fx, *node, *by)?;
            let is_allowed = |marker: &Guid| match state.converter_of(*marker) {
                Some(converter) => converter == *node,
                None => !matches!(step, AclStep::Switch { .. }),
            };
            if !markers.iter().all(is_allowed) {
                return reject(Rejection::Changed);
            }
            for marker in markers {
                convert(state, fx, *marker, (*node, *by), *step);
            }
        }
    }
    Ok(Outcome::Done)
}

fn convert(
    state: &mut State,
    fx: &mut Effects,
    marker: Guid,
    converter: (NodeId, Incarnation),
    step: AclStep,
) {
    let shares = state
        .shares()
        .filter(|it| it.settings.volume.marker == marker);
    let shares: Vec<ShareId> = shares.map(|share| share.id).collect();
    let snapshots = shares.iter().filter_map(|share| state.snapshots.get(share));
    let snapshots = snapshots.flat_map(|all| all.snapshots.values().map(|it| it.volume));
    let snapshots: Vec<u64> = snapshots.collect();
    edit(state, marker, |store| match step {
        AclStep::Begin => store.converter = Some(converter),
        AclStep::Switch { from, to } => {
            let old = store.place.replace(to).unwrap_or(from);
            let place_of = |volume| (volume, *store.snapshots.get(&volume).unwrap_or(&old));
            let places = snapshots.into_iter().map(place_of);
            let others: BTreeMap<_, _> = places.filter(|(_, place)| *place != to).collect();
            store.snapshots = others;
        }
        AclStep::End => store.converter = None,
    });
    for share in shares {
        // The converter waits for these reports, so none may be left from an earlier conversion.
        if step == AclStep::Begin
            && let Some(mut volume) = state.share_volumes.remove(&share)
        {
            (volume.refusals).retain(|_, it| *it != VolumeRefusal::AclsConverting);
            if volume != ShareVolume::new(share) {
                state.share_volumes.insert(share, volume);
            }
            state.touch(RecordKey::ShareVolume(share));
        }
        fx.event(Event::ShareChanged { share });
    }
}

fn edit(state: &mut State, marker: Guid, change: impl FnOnce(&mut AclStore)) {
    let mut store = (state.acl_stores.remove(&marker)).unwrap_or(AclStore::new(marker));
    change(&mut store);
    if store != AclStore::new(marker) {
        state.acl_stores.insert(marker, store);
    }
    state.touch(RecordKey::AclStore(marker));
}

/// The nodes examine a directory again whose record was dropped.
fn forget_former(state: &mut State) {
    let used: BTreeSet<Guid> = state.shares().map(|it| it.settings.volume.marker).collect();
    let former = state.acl_stores.keys().filter(|it| !used.contains(it));
    for marker in former.skip(FORMER_MAX).copied().collect::<Vec<_>>() {
        state.acl_stores.remove(&marker);
        state.touch(RecordKey::AclStore(marker));
    }
}

impl State {
    /// What is recorded about the ACLs in a share's directory.
    #[must_use]
    pub fn acl_store(&self, share: ShareId) -> Option<&AclStore> {
        self.acl_stores
            .get(&self.share(share)?.settings.volume.marker)
    }

    /// Where the ACLs of a share are. None: that is not recorded.
    #[must_use]
    pub fn acl_place(&self, share: ShareId) -> Option<AclPlace> {
        self.acl_store(share)?.place
    }

    /// The node that is converting the ACLs of a share.
    #[must_use]
    pub fn acl_converter(&self, share: ShareId) -> Option<NodeId> {
        self.converter_of(self.share(share)?.settings.volume.marker)
    }

    fn converter_of(&self, marker: Guid) -> Option<NodeId> {
        let (node, by) = self.acl_stores.get(&marker)?.converter?;
        let is_running = (self.node(node)).is_some_and(|it| it.is_live() && it.incarnation == by);
        is_running.then_some(node)
    }
}
