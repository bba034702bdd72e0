//! Evicts CephFS sessions, from Ceph 16 on.
//!
//! An eviction is an entry in the blocklist. Knows nothing of nodes.

use std::hash::{BuildHasher as _, RandomState};

use persistence_model::{CephSession, MountAddress};
use serde::{Deserialize, Serialize};

use super::{
    CephError, blocklist, mds,
    monitors::{AskMonitors, MonitorCommand, Monitors},
};

/// No client has this address (RFC 5737).
const NO_CLIENT: &str = "192.0.2.255:0";

/// A session to evict; also an element of `HOLDFAST_CEPH_SESSIONS`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    #[serde(flatten)]
    pub(super) session: CephSession,
    /// None if its node has not recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<String>,
}

/// Refuses mounts of another Ceph cluster than that of the monitors.
pub(super) async fn check_cluster(
    monitors: &impl AskMonitors,
    fsids: &[&str],
) -> Result<(), CephError> {
    #[derive(Deserialize)]
    struct Cluster {
        fsid: String,
    }
    let Cluster { fsid } = monitors.read(MonitorCommand::Fsid).await?;
    match fsids
        .iter()
        .find(|other| !other.eq_ignore_ascii_case(&fsid))
    {
        None => Ok(()),
        Some(other) => Err(CephError::OtherCluster {
            of_mount: (*other).to_owned(),
            of_monitors: fsid,
        }),
    }
}

/// Blocklists these mounts, and returns their addresses. An MDS is asked only for an address that
/// was not recorded; a mount that no MDS knows either has been unmounted or evicted already.
pub(super) async fn evict(
    monitors: &impl AskMonitors,
    mounts: &[Mount],
) -> Result<Vec<String>, CephError> {
    let fsids: Vec<&str> = mounts.iter().map(|m| m.session.fsid.as_str()).collect();
    check_cluster(monitors, &fsids).await?;
    let mut addresses: Vec<String> = mounts.iter().filter_map(|m| m.address.clone()).collect();
    blocklist::add_all(monitors, &addresses).await?;
    let unknown = mounts.iter().filter(|mount| mount.address.is_none());
    let ids: Vec<u64> = unknown.map(|mount| mount.session.client).collect();
    let found = mds::addresses_of(monitors, &ids).await;
    let found = found.map_err(|error| CephError::NoAddress(error.into()))?;
    let found: Vec<String> = found.into_iter().flatten().collect();
    blocklist::add_all(monitors, &found).await?;
    addresses.extend(found);
    Ok(addresses)
}

/// Tells whether each of these mounts still has the session that it had at its address. The
/// blocklist alone cannot tell: its entries expire, and an operator can remove them.
pub(super) async fn are_alive(
    monitors: &impl AskMonitors,
    mounts: &[MountAddress],
) -> Result<bool, CephError> {
    let fsids: Vec<&str> = mounts.iter().map(|mount| mount.fsid.as_str()).collect();
    check_cluster(monitors, &fsids).await?;
    for mount in mounts {
        if blocklist::contains(monitors, &mount.address).await? {
            return Ok(false);
        }
    }
    let ids: Vec<u64> = mounts.iter().map(|mount| mount.client).collect();
    let found = mds::addresses_of(monitors, &ids).await?;
    let recorded = mounts.iter().map(|mount| Some(mount.address.as_str()));
    Ok(found.iter().map(Option::as_deref).eq(recorded))
}

/// Tries everything that an eviction of these mounts needs, and evicts nothing.
pub(super) async fn check(monitors: &Monitors, mounts: &[(String, u64)]) -> Result<(), CephError> {
    let fsids: Vec<&str> = mounts.iter().map(|(fsid, _)| fsid.as_str()).collect();
    check_permission(monitors, &fsids).await?;
    let is_listed = |clients: &[mds::Client], id: u64| clients.iter().any(|client| client.id == id);
    let missing = |clients: &[mds::Client]| mounts.iter().find(|(_, id)| !is_listed(clients, *id));
    let clients = mds::clients(monitors, |clients| missing(clients).is_none()).await?;
    match missing(&clients) {
        None => Ok(()),
        Some((_, id)) => Err(CephError::NoSession(*id)),
    }
}

/// Takes every step of an eviction, with an address that no client has, and removes that entry.
pub(super) async fn check_permission(monitors: &Monitors, fsids: &[&str]) -> Result<(), CephError> {
    check_cluster(monitors, fsids).await?;
    // Other nodes test at the same time.
    let nonce = RandomState::new().hash_one(()) >> 33 | 1 << 31;
    let address = format!("{NO_CLIENT}/{nonce}");
    let added = blocklist::add_all(monitors, std::slice::from_ref(&address)).await;
    let removed = monitors
        .ask(MonitorCommand::BlocklistRemove { address: &address })
        .await;
    added.and(removed).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has one lasting entry, and no MDS.
    struct MonitorsAlone;

    impl AskMonitors for MonitorsAlone {
        async fn ask(&self, command: MonitorCommand<'_>) -> Result<String, CephError> {
            Ok(match command {
                MonitorCommand::Fsid => r#"{"fsid":"A"}"#,
                MonitorCommand::FsDump => {
                    r#"{"filesystems":[{"mdsmap":{"fs_name":"vms","max_file_size":1,"in":[0],"info":{}}}]}"#
                }
                _ => r#"[{"addr":"192.0.2.11:0/7","until":"2105-01-01T00:00:00.000000+0000"}]"#,
            }
            .to_owned())
        }
    }

    /// As a fence program gets it.
    fn mount(fsid: &str, address: &str) -> [Mount; 1] {
        let json = format!(
            r#"[{{"fsid":"{fsid}","client":4115,"mount_point":"/srv","share":1{address}}}]"#
        );
        serde_json::from_str(&json).unwrap()
    }

    #[tokio::test]
    async fn only_a_mount_without_a_recorded_address_needs_an_mds() {
        let recorded = r#","address":"192.0.2.11:0/7""#;
        let evicted = evict(&MonitorsAlone, &mount("a", recorded)).await;
        assert_eq!(evicted.unwrap(), ["192.0.2.11:0/7"]);
        let error = evict(&MonitorsAlone, &mount("a", ""))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("rank 0 of vms has no active MDS"), "{error}");
        let error = evict(&MonitorsAlone, &mount("b", recorded))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("Ceph cluster b"), "{error}");
    }
}
