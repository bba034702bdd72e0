//! Reads what the `ceph` program prints for `storage add`. The fuzz target of `holdfast-ceph` has
//! this file too.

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

/// A value in a configuration or keyring that Ceph has printed.
pub(super) fn value_in(text: &str, section: &str, key: &str) -> Option<String> {
    let lines = text
        .lines()
        .map(str::trim)
        .skip_while(|line| *line != format!("[{section}]"))
        .skip(1);
    let mut pairs = lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='));
    Some(
        pairs
            .find(|(name, _)| name.trim() == key)?
            .1
            .trim()
            .to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_only_from_its_own_section() {
        let keyring = "[client.a]\r\n\tcaps mon = \"allow r\"\r\n[client.b]\r\n\tkey = QQ==\r\n";
        assert_eq!(
            ["client.a", "client.b"].map(|user| value_in(keyring, user, "key")),
            [None, Some("QQ==".to_owned())]
        );
    }
}
