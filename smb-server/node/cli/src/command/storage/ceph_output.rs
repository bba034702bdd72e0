//! Reads what the `ceph` program prints for `storage add`. The fuzz target of `holdfast-ceph` has
//! this file too.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

/// Why a file system cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileSystemError {
    #[error("unexpected output of `ceph fs ls`: {0}")]
    Unreadable(#[source] serde_json::Error),
    #[error("Ceph has no file system {name}; it has: {names}")]
    NoFileSystem { name: String, names: String },
    #[error("{pool} is no data pool of {name}: add it with `ceph fs add_data_pool {name} {pool}`")]
    NoDataPool { pool: String, name: String },
}

/// `listed`: the output of `ceph fs ls`.
pub(super) fn check_file_system(
    listed: &str,
    name: &str,
    data_pool: Option<&str>,
) -> Result<(), FileSystemError> {
    #[derive(Deserialize)]
    struct FileSystem {
        name: String,
        data_pools: Vec<String>,
    }
    let all: Vec<FileSystem> = serde_json::from_str(listed).map_err(FileSystemError::Unreadable)?;
    let names = Vec::from_iter(all.iter().map(|it| it.name.as_str())).join(", ");
    let found =
        all.iter()
            .find(|it| it.name == name)
            .ok_or_else(|| FileSystemError::NoFileSystem {
                name: name.to_owned(),
                names,
            })?;
    match data_pool {
        Some(pool) if !found.data_pools.iter().any(|it| it == pool) => {
            Err(FileSystemError::NoDataPool {
                pool: pool.to_owned(),
                name: name.to_owned(),
            })
        }
        _ => Ok(()),
    }
}

/// The users, without `client.`, in the output of `ceph auth ls`.
pub(super) fn users_in(listed: &str) -> serde_json::Result<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Listed {
        auth_dump: Vec<Entity>,
    }
    let all = serde_json::from_str::<Listed>(listed)?.auth_dump;
    let user = |it: &Entity| it.entity.strip_prefix("client.").map(str::to_owned);
    Ok(all.iter().filter_map(user).collect())
}

/// What the output of `ceph auth get` allows at a service.
pub(super) fn capabilities_in(got: &str, service: &str) -> serde_json::Result<String> {
    let [mut user]: [Entity; 1] = serde_json::from_str(got)?;
    Ok(user.caps.remove(service).unwrap_or_default())
}

#[derive(Deserialize)]
struct Entity {
    entity: String,
    caps: BTreeMap<String, String>,
}

/// The users of the sessions in the output of `ceph tell mds.NAME client ls`.
pub(super) fn users_of_sessions(listed: &str) -> serde_json::Result<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Session {
        client_metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        entity_id: Option<String>,
    }
    let all: Vec<Session> = serde_json::from_str(listed)?;
    let users = all.into_iter().map(|it| it.client_metadata.entity_id);
    Ok(users.flatten().collect())
}

/// The names of the options in the output of `ceph config dump`.
pub(super) fn options_in(dump: &str) -> serde_json::Result<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Setting {
        name: String,
    }
    let all: Vec<Setting> = serde_json::from_str(dump)?;
    Ok(all.into_iter().map(|it| it.name).collect())
}
