//! Failover storage: a LUN or a DRBD resource that one node mounts at a time.

use std::{collections::BTreeSet, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{InvalidMount, is_plain_name, is_plain_path};

/// A socket is named after a DRBD resource.
const RESOURCE_BYTES_MAX: usize = 64;
const OPTIONS_MAX: usize = 32;
/// These skip the replay of the log or its flushes, hide errors, or use a device without a fence.
const UNSAFE_OPTIONS: [&str; 13] = [
    "barrier",
    "data",
    "errors",
    "journal_dev",
    "journal_path",
    "logdev",
    "nobarrier",
    "noload",
    "norecovery",
    "nouuid",
    "ro",
    "rtdev",
    "sb",
];

/// A file system that can be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DeviceFormat {
    /// XFS.
    Xfs,
    /// ext4.
    Ext4,
}

/// Adds a failover storage, changes it, or checks it for new nodes. What is left out stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DeviceAdd {
    /// Its name.
    pub name: String,
    /// The path of a LUN at the node that is asked.
    pub device: Option<String>,
    /// The name of a DRBD resource.
    pub drbd: Option<String>,
    /// The mount point; at first /srv/NAME.
    pub mount_point: Option<String>,
    /// The options of the file system, with commas between them.
    pub mount_options: Option<String>,
    /// The floating IPs that follow the owner.
    pub floating_ips: Option<BTreeSet<IpAddr>>,
    /// Makes this file system on a blank device.
    pub format: Option<DeviceFormat>,
    /// The device has no reservations, and the cluster's fence powers machines off.
    pub power_fence: bool,
    /// Removes the reservation of another cluster.
    pub take_over: bool,
}

impl DeviceAdd {
    /// The mount point of a new storage.
    #[must_use]
    pub fn mount_point_or_default(&self) -> String {
        (self.mount_point.clone()).unwrap_or_else(|| format!("/srv/{}", self.name))
    }

    /// Checks the spelling of all names and options.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn check(&self) -> Result<(), InvalidMount> {
        // `all` is every resource to DRBD's programs.
        let is_resource =
            |it: &&String| is_plain_name(it) && it.len() <= RESOURCE_BYTES_MAX && *it != "all";
        let wrong = Some(&self.name).filter(|it| !is_plain_name(it));
        if let Some(wrong) = wrong.or(self.drbd.as_ref().filter(|it| !is_resource(it))) {
            return Err(InvalidMount::Name(wrong.clone()));
        }
        let wrong = Some(self.mount_point_or_default()).filter(|it| !is_plain_path(it));
        if let Some(wrong) = wrong.or(self.device.clone().filter(|it| !it.starts_with('/'))) {
            return Err(InvalidMount::Directory(wrong));
        }
        let is_allowed = |(position, option): &(usize, &str)| {
            let (name, value) = option.split_once('=').unwrap_or((option, "on"));
            *position < OPTIONS_MAX
                && is_plain_name(name)
                && is_plain_name(value)
                && !UNSAFE_OPTIONS.contains(&name)
        };
        let options = self
            .mount_options
            .iter()
            .flat_map(|it| it.split_terminator(','));
        let wrong = options.enumerate().find(|it| !is_allowed(it));
        wrong.map_or(Ok(()), |(_, option)| {
            Err(InvalidMount::Option(option.to_owned()))
        })
    }
}

/// Hands a failover storage to another node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageMove {
    /// The name of the storage.
    pub name: String,
    /// The new owner; None: any standby.
    pub node: Option<u64>,
    /// DRBD: uses that node's disk although it may lack acknowledged writes, and closes all handles.
    #[serde(default)]
    pub accept_data_loss: bool,
}

/// What only a failover storage has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceView {
    /// The path of the LUN at the node where it was added.
    pub device: Option<String>,
    /// The id by which every node finds the LUN.
    pub id: Option<String>,
    /// The DRBD resource.
    pub drbd: Option<String>,
    /// `xfs` or `ext4`.
    pub file_system: String,
    /// What keeps a former owner from writing: `reservations`, `drbd` or `power`.
    pub fence: String,
    /// The options of the file system.
    pub mount_options: String,
    /// The floating IPs that follow the owner.
    pub floating_ips: BTreeSet<IpAddr>,
    /// The name of the node that owns it.
    pub owner: Option<String>,
}

impl DeviceView {
    /// The file system and its device, for the operator.
    #[must_use]
    pub fn source(&self) -> String {
        let mut names = [&self.id, &self.device, &self.drbd].into_iter().flatten();
        format!(
            "{} on {}",
            self.file_system,
            names.next().map_or("", String::as_str)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_may_skip_the_log_and_no_name_may_mean_all_resources() {
        let check = |drbd: &str, options: &str| {
            let request = DeviceAdd {
                name: "data".to_owned(),
                drbd: Some(drbd.to_owned()),
                mount_options: Some(options.to_owned()),
                ..DeviceAdd::default()
            };
            request.check()
        };
        assert_eq!(check("r0", ""), Ok(()));
        assert_eq!(check("r0", "uquota,logbsize=256k"), Ok(()));
        for wrong in ["norecovery", "errors=continue", "a b", "logdev=/dev/sdb"] {
            let refused = Err(InvalidMount::Option(wrong.to_owned()));
            assert_eq!(check("r0", &format!("uquota,{wrong}")), refused);
        }
        for wrong in ["all", "--force", "a/b"] {
            assert_eq!(check(wrong, ""), Err(InvalidMount::Name(wrong.to_owned())));
        }
    }
}
