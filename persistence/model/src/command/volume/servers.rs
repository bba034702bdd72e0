//! Admits a node to a share's directory: alone, or beside nodes whose mounts are coherent with its
//! own. Knows nothing of how mounts are checked.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::effects::{CommandResult, Effects, live, reject};
use crate::event::Event;
use crate::id::{NodeId, ShareId};
use crate::outcome::{Outcome, Rejection};
use crate::record::ShareTrouble;
use crate::record::share_servers::{MountKey, ShareServer, ShareServers};
use crate::state::{RecordKey, State};

/// A node begins or ends its use of a share. Rejected as `Changed` if the node has rivals
/// ([`State::rivals`]), or if a later report has overtaken this one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServeCommand {
    /// The node.
    pub node: NodeId,
    /// Its new entry.
    pub server: ShareServer,
    /// The mounts that have just passed a check.
    pub verified: BTreeSet<MountKey>,
}

pub(super) fn apply(
    state: &mut State,
    fx: &mut Effects,
    share: ShareId,
    command: &ServeCommand,
) -> CommandResult {
    let (node, server) = (command.node, command.server);
    live(state, fx, node, server.by)?;
    let before = state.share_servers(share).cloned();
    let mut all = before.unwrap_or(ShareServers::new(share));
    let is_later = |old: &ShareServer| old.by == server.by && old.number >= server.number;
    let has_rivals = || !(state.rivals(share, node, server.mount, &command.verified)).is_empty();
    if all.nodes.get(&node).is_some_and(is_later) || (server.is_active && has_rivals()) {
        return reject(Rejection::Changed);
    }
    all.nodes.retain(|id, _| state.node(*id).is_some());
    all.nodes.insert(node, server);
    let mounts: BTreeSet<u64> = all.nodes.values().map(|it| it.mount.id).collect();
    all.verified.retain(|mount| mounts.contains(&mount.id));
    all.verified.extend(&command.verified);
    all.last = server.is_active.then_some(node).or(all.last);
    state.share_servers.insert(share, all);
    state.touch(RecordKey::ShareServers(share));
    // The nodes that stand by check the share when they learn of a trouble.
    let trouble = |id| state.node(id)?.troubles.get(&share).copied();
    let is_awaited = (state.nodes()).any(|it| trouble(it.id) == Some(ShareTrouble::Standby));
    if let trouble @ Some(_) = trouble(node).filter(|_| is_awaited && !server.is_active) {
        fx.event(Event::ShareTrouble {
            share,
            node,
            trouble,
        });
    }
    Ok(Outcome::Done)
}

/// The mounts of a share must be checked again.
pub(super) fn distrust(state: &mut State, share: ShareId) {
    if let Some(all) = state.share_servers.get_mut(&share) {
        all.verified.clear();
        state.touch(RecordKey::ShareServers(share));
    }
}

pub(crate) fn forget(state: &mut State, share: ShareId) {
    if state.share_servers.remove(&share).is_some() {
        state.touch(RecordKey::ShareServers(share));
    }
}

impl State {
    /// None: no node has used the share.
    #[must_use]
    pub fn share_servers(&self, share: ShareId) -> Option<&ShareServers> {
        self.share_servers.get(&share)
    }

    /// The live nodes that may have files of a share open.
    pub fn active_servers(&self, share: ShareId) -> impl Iterator<Item = (NodeId, ShareServer)> {
        let all = self.share_servers(share).into_iter();
        let all = all.flat_map(|all| &all.nodes).map(|(id, it)| (*id, *it));
        all.filter(|(id, server)| {
            let node = self.node(*id).filter(|_| server.is_active);
            node.is_some_and(|node| node.is_live() && node.incarnation == server.by)
        })
    }

    /// Tells whether a mount has passed a check, for this share or for one with the same files.
    #[must_use]
    pub fn is_verified(&self, share: ShareId, mount: MountKey) -> bool {
        let records = self.overlapping(share);
        let mut records = records.filter_map(|it| self.share_servers(it));
        records.any(|all| covers(&all.verified, mount))
    }

    /// The other nodes that use files of a share through a mount that is not known to be coherent
    /// with `mount`. `verified`: mounts that have passed a check which is not recorded yet.
    #[must_use]
    pub fn rivals(
        &self,
        share: ShareId,
        node: NodeId,
        mount: MountKey,
        verified: &BTreeSet<MountKey>,
    ) -> BTreeSet<(NodeId, MountKey)> {
        let is_verified = |it| covers(verified, it) || self.is_verified(share, it);
        let is_coherent = |other: MountKey| {
            other.id == mount.id
                || !(other.is_writable || mount.is_writable)
                || (is_verified(mount) && is_verified(other))
        };
        let servers = self
            .overlapping(share)
            .flat_map(|it| self.active_servers(it));
        let mounts = servers.map(|(id, server)| (id, server.mount));
        mounts
            .filter(|(id, other)| *id != node && !is_coherent(*other))
            .collect()
    }

    /// A share, and the shares of its file system that are nested with it.
    fn overlapping(&self, share: ShareId) -> impl Iterator<Item = ShareId> {
        let volume = move |id| self.share(id).map(|it| it.settings.volume.id);
        let nested = self.nested_with(share);
        std::iter::once(share).chain(nested.filter(move |it| volume(*it) == volume(share)))
    }
}

/// A check of a writable mount has tested its reads too.
fn covers(verified: &BTreeSet<MountKey>, mount: MountKey) -> bool {
    let writable = MountKey {
        is_writable: true,
        ..mount
    };
    verified.contains(&mount) || verified.contains(&writable)
}
