//! The managed storage in the file of `holdfast apply`. It is added before all other changes,
//! because the directories of shares are checked on it. It is never pruned, and never formatted.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use admin_api::{
    routes::GetStorage,
    storage::{DeviceAdd, MountClient, StorageMount, StorageView},
};
use holdfast_base::exit::{DATA, Failure};
use serde::{Deserialize, Serialize};

use crate::{client::AdminClient, command::storage};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct Storage {
    #[serde(skip_serializing_if = "Option::is_none")]
    cephfs: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    mount_point: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<MountClient>,
    data_pool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    device: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drbd: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    mount_options: String,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    floating_ips: BTreeSet<IpAddr>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    power_fence: bool,
}

/// What an entry asks for, with its defaults.
#[derive(PartialEq)]
enum Wanted {
    Ceph(StorageMount),
    Device(DeviceAdd),
}

impl Storage {
    fn of(StorageView { mount, device, .. }: StorageView) -> Self {
        let mount_point = Some(mount.mount_point);
        match device {
            Some(it) => Self {
                mount_point,
                device: it.device,
                drbd: it.drbd,
                mount_options: it.mount_options,
                floating_ips: it.floating_ips,
                power_fence: it.fence == "power",
                ..Self::default()
            },
            None => Self {
                cephfs: Some(mount.cephfs),
                path: Some(mount.path),
                mount_point,
                client: Some(mount.client),
                data_pool: mount.data_pool,
                ..Self::default()
            },
        }
    }

    fn wanted(&self, name: &str) -> Result<Wanted, Failure> {
        let mount_point = (self.mount_point.clone()).unwrap_or_else(|| format!("/srv/{name}"));
        let of_ceph = self.path.is_some() || self.client.is_some() || self.data_pool.is_some();
        let of_device =
            !self.mount_options.is_empty() || !self.floating_ips.is_empty() || self.power_fence;
        let (checked, wanted) = match (&self.cephfs, &self.device, &self.drbd) {
            (Some(cephfs), None, None) if !of_device => {
                let mount = StorageMount {
                    cephfs: cephfs.clone(),
                    path: self.path.clone().unwrap_or_else(|| "/".to_owned()),
                    mount_point,
                    client: self.client.unwrap_or_default(),
                    data_pool: self.data_pool.clone(),
                };
                (mount.check(name), Wanted::Ceph(mount))
            }
            (None, device, drbd) if device.is_some() != drbd.is_some() && !of_ceph => {
                let request = DeviceAdd {
                    name: name.to_owned(),
                    device: device.clone(),
                    drbd: drbd.clone(),
                    mount_point: Some(mount_point),
                    mount_options: Some(self.mount_options.clone()),
                    floating_ips: Some(self.floating_ips.clone()),
                    power_fence: self.power_fence,
                    ..DeviceAdd::default()
                };
                (request.check(), Wanted::Device(request))
            }
            _ => {
                let message = format!(
                    "storage {name} needs one of cephfs, device and drbd, and only the keys of that kind"
                );
                return Err(Failure::new(DATA, message));
            }
        };
        checked
            .map(|()| wanted)
            .map_err(|wrong| Failure::new(DATA, wrong))
    }
}

/// The cluster's storage.
pub(super) fn present(client: &AdminClient) -> Result<BTreeMap<String, Storage>, Failure> {
    let all = client.call(GetStorage)?.into_iter();
    Ok(all
        .map(|view| (view.name.clone(), Storage::of(view)))
        .collect())
}

/// Adds what differs, with this machine's Ceph configuration. Returns a line for each change.
pub(super) fn apply(
    client: &AdminClient,
    wanted: &BTreeMap<String, Storage>,
    is_dry: bool,
) -> Result<Vec<String>, Failure> {
    let (present, mut changes) = (present(client)?, Vec::new());
    for (name, storage) in wanted {
        let (new, old) = (storage.wanted(name)?, present.get(name));
        if old.is_some_and(|it| it.wanted(name).as_ref() == Ok(&new)) {
            continue;
        }
        let verb = if old.is_some() { "change" } else { "add" };
        changes.push(format!("{verb} storage {name}"));
        let view = match new {
            _ if is_dry => continue,
            Wanted::Ceph(mount) => {
                storage::add(client, name, mount, &storage::CephArgs::default())?
            }
            Wanted::Device(mut request) => {
                // The recorded path may name another disk at this node.
                request
                    .device
                    .take_if(|path| old.is_some_and(|it| it.device.as_ref() == Some(path)));
                storage::device::send(client, request)?
            }
        };
        storage::check_mounted(&view)?;
    }
    Ok(changes)
}
