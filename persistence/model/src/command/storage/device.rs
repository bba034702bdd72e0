//! Changes failover storage, and keeps its owner in step with the nodes. The crate `device-owner`
//! decides about the grants.

use std::{collections::BTreeSet, net::IpAddr, path::Path};

use device_owner::{Command as Change, Fence, Grant, Record};
use serde::{Deserialize, Serialize};

use crate::{
    Device, DeviceConfig, Event, Incarnation, Node, NodeId, NodeState, Outcome, Rejection, ShareId,
    ShareTrouble, State,
    arbiter::addresses::assign,
    effects::{CommandResult, Effects, live, reject},
    state::RecordKey,
};

/// A change of one failover storage. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DeviceCommand {
    /// Adds a storage, which is paused until its check. For an existing storage, it changes the
    /// mount options and floating IPs; before its first check, also the device.
    Define {
        /// What is mounted where.
        config: DeviceConfig,
        /// What keeps a former owner from writing.
        fence: Fence,
        /// A random number other than 0. A storage keeps the one that it has.
        key_prefix: u32,
    },
    /// Removes a paused storage that no node may write to.
    Remove,
    /// Ends a pause, after a check that these nodes have passed.
    Admit {
        /// The last key of that check.
        last_key: Grant,
        /// The nodes.
        members: BTreeSet<NodeId>,
    },
    /// A report of a node, or an operator's decision that it passes on.
    Change {
        /// The node.
        node: NodeId,
        /// Its present incarnation.
        by: Incarnation,
        /// The change.
        change: Change,
    },
    /// The machine of this incarnation has been powered off.
    PoweredOff(NodeId, Incarnation),
}

impl DeviceCommand {
    pub(crate) const fn closes_opens(&self) -> bool {
        matches!(
            self,
            Self::Change {
                change: Change::Trust(_),
                ..
            }
        )
    }
}

pub(super) fn apply(
    state: &mut State,
    fx: &mut Effects,
    name: &str,
    command: &DeviceCommand,
) -> CommandResult {
    let changed = match (command, state.device(name).cloned()) {
        (
            DeviceCommand::Define {
                config,
                fence,
                key_prefix,
            },
            old,
        ) if state.device_conflict(name, config).is_none() => {
            defined(name, old, config, *fence, *key_prefix)
        }
        (DeviceCommand::Define { .. }, _) => return reject(Rejection::Changed),
        (_, None) => return reject(Rejection::NoSuchRecord),
        (DeviceCommand::Remove, Some(device)) => return remove(state, fx, &device),
        (DeviceCommand::Admit { last_key, members }, Some(mut device)) => {
            device.members.clone_from(members);
            let is_member = |it: &device_owner::Node| members.contains(&NodeId(it.0));
            device.ownership.standbys.retain(is_member);
            change(state, &mut device, Change::Resume(*last_key))?;
            device
        }
        (DeviceCommand::Change { node, by, change }, Some(mut device)) => {
            live(state, fx, *node, *by)?;
            self::change(state, &mut device, *change)?;
            device
        }
        (DeviceCommand::PoweredOff(node, incarnation), Some(mut device)) => {
            if state
                .node(*node)
                .is_none_or(|it| it.incarnation != *incarnation)
            {
                return reject(Rejection::StaleIncarnation);
            }
            power_off(state, &mut device, *node)?;
            device
        }
    };
    put(state, fx, changed);
    assign(state, fx);
    Ok(Outcome::Done)
}

fn defined(
    name: &str,
    old: Option<Device>,
    config: &DeviceConfig,
    fence: Fence,
    key_prefix: u32,
) -> Device {
    let config = config.clone();
    let is_kept =
        |it: &Device| !it.members.is_empty() || (it.key_prefix != 0 && it.ownership.fence == fence);
    match old.filter(is_kept) {
        Some(old) => Device { config, ..old },
        None => Device {
            name: name.to_owned(),
            config,
            key_prefix,
            members: BTreeSet::new(),
            ownership: paused(fence),
        },
    }
}

fn paused(fence: Fence) -> Record {
    Record {
        is_paused: true,
        ..Record::new(fence)
    }
}

