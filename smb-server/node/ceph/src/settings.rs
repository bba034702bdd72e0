//! Reports the settings of Ceph that limit failovers and virtual disks, for `doctor`.

use std::time::Duration;

use admin_api::doctor::Finding;

use super::{
    Ceph,
    mds::{FileSystem, FsDump},
    monitors::{AskMonitors as _, MonitorCommand, within},
};

/// The monitors collect changes for this long before they commit them; their default is 1 s.
const PROPOSE_INTERVAL_S: f64 = 0.1;

impl Ceph {
    /// Ceph's settings that limit failovers and virtual disks. What cannot be read is left out.
    pub async fn examine_settings(&self, limit: Duration) -> Vec<Finding> {
        let interval = self
            .monitors
            .read::<serde_json::Value>(MonitorCommand::ProposeInterval);
        let dump = self.monitors.read::<FsDump>(MonitorCommand::FsDump);
        let (interval, dump) = tokio::join!(within(limit, interval), within(limit, dump));
        // A number or a string, depending on the version of Ceph.
        let seconds =
            |value: serde_json::Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let mut findings = Vec::new();
        if let Some(seconds) = interval
            .ok()
            .and_then(seconds)
            .filter(|s| *s > PROPOSE_INTERVAL_S)
        {
            findings.push(Finding::doubtful(
                "fence",
                format!("Ceph's paxos_propose_interval is {seconds} s, which delays an eviction by up to that time"),
                format!("run `ceph config set mon paxos_propose_interval {PROPOSE_INTERVAL_S}`"),
            ));
        }
        for FileSystem { mdsmap } in dump.into_iter().flat_map(|dump| dump.filesystems) {
            let (name, size) = (mdsmap.fs_name, admin_api::size::bytes(mdsmap.max_file_size));
            findings.push(Finding::good(
                "shares",
                format!("files on CephFS {name} can have {size}; for larger virtual disks, run `ceph fs set {name} max_file_size BYTES`"),
            ));
        }
        findings
    }
}
