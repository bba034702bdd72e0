//! Whether the Ceph cluster answers and works, which tells a fault of Ceph from one of this node.

use std::time::Duration;

use super::{
    Ceph,
    monitors::{AskMonitors as _, MonitorCommand, Monitors, within},
};

/// Longest wait for one answer of the monitors.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Ceph's health checks under which I/O can hang at some clients and not at others.
const STALLING_CHECKS: [&str; 8] = [
    "SLOW_OPS",
    "OSD_DOWN",
    "OSD_FULL",
    "POOL_FULL",
    "PG_AVAILABILITY",
    "FS_DEGRADED",
    "MDS_SLOW_METADATA_IO",
    "MDS_SLOW_REQUEST",
];

impl Ceph {
    /// Tells whether the monitors have a quorum and answer this node. Waits while they are silent.
    pub async fn monitors_answer(&self) -> bool {
        self.monitors
            .ask(MonitorCommand::BlocklistList)
            .await
            .is_ok()
    }

    /// Tells whether any monitor accepts a new connection from this node. Waits while none does.
    pub async fn reaches_a_monitor() -> bool {
        Monitors::default().ask(MonitorCommand::Fsid).await.is_ok()
    }

    /// Tells whether Ceph reports none of the problems that make I/O hang, and no OSD stands still.
    pub async fn ceph_reports_no_stall(&self) -> bool {
        #[derive(serde::Deserialize)]
        struct Health {
            checks: std::collections::BTreeMap<String, serde::de::IgnoredAny>,
        }
        let health = self.monitors.read::<Health>(MonitorCommand::Health);
        let stalls = |health: &Health| {
            STALLING_CHECKS
                .iter()
                .any(|c| health.checks.contains_key(*c))
        };
        let health = within(ANSWER_MAX, health).await;
        if !health.is_ok_and(|health| !stalls(&health)) {
            return false;
        }
        let osds = self
            .monitors
            .read::<super::osds::OsdMap>(MonitorCommand::OsdDump);
        match within(ANSWER_MAX, osds).await {
            Ok(osds) => !osds.has_stalling_flag() && !osds.has_stalled_osd().await,
            Err(_) => false,
        }
    }
}
