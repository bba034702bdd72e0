//! Changes the managed storage, the list of evicted mounts, and the times of share outages.

pub(crate) mod device;
pub(crate) mod journal;

use std::{collections::BTreeMap, path::Path};

use serde::{Deserialize, Serialize};

use super::{incident, share_option};
use crate::{
    ClusterOption, Eviction, LogTime, ManagedStorage, Open, Outcome, Rejection, ShareId, State,
    StorageHistory,
    arbiter::close,
    effects::{CommandResult, Effects, reject},
    state::RecordKey,
    upgrade::level,
};

const STORAGES_MAX: usize = 16;
/// An older eviction keeps its blocklist entry, which is no longer checked.
const EVICTIONS_MAX: usize = 256;
const RESTORED_MAX: usize = 5;

/// A change that concerns the storage. The position is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StorageCommand {
    /// Adds a storage, or replaces its keys, monitors and data pool.
    Add(String, ManagedStorage),
    /// Removes a storage that has no share.
    Remove(String),
    /// These mounts were blocklisted.
    Evicted(Vec<Eviction>),
    /// The mount with this address no longer exists.
    MountGone(String),
    /// The blocklist entry of a mount that is gone was removed.
    EntryRemoved(String),
    /// The blocklist entry of this address was missing, and was added again.
    EntryRestored(String),
    /// The monitors of a Ceph cluster have moved.
    Monitors {
        /// That cluster.
        fsid: String,
        /// The value of `mon_host`.
        monitors: String,
    },
    /// Gives a storage whose shares are not served another file system, at the same mount point.
    Replace(String, ManagedStorage),
    /// Changes the failover storage of this name.
    Device(String, device::DeviceCommand),
}

impl StorageCommand {
    pub(crate) const fn closes_opens(&self) -> bool {
        matches!(self, Self::Device(_, command) if command.closes_opens())
    }
}

impl device::DeviceCommand {
    /// The command for the storage of this name.
    #[must_use]
    pub fn of(self, name: &str) -> crate::Command {
        StorageCommand::Device(name.to_owned(), self).into()
    }
}

/// No client may continue with a file that lacks its acknowledged writes.
fn change_device(
    state: &mut State,
    fx: &mut Effects,
    name: &str,
    command: &device::DeviceCommand,
) -> CommandResult {
    let outcome = device::apply(state, fx, name, command)?;
    let damaged = state.device(name).filter(|_| command.closes_opens());
    for share in Vec::from_iter(damaged.into_iter().flat_map(|it| state.shares_on(it))) {
        for open in state.opens_of_share(share) {
            close::take(state, fx, open);
        }
    }
    Ok(outcome)
}

impl From<StorageCommand> for crate::Command {
    fn from(command: StorageCommand) -> Self {
        Self::Storage(Box::new(command))
    }
}

pub(crate) fn apply(
    state: &mut State,
    fx: &mut Effects,
    command: &StorageCommand,
) -> CommandResult {
    let now = fx.now;
    match command {
        StorageCommand::Add(name, storage) => {
            return match state.storage_conflict(name, storage) {
                None => Ok(set(state, fx, name, storage)),
                Some(_) => reject(Rejection::Changed),
            };
        }
        StorageCommand::Replace(name, storage) => {
            return match state.replacement_conflict(name, storage) {
                None => Ok(set(state, fx, name, storage)),
                Some(_) => reject(Rejection::Changed),
            };
        }
        StorageCommand::Monitors { fsid, monitors } => {
            let mut all = state.storages().clone();
            of_cluster(&mut all, fsid).for_each(|it| it.monitors.clone_from(monitors));
            return Ok(store(state, fx, all));
        }
        StorageCommand::Device(name, command) => return change_device(state, fx, name, command),
        StorageCommand::Remove(name) => return remove(state, fx, name),
        StorageCommand::Evicted(mounts) => edit(state, |history| {
            let all = &mut history.evictions;
            for mount in mounts {
                if all.iter().all(|known| known.address != mount.address) {
                    all.push(mount.clone());
                }
            }
            all.drain(..all.len().saturating_sub(EVICTIONS_MAX));
        }),
        StorageCommand::MountGone(address) => edit(state, |history| {
            for mount in history
                .evictions
                .iter_mut()
                .filter(|it| it.address == *address)
            {
                mount.gone_at.get_or_insert(now);
            }
        }),
        StorageCommand::EntryRemoved(address) => edit(state, |history| {
            history
                .evictions
                .retain(|it| it.address != *address || it.gone_at.is_none());
        }),
        StorageCommand::EntryRestored(address) => incident::edit(state, |all| {
            if all.restored_fences.len() < RESTORED_MAX && !all.restored_fences.contains(address) {
                all.total += 1;
                all.restored_fences.push(address.clone());
            }
        }),
    }
    Ok(Outcome::Done)
}