/// The shares of a storage that has never been served are those that were there before it.
fn remove(state: &mut State, fx: &mut Effects, device: &Device) -> CommandResult {
    let record = &device.ownership;
    let is_used = !device.members.is_empty() && state.shares_on(device).next().is_some();
    if is_used || !record.is_paused || record.owner.is_some() || record.unfenced.is_some() {
        return reject(Rejection::Changed);
    }
    state.devices.remove(&device.name);
    state.touch(RecordKey::Device(device.name.clone()));
    fx.event(Event::StorageChanged {
        name: device.name.clone(),
        owner: None,
    });
    Ok(Outcome::Done)
}

fn change(state: &State, device: &mut Device, change: Change) -> CommandResult<()> {
    if let Change::Standby(node, _) | Change::Trust(node) = change
        && !device.members.contains(&NodeId(node.0))
    {
        return reject(Rejection::Changed);
    }
    let is_up = |it: device_owner::Node| is_up(state, NodeId(it.0));
    let changed = device.ownership.apply_preferring(change, is_up);
    changed.or(reject(Rejection::Changed))
}

fn power_off(state: &State, device: &mut Device, node: NodeId) -> CommandResult<()> {
    let node = device_owner::Node(node.0);
    change(state, device, Change::Ended(node))?;
    if device.ownership.unfenced == Some(node) {
        change(state, device, Change::PoweredOff(device.ownership.grant))?;
    }
    Ok(())
}

fn is_up(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|it| it.state == NodeState::Up)
}

/// Stores a device. A drained owner hands it over as soon as a node in service can take it.
fn put(state: &mut State, fx: &mut Effects, mut device: Device) {
    let successor = device.successors().find(|it| is_up(state, *it));
    if let Some(to) = successor
        && device.serving_owner().is_some_and(|it| !is_up(state, it))
    {
        let moved = change(state, &mut device, Change::Move(device_owner::Node(to.0)));
        assert!(moved.is_ok(), "a successor can take the device");
    }
    let seen = |it: &Device| {
        (
            it.ownership.owner,
            it.ownership.grant,
            it.ownership.is_paused,
        )
    };
    let before = state.device(&device.name);
    if before.is_none_or(|it| seen(it) != seen(&device) || it.config != device.config) {
        fx.event(Event::StorageChanged {
            name: device.name.clone(),
            owner: device.owner(),
        });
    }
    if before != Some(&device) {
        state.touch(RecordKey::Device(device.name.clone()));
        state.devices.insert(device.name.clone(), device.clone());
    }
    let others = (state.nodes()).filter(|it| it.is_live() && !it.is_voter_only());
    let others = Vec::from_iter(
        others
            .map(|it| it.id)
            .filter(|it| Some(*it) != device.owner()),
    );
    for share in Vec::from_iter(state.shares_on(&device)) {
        for node in &others {
            mark_not_owner(state, fx, *node, share);
        }
    }
}

/// Otherwise a node would count as a server of the share until its own report.
fn mark_not_owner(state: &mut State, fx: &mut Effects, node: NodeId, share: ShareId) {
    let trouble = Some(ShareTrouble::NotOwner);
    let record = state.nodes.get_mut(&node).expect("the node is live");
    if record.troubles.insert(share, ShareTrouble::NotOwner) != trouble {
        state.touch(RecordKey::Node(node));
        fx.event(Event::ShareTrouble {
            share,
            node,
            trouble,
        });
    }
}

/// Call it after a node has begun, ended, been drained or removed, and after a share got a path.
pub(crate) fn follow_nodes(state: &mut State, fx: &mut Effects) {
    for mut device in Vec::from_iter(state.devices.values().cloned()) {
        device.members.retain(|it| state.node(*it).is_some());
        let record = &device.ownership;
        // The standbys go first, so that none of them gets the grant of an owner that has ended.
        let nodes = (record.standbys.iter().copied()).chain(record.owner.map(|it| it.node));
        let has_ended =
            |it: &device_owner::Node| !state.node(NodeId(it.0)).is_some_and(Node::is_live);
        for node in Vec::from_iter(nodes.filter(has_ended)) {
            let ended = change(state, &mut device, Change::Ended(node));
            assert!(ended.is_ok(), "the end of a node is never refused");
        }
        put(state, fx, device);
    }
}

/// A floating IP is removed.
pub(crate) fn forget_address(state: &mut State, fx: &mut Effects, address: IpAddr) {
    if let Some(mut device) = state.device_of_address(address).cloned() {
        device.config.floating_ips.remove(&address);
        put(state, fx, device);
    }
}

