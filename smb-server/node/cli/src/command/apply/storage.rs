//! The managed storage in the file of `holdfast apply`. It is added before all other changes,
//! because the directories of shares are checked on it. It is never pruned.

use std::collections::BTreeMap;

use admin_api::{
    routes::GetStorage,
    storage::{MountClient, StorageMount},
};
use holdfast_base::exit::{DATA, Failure};
use serde::{Deserialize, Serialize};

use crate::{client::AdminClient, command::storage};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Storage {
    cephfs: String,
    path: Option<String>,
    mount_point: Option<String>,
    #[serde(default)]
    client: MountClient,
    data_pool: Option<String>,
}

impl Storage {
    fn mount(&self, name: &str) -> StorageMount {
        StorageMount {
            cephfs: self.cephfs.clone(),
            path: self.path.clone().unwrap_or_else(|| "/".to_owned()),
            mount_point: self
                .mount_point
                .clone()
                .unwrap_or_else(|| format!("/srv/{name}")),
            client: self.client,
            data_pool: self.data_pool.clone(),
        }
    }
}

/// The cluster's storage.
pub(super) fn present(client: &AdminClient) -> Result<BTreeMap<String, Storage>, Failure> {
    let all = client.call(GetStorage)?;
    let entry = |StorageMount {
                     cephfs,
                     path,
                     mount_point,
                     client,
                     data_pool,
                 }| Storage {
        cephfs,
        path: Some(path),
        mount_point: Some(mount_point),
        client,
        data_pool,
    };
    Ok(all
        .into_iter()
        .map(|view| (view.name, entry(view.mount)))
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
        let (mount, old) = (
            storage.mount(name),
            present.get(name).map(|old| old.mount(name)),
        );
        mount
            .check(name)
            .map_err(|wrong| Failure::new(DATA, wrong))?;
        if old.as_ref() != Some(&mount) {
            changes.push(format!(
                "{} storage {name}",
                if old.is_some() { "change" } else { "add" }
            ));
            if !is_dry {
                storage::check_mounted(&storage::add(
                    client,
                    name,
                    mount,
                    &storage::CephArgs::default(),
                )?)?;
            }
        }
    }
    Ok(changes)
}