fn of_cluster<'a>(
    all: &'a mut BTreeMap<String, ManagedStorage>,
    fsid: &'a str,
) -> impl Iterator<Item = &'a mut ManagedStorage> {
    all.values_mut()
        .filter(|it| it.fsid.eq_ignore_ascii_case(fsid))
}

fn store(state: &mut State, fx: &mut Effects, all: BTreeMap<String, ManagedStorage>) -> Outcome {
    share_option::set_of_cluster(state, fx, &ClusterOption::Storages(all), true)
}

fn set(state: &mut State, fx: &mut Effects, name: &str, new: &ManagedStorage) -> Outcome {
    let mut all = state.storages().clone();
    all.insert(name.to_owned(), new.clone());
    // A Ceph cluster has one fence.
    for storage in of_cluster(&mut all, &new.fsid) {
        (storage.monitors, storage.fence_key) = (new.monitors.clone(), new.fence_key.clone());
    }
    store(state, fx, all)
}

fn remove(state: &mut State, fx: &mut Effects, name: &str) -> CommandResult {
    let mut all = state.storages().clone();
    let is_used = |old: ManagedStorage| state.shares().any(|it| old.contains(&it.settings.path));
    if all.remove(name).is_none_or(is_used) {
        return reject(Rejection::Changed);
    }
    Ok(store(state, fx, all))
}

/// Changes the history, and drops its references to removed nodes and shares.
pub(crate) fn edit(state: &mut State, change: impl FnOnce(&mut StorageHistory)) {
    let mut history = state.storage_history().clone();
    change(&mut history);
    history
        .served_again
        .retain(|share, _| state.share(*share).is_some());
    for mount in &mut history.evictions {
        mount.node.take_if(|node| state.node(*node).is_none());
    }
    if history != *state.storage_history() {
        state.storage_history = history;
        state.touch(RecordKey::StorageHistory);
    }
}

/// Call it before a node begins to serve one share, or all shares.
pub(crate) fn before_serving(state: &mut State, fx: &mut Effects, only: Option<ShareId>) {
    let mut shares = only.map_or_else(
        || state.shares.keys().copied().collect(),
        |share| vec![share],
    );
    shares.retain(|share| {
        state.has_outage(*share)
            && state
                .detached_opens()
                .any(|open| open.is_persistent() && state.live_share_of(open) == *share)
    });
    let now = fx.now;
    if !shares.is_empty() {
        edit(state, |history| {
            history
                .served_again
                .extend(shares.iter().map(|share| (*share, now)))
        });
    }
}

impl State {
    /// The file systems that the nodes mount themselves, by name.
    #[must_use]
    pub fn storages(&self) -> &BTreeMap<String, ManagedStorage> {
        static NONE: BTreeMap<String, ManagedStorage> = BTreeMap::new();
        let recorded = self.cluster_options().find_map(|option| match option {
            ClusterOption::Storages(all) => Some(all),
            _ => None,
        });
        recorded.unwrap_or(&NONE)
    }