/// A restored cluster has other nodes, and the device has the reservation of the old cluster. A
/// copy with another name gets no device.
pub(crate) fn restore(state: &mut State, is_copy: bool) {
    state.devices.retain(|_, _| !is_copy);
    for device in state.devices.values_mut() {
        (device.key_prefix, device.ownership) = (0, paused(device.ownership.fence));
        device.members.clear();
    }
}

impl State {
    /// The failover storages, ascending by name.
    pub fn devices(&self) -> impl Iterator<Item = &Device> {
        self.devices.values()
    }

    /// The failover storage of this name.
    #[must_use]
    pub fn device(&self, name: &str) -> Option<&Device> {
        self.devices.get(name)
    }

    /// The failover storage on which a path lies.
    #[must_use]
    pub fn device_at(&self, path: &str) -> Option<&Device> {
        self.devices().find(|it| it.contains(path))
    }

    /// The failover storage of a share.
    #[must_use]
    pub fn device_of(&self, share: ShareId) -> Option<&Device> {
        self.device_at(&self.share(share)?.settings.path)
    }

    pub(crate) fn device_of_address(&self, address: IpAddr) -> Option<&Device> {
        (self.devices()).find(|it| it.config.floating_ips.contains(&address))
    }

    /// The shares on a failover storage.
    pub fn shares_on(&self, device: &Device) -> impl Iterator<Item = ShareId> {
        let shares = self
            .shares()
            .filter(|it| device.contains(&it.settings.path));
        shares.map(|it| it.id)
    }

    /// The volume ids of the shares on a failover storage.
    #[must_use]
    pub fn volumes_on(&self, device: &Device) -> BTreeSet<u64> {
        let shares = self.shares_on(device).filter_map(|it| self.share(it));
        shares.map(|it| it.settings.volume.id).collect()
    }

    /// The failover storages that wait, or would wait, for a node's machine to be powered off.
    pub fn devices_held_by(&self, node: NodeId) -> impl Iterator<Item = &Device> {
        (self.devices()).filter(move |it| it.ownership.unfenced == Some(device_owner::Node(node.0)))
    }

    /// Tells whether a node should see the files at a path: on failover storage, only the owner does.
    #[must_use]
    pub fn should_see(&self, node: &Node, path: &str) -> bool {
        let is_owner = |it: &Device| it.serving_owner() == Some(node.id);
        node.is_live() && !node.is_voter_only() && self.device_at(path).is_none_or(is_owner)
    }

    /// Tells whether a node serves a share, or could take its failover storage over.
    #[must_use]
    pub fn could_serve(&self, node: &Node, share: ShareId) -> bool {
        let stands_by = |it: &Device| it.successors().any(|it| it == node.id);
        node.serves(share) || self.device_of(share).is_some_and(stands_by)
    }

    /// Tells whether a node is about to serve a share on failover storage, and none does now.
    #[must_use]
    pub fn is_changing_owner(&self, share: ShareId) -> bool {
        let owner = self.device_of(share).and_then(Device::owner);
        let trouble = owner.and_then(|it| self.node(it)?.troubles.get(&share));
        trouble == Some(&ShareTrouble::NotOwner)
    }

    /// Why a failover storage cannot be defined, for the operator.
    #[must_use]
    pub fn device_conflict(&self, name: &str, new: &DeviceConfig) -> Option<String> {
        let point = &new.mount_point;
        if let Some(old) = self.device(name) {
            let (is_checked, old) = (!old.members.is_empty(), &old.config);
            let is_same = old.source.is_same(&new.source) && old.file_system == new.file_system;
            if old.mount_point != *point || (is_checked && !is_same) {
                return Some(format!(
                    "storage {name} exists with another device, file system or mount point: remove it, or choose another name"
                ));
            }
        } else if let Some(conflict) = self.place_conflict(name, point) {
            return Some(conflict);
        }
        for other in self.devices().filter(|it| it.name != name) {
            let (name, other) = (&other.name, &other.config);
            if other.source.is_same(&new.source) || other.file_system == new.file_system {
                return Some(format!("storage {name} has this device, or a copy of it"));
            }
            if let Some(address) = other.floating_ips.intersection(&new.floating_ips).next() {
                return Some(format!("the floating IP {address} follows storage {name}"));
            }
        }
        let is_around =
            |path: &str| Path::new(path) != Path::new(point) && Path::new(point).starts_with(path);
        let around = self.shares().find(|it| is_around(&it.settings.path))?;
        Some(format!(
            "{point} is inside share {}: choose another mount point",
            around.name
        ))
    }
}
