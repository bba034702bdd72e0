//! Adds a failover storage, or checks it again for nodes that have joined.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use admin_api::storage::{DeviceAdd, DeviceFormat};
use device_owner::{Fence, Grant};
use holdfast_base::may_hang;
use persistence::Store;
use persistence_model::{
    Device, DeviceCommand, DeviceConfig, DeviceFileSystem, DeviceSource, FileSystemKind, NodeId,
};
use tokio::time::{Instant, sleep};

use super::{Operation, refuse};
use crate::device::{
    DeviceError,
    check::{Action, INSPECT_MAX, InspectDevice, Inspected},
    disk::Disk,
};

/// How long the machines of a DRBD resource that was just started may take to connect.
const CONNECT_MAX: Duration = Duration::from_secs(20);
const CONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Adds or changes a storage. It is offline during its check, which is made only if a node needs it.
/// `has_power_fence`: the cluster has a fence program.
///
/// # Errors
/// The cause and the remedy. A new storage is then not recorded, and an old one stays in service.
pub async fn add(
    store: &Store,
    request: &DeviceAdd,
    has_power_fence: bool,
) -> Result<(), DeviceError> {
    let operation = Operation {
        store,
        name: &request.name,
    };
    let old = operation.storage().ok();
    let source = source_of(request, old.as_ref()).await?;
    let fence = fence_of(request, &source, old.as_ref(), has_power_fence)?;
    let servers: BTreeSet<NodeId> = store.with_state(|state| {
        state
            .nodes()
            .filter(|it| !it.is_voter_only())
            .map(|it| it.id)
            .collect()
    });
    let checked = old.as_ref().filter(|it| !it.members.is_empty());
    let define = async |file_system| {
        let config = config_of(request, source.clone(), file_system, old.as_ref());
        if let Some(conflict) = store.with_state(|it| it.device_conflict(&request.name, &config)) {
            return refuse(conflict);
        }
        let key_prefix = uuid::Uuid::new_v4().as_fields().0.max(1);
        operation
            .propose(DeviceCommand::Define {
                config,
                fence,
                key_prefix,
            })
            .await
    };
    if let Some(old) = checked {
        define(old.config.file_system).await?;
        let is_checked = |it: &NodeId| old.members.contains(it) || !old.needs(*it);
        if servers.iter().all(is_checked) && !old.ownership.is_paused {
            return Ok(());
        }
    }
    operation.check_live(&servers)?;
    let call = InspectDevice {
        source: source.clone(),
        new_mount_point: old.is_none().then(|| request.mount_point_or_default()),
        formats: request.format.is_some(),
    };
    let seen = operation.inspect(&servers, &call).await?;
    let (file_system, formats) = file_system_of(request, &seen, old.as_ref())?;
    define(file_system).await?;
    let members = Vec::from_iter(seen.into_keys());
    let proven = operation.prove(&members, request.take_over, formats).await;
    match (&proven, &old) {
        (Ok(()), _) => {}
        (Err(_), None) => _ = super::remove(store, &request.name).await,
        (Err(_), Some(_)) if checked.is_some() => _ = operation.resume().await,
        (Err(_), Some(_)) => {}
    }
    proven
}

async fn source_of(request: &DeviceAdd, old: Option<&Device>) -> Result<DeviceSource, DeviceError> {
    match (request.device.clone(), request.drbd.clone(), old) {
        (Some(path), None, _) => {
            let identify = move || {
                Ok(DeviceSource::Disk {
                    id: Disk::at(&path)?.id()?,
                    path,
                })
            };
            may_hang::within(INSPECT_MAX, identify).await?
        }
        (None, Some(resource), _) => Ok(DeviceSource::Drbd(resource)),
        (None, None, Some(old)) => Ok(old.config.source.clone()),
        _ => refuse("specify either a device or a DRBD resource"),
    }
}

fn fence_of(
    request: &DeviceAdd,
    source: &DeviceSource,
    old: Option<&Device>,
    has_power_fence: bool,
) -> Result<Fence, DeviceError> {
    let is_kept = |it: &&Device| !it.members.is_empty() || request.device.is_none();
    let kept = old.filter(is_kept).map(|it| it.ownership.fence);
    match (source, request.power_fence, kept) {
        (DeviceSource::Drbd(_), true, _) => refuse("DRBD needs no --power-fence"),
        (DeviceSource::Drbd(_), false, _) => Ok(Fence::Drbd),
        (_, true, _) if !has_power_fence => refuse(
            "--power-fence needs a fence that powers machines off: set one first, as in docs/operations/fencing.md",
        ),
        (_, true, Some(Fence::Reservations)) => {
            refuse("the storage uses reservations: remove it, and add it again")
        }
        (_, true, _) | (_, false, Some(Fence::PowerOff)) => Ok(Fence::PowerOff),
        (_, false, _) => Ok(Fence::Reservations),
    }
}