    /// The managed storage on which a path lies, with its name.
    #[must_use]
    pub fn storage_at(&self, path: &str) -> Option<(&String, &ManagedStorage)> {
        self.storages()
            .iter()
            .find(|(_, storage)| storage.contains(path))
    }

    /// Why a storage cannot be added, for the operator.
    #[must_use]
    pub fn storage_conflict(&self, name: &str, new: &ManagedStorage) -> Option<String> {
        let all = self.storages();
        if let Some(old) = all.get(name) {
            return (!old.is_same_mount(new)).then(|| {
                format!("storage {name} exists with another file system, path, mount point or client: use --replace, or choose another name")
            });
        }
        if let Some(conflict) = self.place_conflict(name, &new.mount_point) {
            return Some(conflict);
        }
        let sessions = self.node_fences.values().flat_map(|it| &it.storage.ceph);
        let mut clusters = all
            .values()
            .map(|it| &it.fsid)
            .chain(sessions.map(|it| &it.fsid));
        let other = clusters.find(|fsid| !fsid.eq_ignore_ascii_case(&new.fsid))?;
        Some(format!(
            "the nodes already use Ceph cluster {other}, and the fence reaches only one"
        ))
    }

    /// Why a new storage of any kind cannot have this name and mount point.
    fn place_conflict(&self, name: &str, point: &str) -> Option<String> {
        let of_ceph = (self.storages().iter()).map(|(name, it)| (name, &it.mount_point));
        let of_devices = self.devices().map(|it| (&it.name, &it.config.mount_point));
        let all = Vec::from_iter(of_ceph.chain(of_devices));
        for (other, its_point) in &all {
            if *other == name {
                return Some(format!("storage {other} exists: choose another name"));
            }
            if Path::new(point).starts_with(its_point) || Path::new(its_point).starts_with(point) {
                return Some(format!(
                    "{point} overlaps the mount point of storage {other}: choose another one"
                ));
            }
        }
        (all.len() >= STORAGES_MAX)
            .then(|| format!("a cluster has at most {STORAGES_MAX} storages"))
    }

    /// Why a storage cannot be replaced, for the operator.
    #[must_use]
    pub fn replacement_conflict(&self, name: &str, new: &ManagedStorage) -> Option<String> {
        let Some(old) = self.storages().get(name) else {
            return Some(format!("there is no storage {name} to replace"));
        };
        if old.mount_point != new.mount_point {
            let point = &old.mount_point;
            return Some(format!(
                "the shares keep their paths: use --mount-point {point}"
            ));
        }
        let mut shares = self.shares().filter(|it| old.contains(&it.settings.path));
        let served = shares.find(|share| self.nodes().any(|node| node.serves(share.id)))?;
        Some(format!(
            "share {} is served from the present storage: remove the shares first",
            served.name
        ))
    }

    /// The evicted mounts, and the times of share outages.
    #[must_use]
    pub fn storage_history(&self) -> &StorageHistory {
        &self.storage_history
    }

    /// Tells whether nodes run, and none of them serves a share.
    fn has_outage(&self, share: ShareId) -> bool {
        self.level() >= level::STORAGE
            && self.nodes().any(|node| node.is_live())
            && !self.nodes().any(|node| node.serves(share))
    }

    fn live_share_of(&self, open: &Open) -> ShareId {
        self.origin_of(open.share)
            .map_or(open.share, |share| share.id)
    }

    // MS-SMB2 3.3.6.2
    // deviation: a persistent handle has its whole timeout after an outage of its share, during
    // which its client could not reconnect.
    /// The time from which a disconnected handle's timeout must run again, if any.
    pub(crate) fn end_of_outage(&self, open: &Open, now: LogTime) -> Option<LogTime> {
        if self.waits_for_unfenced_node(open) {
            return Some(now);
        }
        let since = open.away.as_ref().filter(|_| open.is_persistent())?.since;
        let share = self.live_share_of(open);
        if self.has_outage(share) {
            return Some(now);
        }
        self.storage_history()
            .served_again
            .get(&share)
            .copied()
            .filter(|at| *at > since)
    }
}
