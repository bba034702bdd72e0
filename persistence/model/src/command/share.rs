//! ShareAdd, ShareChange, ShareMove, ShareReport, ShareRemove.

use crate::arbiter::addresses::assign;
use crate::arbiter::close;
use crate::effects::{CommandResult, Effects, live, reject};
use crate::event::Event;
use crate::id::{Incarnation, NodeId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::{
    DeleteId, NodeState, PendingDelete, Share, SharePlacement, ShareSettings, ShareTrouble,
    ShareVolume,
};
use crate::state::{RecordKey, State};
use crate::upgrade::level;

/// MS-SRVS allows names of 80 characters.
const NAME_CHARS_MAX: usize = 80;
/// No cluster has more shares.
const SHARES_MAX: usize = 10_000;

pub(crate) fn add(
    state: &mut State,
    fx: &mut Effects,
    name: &str,
    settings: &ShareSettings,
    placement: SharePlacement,
) -> CommandResult {
    let owner = match placement {
        SharePlacement::AllNodes => None,
        SharePlacement::Owner(wanted) => Some(able(state, None, wanted, None)?),
    };
    check_new(state, name, 1)?;
    let cluster = state
        .cluster
        .as_mut()
        .expect("apply has checked that the cluster exists");
    let id = ShareId(cluster.next_share);
    cluster.next_share += 1;
    state.touch(RecordKey::Cluster);
    state.shares.insert(
        id,
        Share {
            id,
            name: name.to_owned(),
            settings: settings.clone(),
            owner,
        },
    );
    state.touch(RecordKey::Share(id));
    fx.event(Event::ShareChanged { share: id });
    super::storage::device::follow_nodes(state, fx);
    Ok(Outcome::ShareAdded { share: id })
}

impl Share {
    /// Tells whether a share can have this name.
    #[must_use]
    pub fn is_valid_name(name: &str) -> bool {
        let is_bad = |c: char| c.is_control() || "\"/\\[]:|<>+=;,*?".contains(c);
        (1..=NAME_CHARS_MAX).contains(&name.chars().count())
            && !name.contains(is_bad)
            && !name.eq_ignore_ascii_case("IPC$")
    }
}

/// Checks that a share can have this name, and that there is room for so many more.
pub(super) fn check_new(state: &State, name: &str, count: usize) -> CommandResult<()> {
    if !Share::is_valid_name(name) {
        return reject(Rejection::InvalidName);
    }
    if state.share_by_name(name).is_some() {
        return reject(Rejection::Exists);
    }
    if state.shares.len() + count > SHARES_MAX {
        return reject(Rejection::LimitReached);
    }
    Ok(())
}

/// Another owner. What clients have open stays open wherever it is: they are told where to go, and
/// take their handles along.
pub(crate) fn give(
    state: &mut State,
    fx: &mut Effects,
    id: ShareId,
    to: Option<NodeId>,
    instead_of: Option<NodeId>,
) -> CommandResult {
    let Some(share) = state.share(id) else {
        return reject(Rejection::NoSuchShare);
    };
    let Some(before) = share.owner else {
        return reject(Rejection::NotAsymmetric);
    };
    if instead_of.is_some_and(|expected| expected != before) {
        return reject(Rejection::OwnerChanged);
    }
    let owner = able(state, Some(id), to, Some(before))?;
    if owner == before {
        return Ok(Outcome::Done);
    }
    let share = state.shares.get_mut(&id).expect("found above");
    share.owner = Some(owner);
    state.touch(RecordKey::Share(id));
    fx.event(Event::ShareMoved { share: id, owner });
    Ok(Outcome::Done)
}

/// The preferred owner if it can be one; without a preference the one that placement chooses.
/// `share`: which one, if it exists already.
fn able(
    state: &State,
    share: Option<ShareId>,
    preferred: Option<NodeId>,
    instead_of: Option<NodeId>,
) -> CommandResult<NodeId> {
    let Some(node) = preferred else {
        return state
            .owner_for_share(share, instead_of)
            .map_or_else(|| reject(Rejection::NoOwner), Ok);
    };
    match state.node(node) {
        None => reject(Rejection::NoSuchNode),
        Some(record)
            if record.state != NodeState::Up
                || share.is_some_and(|share| !record.serves(share)) =>
        {
            reject(Rejection::NoOwner)
        }
        Some(_) => Ok(node),
    }
}

/// Other settings. Handles stay as they are: the directory under them is the same. Only a share in
/// which nothing is open, or to be deleted, gets another one.
pub(crate) fn change(
    state: &mut State,
    fx: &mut Effects,
    id: ShareId,
    settings: &ShareSettings,
    instead_of: &ShareSettings,
) -> CommandResult {
    let Some(before) = state.share(id).map(|share| &share.settings) else {
        return reject(Rejection::NoSuchShare);
    };
    let (was, is) = (
        (&before.path, before.read_only),
        (&settings.path, settings.read_only),
    );
    if was != is && state.exposed_by(id).is_some() {
        return reject(Rejection::ShadowCopy);
    }
    if *before != *instead_of || (before.path != settings.path && !may_move(state, id)) {
        return reject(Rejection::Changed);
    }
    let (old, new) = (before.volume, settings.volume);
    let changes_only_id = was.0 == is.0 && old.marker == new.marker && old.id != new.id;
    if changes_only_id && state.level() >= level::VOLUME_IDS && state.is_volume_id_in_use(id) {
        return reject(Rejection::Changed);
    }
    let share = state.shares.get_mut(&id).expect("found above");
    if share.settings == *settings {
        return Ok(Outcome::Done);
    }
    share.settings = settings.clone();
    super::volume::follow_change(state, id, instead_of, settings);
    if instead_of.path != settings.path {
        super::volume::former::remember(state, instead_of);
        super::storage::device::follow_nodes(state, fx);
    }
    state.touch(RecordKey::Share(id));
    fx.event(Event::ShareChanged { share: id });
    Ok(Outcome::Done)
}

/// Tells whether a share can get another directory. Programs of the first format level refuse that
/// in any case.
pub(super) fn may_move(state: &State, id: ShareId) -> bool {
    state.level() >= level::MOVED_SHARES
        && !state.has_opens_in(id)
        && super::storage::journal::check_none_in(state, id).is_ok()
        && !state.pending_deletes().any(|delete| delete.share == id)
}

/// A node says how it sees a share. What it had to remove there is removed by a node that sees the
/// files.
pub(crate) fn report(
    state: &mut State,
    fx: &mut Effects,
    id: NodeId,
    by: Incarnation,
    share: ShareId,
    trouble: Option<ShareTrouble>,
) -> CommandResult {
    live(state, fx, id, by)?;
    if state.share(share).is_none() {
        return reject(Rejection::NoSuchShare);
    }
    // The report may be from before a change of the owner.
    let is_of_other = state
        .device_of(share)
        .is_some_and(|it| it.owner() != Some(id))
        && !state.node(id).is_some_and(crate::Node::is_voter_only);
    let trouble = is_of_other.then_some(ShareTrouble::NotOwner).or(trouble);
    if trouble.is_none_or(ShareTrouble::is_served) {
        super::storage::before_serving(state, fx, Some(share));
    }
    let node = state.nodes.get_mut(&id).expect("a live node has a record");
    let before = match trouble {
        Some(trouble) => node.troubles.insert(share, trouble),
        None => node.troubles.remove(&share),
    };
    if before != trouble {
        state.touch(RecordKey::Node(id));
        fx.event(Event::ShareTrouble {
            share,
            node: id,
            trouble,
        });
        assign(state, fx);
    }
    hand_out_deletes(state, fx, share);
    Ok(Outcome::Done)
}

/// Pending deletes of a node that does not see the share's files, or cannot change them, pass to
/// one that can.
fn hand_out_deletes(state: &mut State, fx: &mut Effects, share: ShareId) {
    // Nodes of the first level leave it to the node that cannot.
    let minds_read_only = state.level() >= level::READ_ONLY_DELETES;
    let can_remove = move |node: &crate::record::Node| {
        let is_read_only = node.troubles.get(&share) == Some(&ShareTrouble::ReadOnly);
        node.serves(share) && !(minds_read_only && is_read_only)
    };
    let able = |state: NodeState| {
        move |node: &&crate::record::Node| node.state == state && can_remove(node)
    };
    let heir = state
        .nodes()
        .find(able(NodeState::Up))
        .or_else(|| state.nodes().find(able(NodeState::Draining)))
        .map(|node| node.id);
    let Some(heir) = heir else { return };
    let is_stuck = |delete: &&PendingDelete| {
        delete.share == share && !state.node(delete.node).is_some_and(can_remove)
    };
    let stuck: Vec<DeleteId> = state
        .pending_deletes()
        .filter(is_stuck)
        .map(PendingDelete::id)
        .collect();
    for id in stuck {
        let Some(delete) = state.pending_deletes.get_mut(&id) else {
            continue;
        };
        delete.node = heir;
        let delete = delete.clone();
        state.touch(RecordKey::PendingDelete(id));
        if state.is_due(&delete) {
            fx.event(Event::DeleteDue { delete });
        }
    }
}

pub(crate) fn remove(state: &mut State, fx: &mut Effects, id: ShareId) -> CommandResult {
    let Some(share) = state.share(id).cloned() else {
        return reject(Rejection::NoSuchShare);
    };
    super::storage::journal::check_none_in(state, id)?;
    discard(state, fx, id);
    super::shadow::forget_share(state, fx, id);
    super::removed_share::keep_snapshots(state, &share);
    super::volume::former::remember(state, &share.settings);
    super::share_option::forget_share(state, id);
    Ok(Outcome::Done)
}

/// Removes a share, if it is there, and closes its opens.
pub(super) fn discard(state: &mut State, fx: &mut Effects, id: ShareId) {
    let Some(share) = state.shares.remove(&id) else {
        return;
    };
    state.remember_share(share);
    super::volume::put(state, ShareVolume::new(id));
    super::volume::servers::forget(state, id);
    state.touch(RecordKey::Share(id));
    for open in state.opens_of_share(id) {
        close::take(state, fx, open);
    }
    let told: Vec<NodeId> = state
        .nodes()
        .filter(|node| node.troubles.contains_key(&id))
        .map(|node| node.id)
        .collect();
    for node in told {
        state
            .nodes
            .get_mut(&node)
            .expect("found above")
            .troubles
            .remove(&id);
        state.touch(RecordKey::Node(node));
    }
    fx.event(Event::ShareChanged { share: id });
}