/// What the request leaves out stays as it is.
fn config_of(
    request: &DeviceAdd,
    source: DeviceSource,
    file_system: DeviceFileSystem,
    old: Option<&Device>,
) -> DeviceConfig {
    let old = old.map(|it| &it.config);
    let point = request
        .mount_point
        .clone()
        .or(old.map(|it| it.mount_point.clone()));
    let options = request
        .mount_options
        .clone()
        .or(old.map(|it| it.mount_options.clone()));
    let addresses = request
        .floating_ips
        .clone()
        .or(old.map(|it| it.floating_ips.clone()));
    DeviceConfig {
        source,
        file_system,
        mount_point: point.unwrap_or_else(|| request.mount_point_or_default()),
        mount_options: options.unwrap_or_default(),
        floating_ips: addresses
            .into_iter()
            .flatten()
            .map(|it| it.to_canonical())
            .collect(),
    }
}

/// The file system that the nodes see, or the one to make, and whether it is to be made.
fn file_system_of(
    request: &DeviceAdd,
    seen: &BTreeMap<NodeId, Inspected>,
    old: Option<&Device>,
) -> Result<(DeviceFileSystem, bool), DeviceError> {
    let mut all = seen.values().map(|it| it.file_system);
    let found = all.next().flatten();
    if all.any(|it| it != found) {
        return refuse(
            "the nodes see different file systems on the device: check that it is the same one on each machine",
        );
    }
    let device = || (request.device.clone()).unwrap_or("the device".to_owned());
    let is_own = |found| old.is_some_and(|it| it.config.file_system == found);
    match (found, request.format) {
        (Some(found), Some(_)) if !is_own(found) => Err(DeviceError::NotBlank(
            device(),
            found.kind.word().to_owned(),
        )),
        (Some(found), _) => Ok((found, false)),
        (None, None) => Err(DeviceError::NoFileSystem(device())),
        (None, Some(format)) => {
            let kind = match format {
                DeviceFormat::Xfs => FileSystemKind::Xfs,
                DeviceFormat::Ext4 => FileSystemKind::Ext4,
            };
            let uuid = uuid::Uuid::new_v4().into_bytes();
            Ok((DeviceFileSystem { kind, uuid }, true))
        }
    }
}

impl Operation<'_> {
    /// What the nodes see that have the device.
    async fn inspect(
        &self,
        servers: &BTreeSet<NodeId>,
        call: &InspectDevice,
    ) -> Result<BTreeMap<NodeId, Inspected>, DeviceError> {
        let mut deadline = None;
        loop {
            let mut seen = BTreeMap::new();
            for node in servers {
                seen.extend(
                    self.ask(*node, call, INSPECT_MAX)
                        .await?
                        .map(|it| (*node, it)),
                );
            }
            if matches!(call.source, DeviceSource::Drbd(_)) && seen.len() != servers.len().min(2) {
                let because = format!(
                    "{} file servers have this DRBD resource, not two",
                    seen.len()
                );
                return Err(DeviceError::Drbd(because));
            }
            // The only file server of a restored cluster needs no peer.
            let is_alone = |it: &&Inspected| seen.len() == 1 && it.is_up_to_date;
            let problem = seen
                .values()
                .filter(|it| !is_alone(it))
                .find_map(|it| it.drbd_problem.as_ref());
            let Some(problem) = problem else {
                return Ok(seen);
            };
            if Instant::now() >= *deadline.get_or_insert(Instant::now() + CONNECT_MAX) {
                return refuse(format!(
                    "{problem}: repeat this when both disks are connected and up to date"
                ));
            }
            sleep(CONNECT_PAUSE).await;
        }
    }

    /// Shows that the device refuses each of these nodes as a former owner, and admits them.
    async fn prove(
        &self,
        members: &[NodeId],
        takes_over: bool,
        formats: bool,
    ) -> Result<(), DeviceError> {
        let (&first, _) = members
            .split_first()
            .expect("the node that was asked is a file server");
        let count = u32::try_from(members.len()).expect("a cluster has few nodes");
        let last = self.pause(count + 1).await?;
        let first_action = if formats {
            Action::ExpectBlank
        } else {
            Action::ExpectUnused
        };
        for node in members {
            self.at(*node, last, first_action).await?;
        }
        let mut keys = (last.0 - u64::from(count)..=last.0).map(Grant);
        match self.storage()?.ownership.fence {
            Fence::PowerOff => {}
            Fence::Drbd => {
                for node in members {
                    self.at(*node, last, Action::CallHandler).await?;
                }
            }
            Fence::Reservations => {
                if takes_over {
                    self.at(first, last, Action::Clear(last)).await?;
                }
                // The reservation goes round once, and ends at the first node.
                let mut holder = None;
                for (&node, key) in members.iter().chain([&first]).zip(&mut keys) {
                    self.at(node, last, Action::Reserve(key)).await?;
                    if let Some(former) = holder.replace(node).filter(|it| *it != node) {
                        self.at(former, last, Action::ExpectFenced).await?;
                    }
                }
            }
        }
        if formats {
            self.at(first, last, Action::Format).await?;
        }
        let members = members.iter().copied().collect();
        self.propose(DeviceCommand::Admit {
            last_key: last,
            members,
        })
        .await
    }
}
