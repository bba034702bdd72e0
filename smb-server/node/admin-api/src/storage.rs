//! Managed storage: the file systems that the nodes mount themselves.

mod device;

use std::{collections::BTreeMap, path::Path};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::device::{DeviceAdd, DeviceFormat, DeviceView, StorageMove};

/// What the fence's key may do at the monitors: read, and blocklist one mount at a time. A nonce of
/// 0 would stand for a whole machine, and a short one for a network.
pub const FENCE_MON_CAPS: &str = r#"allow r, allow command "osd blocklist" with addr regex "^([0-9.]+|[[][0-9a-f:.]+[]]):0/[1-9][0-9]{3,}$""#;
/// It may give commands to the metadata servers, and may mount no file system.
pub const FENCE_MDS_CAPS: &str = "allow * fsname=none";

/// A CephFS client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MountClient {
    /// `ceph-fuse`.
    #[default]
    Fuse,
    /// The kernel's client.
    Kernel,
}

impl MountClient {
    /// As it is written.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Fuse => "fuse",
            Self::Kernel => "kernel",
        }
    }
}

/// What is mounted where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StorageMount {
    /// The name of the file system; empty for a failover storage.
    pub cephfs: String,
    /// The directory in the file system.
    pub path: String,
    /// The mount point on each node.
    pub mount_point: String,
    /// The client.
    #[serde(default)]
    pub client: MountClient,
    /// The data pool of new shares.
    pub data_pool: Option<String>,
}

/// Tells whether a name is safe in a file name, a mount option and a CephX capability.
#[must_use]
pub fn is_plain_name(name: &str) -> bool {
    name.len() <= 128
        && !name.is_empty()
        && !name.starts_with(['-', '.'])
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn is_plain_path(path: &str) -> bool {
    let rest = path.strip_prefix('/').filter(|_| path.len() <= 1024);
    rest.is_some_and(|rest| rest.split('/').all(is_plain_name))
}

/// Tells whether a text is safe as the value of `mon_host` in Ceph's configuration.
#[must_use]
pub fn is_monitor_list(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "[]:.,/-_ ".contains(c);
    (1..=2048).contains(&text.len()) && text.chars().all(is_allowed)
}

/// A value in a configuration or keyring that Ceph has printed.
#[must_use]
pub fn value_in(text: &str, section: &str, key: &str) -> Option<String> {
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

/// Names the likely cause if Ceph's programs fail with this secret. Its first two bytes are its type.
#[must_use]
pub fn key_type_problem(secret: &str) -> Option<&'static str> {
    secret.starts_with("Ag").then_some(
        "the key has the type aes256k, which older versions of Ceph cannot read, such as those of Debian 12 and 13: install the packages of the Ceph cluster's version, or use keys of the type aes",
    )
}

/// Why a [`StorageMount`] is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMount {
    /// This name of a storage, file system or pool is invalid.
    #[error("{0:?} is not a valid name: use up to 128 letters, digits, and - _ .")]
    Name(String),
    /// This path is invalid.
    #[error(
        "{0:?} is not a valid directory: use an absolute path of letters, digits, and - _ . in which no name begins with - or ."
    )]
    Directory(String),
    /// This mount option is invalid, or unsafe.
    #[error("the mount option {0:?} is not allowed: see docs/operations/failover-storage.md")]
    Option(String),
}

impl StorageMount {
    /// Checks the spelling of all names.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn check(&self, name: &str) -> Result<(), InvalidMount> {
        let names = [name, &self.cephfs]
            .into_iter()
            .chain(self.data_pool.as_deref());
        if let Some(wrong) = names.into_iter().find(|it| !is_plain_name(it)) {
            return Err(InvalidMount::Name(wrong.to_owned()));
        }
        let mut paths = [&self.mount_point]
            .into_iter()
            .chain((self.path != "/").then_some(&self.path));
        paths
            .find(|path| !is_plain_path(path))
            .map_or(Ok(()), |wrong| Err(InvalidMount::Directory(wrong.clone())))
    }

    /// The directory that is mounted, and the name of the directory in it that takes the shares.
    /// Ceph takes snapshots of a subvolume only above its data directory.
    #[must_use]
    pub fn mounted_path(&self) -> (&str, Option<&str>) {
        match self.path.rsplit_once('/') {
            Some((above, last))
                if above.starts_with("/volumes/") && above.matches('/').count() == 3 =>
            {
                (above, Some(last))
            }
            _ => (&self.path, None),
        }
    }

    /// The directory on the nodes that takes the shares.
    #[must_use]
    pub fn directory(&self) -> String {
        let inner = self
            .mounted_path()
            .1
            .map(|name| Path::new(&self.mount_point).join(name));
        inner.map_or_else(
            || self.mount_point.clone(),
            |path| path.display().to_string(),
        )
    }
}

/// A CephX key.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct StorageKey {
    /// The user, without `client.`.
    pub user: String,
    /// The secret, in Base64.
    pub secret: String,
}

/// Adds a storage, or replaces its keys, monitors and data pool.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageAdd {
    /// Its name.
    pub name: String,
    /// What is mounted where.
    pub mount: StorageMount,
    /// The fsid of the Ceph cluster.
    pub fsid: String,
    /// The value of `mon_host`.
    pub monitors: String,
    /// The key of the mounts.
    pub mount_key: StorageKey,
    /// The key of the fence.
    pub fence_key: StorageKey,
    /// Gives a storage whose shares are not served another file system, as after a restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace: bool,
}

