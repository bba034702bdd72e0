//! Which shares an event of the cluster makes worth a check.

use persistence_model::{Event, NodeId, ShareId, ShareTrouble, State};

pub(super) fn shares_to_check(state: &State, event: &Event, own: NodeId) -> Vec<ShareId> {
    match event {
        Event::ShareChanged { share } => vec![*share],
        // Is it the same here?
        Event::ShareTrouble {
            node,
            share,
            trouble: Some(_),
        } if *node != own => vec![*share],
        // A share with one server may need another one.
        Event::NodeDown { .. } | Event::NodeDraining { .. } => {
            let troubles = state.nodes().flat_map(|node| &node.troubles);
            let standing_by = troubles.filter(|(_, it)| **it == ShareTrouble::Standby);
            standing_by.map(|(share, _)| *share).collect()
        }
        _ => Vec::new(),
    }
}