/// New addresses of the monitors of a storage's Ceph cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageMonitors {
    /// The name of the storage.
    pub name: String,
    /// The value of `mon_host`.
    pub monitors: String,
}

/// A storage, without its keys.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StorageView {
    /// Its name.
    pub name: String,
    /// What is mounted where.
    pub mount: StorageMount,
    /// The fsid of the Ceph cluster.
    pub fsid: String,
    /// The Ceph user of the mounts.
    pub user: String,
    /// The Ceph user of the fence.
    #[serde(default)]
    pub fence_user: String,
    /// Only for a failover storage, which has no fsid and no users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<DeviceView>,
    /// Its state at each file server, by the node's name.
    pub nodes: BTreeMap<String, MountState>,
}

/// The state of a storage at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", tag = "state", content = "reason")]
pub enum MountState {
    /// The node has mounted it.
    Mounted,
    /// Another program has mounted a CephFS there, as from `/etc/fstab`.
    External,
    /// The first attempt is in progress.
    Mounting,
    /// It is not mounted, or does not answer.
    Failed(String),
    /// The node does not report.
    Unknown(String),
    /// The mount has an old key or old options, and the node will replace it.
    Outdated(String),
    /// Failover storage: the node could take it over.
    Standby,
    /// Failover storage: the node could not take it over.
    NotReady(String),
}

impl std::fmt::Display for MountState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Mounted => write!(f, "mounted"),
            Self::External => write!(f, "mounted outside Holdfast"),
            Self::Standby => write!(f, "standby"),
            Self::NotReady(reason) => write!(f, "not ready: {reason}"),
            Self::Mounting => write!(f, "mounting"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
            Self::Unknown(reason) => write!(f, "unknown: {reason}"),
            Self::Outdated(reason) => write!(f, "outdated: {reason}"),
        }
    }
}

/// What a node knows about its storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StorageFacts {
    /// Why it could not mount CephFS, by mount point.
    pub mount_failures: BTreeMap<String, String>,
    /// Why a mount must be replaced, and what that waits for, by mount point.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outdated_mounts: BTreeMap<String, String>,
    /// The state of each failover storage there, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, MountState>,
    /// The file of the oldest request that hangs, by share.
    pub stalled_files: BTreeMap<String, String>,
    /// Up to 10 files that are near the `max_file_size` of CephFS, or have reached it lately.
    pub large_files: Vec<LargeFile>,
    /// The data pools that hold thick-provisioned shares, by name.
    pub pools: BTreeMap<String, PoolUse>,
    /// Its failover journals that are being merged.
    pub journals_merging: usize,
    /// Those that take no more writes.
    pub journals_full: usize,
    /// The data in its journals that their files lack.
    pub journal_bytes: u64,
    /// How long CephFS would block its open files that can get no journal, in seconds.
    pub recovery_s: Option<u64>,
    /// How long CephFS would block all its open files, in seconds.
    pub recovery_without_journals_s: Option<u64>,
}

/// A file that cannot grow much further.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct LargeFile {
    /// The share.
    pub share: String,
    /// The path in the share.
    pub path: String,
    /// The largest size of a file there.
    pub limit_bytes: u64,
    /// A request was refused for that limit.
    pub is_refused: bool,
}

/// What a data pool can hold, and what was promised of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PoolUse {
    /// Its used and available bytes.
    pub size_bytes: u64,
    /// The sizes of the files in its thick-provisioned shares.
    pub promised_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(path: &str) -> StorageMount {
        StorageMount {
            cephfs: "fs".into(),
            path: path.into(),
            mount_point: "/srv/a".into(),
            client: MountClient::Fuse,
            data_pool: None,
        }
    }

    #[test]
    fn a_subvolume_is_mounted_above_its_data_directory() {
        for (path, mounted, directory) in [
            ("/", "/", "/srv/a"),
            ("/a/b/c/d", "/a/b/c/d", "/srv/a"),
            (
                "/volumes/_nogroup/v/1-2",
                "/volumes/_nogroup/v",
                "/srv/a/1-2",
            ),
        ] {
            let mount = mount(path);
            assert_eq!(
                (
                    mount.check("a"),
                    mount.mounted_path().0,
                    &*mount.directory()
                ),
                (Ok(()), mounted, directory)
            );
        }
    }

    #[test]
    fn a_key_is_read_only_from_its_own_section() {
        let keyring = "[client.a]\r\n\tcaps mon = \"allow r\"\r\n[client.b]\r\n\tkey = QQ==\r\n";
        assert_eq!(
            ["client.a", "client.b"].map(|user| value_in(keyring, user, "key")),
            [None, Some("QQ==".to_owned())]
        );
    }

    #[test]
    fn no_name_can_add_an_option_or_a_capability() {
        for text in ["", "..", "a,ro", "a allow *", "a\nb", "-o", "a/../b"] {
            assert!(mount("/").check(text).is_err(), "{text:?}");
            assert!(mount(&format!("/a/{text}")).check("a").is_err(), "{text:?}");
        }
    }
}
