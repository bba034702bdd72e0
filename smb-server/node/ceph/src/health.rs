//! Whether the Ceph cluster answers and works, which tells a fault of Ceph from one of this node.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use serde::{Deserialize, de::IgnoredAny};

use super::{
    Ceph,
    monitors::{AskMonitors, MonitorCommand, Monitors, within},
    osds::{self, OsdMap},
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
        match osds_of_sound_cluster(&*self.monitors).await {
            Some(addresses) => !osds::is_any_stalled(addresses).await,
            None => false,
        }
    }
}

/// The addresses of the OSDs that are up. None: Ceph reports a problem that makes I/O hang, or its
/// state is unknown.
pub(super) async fn osds_of_sound_cluster(monitors: &impl AskMonitors) -> Option<Vec<SocketAddr>> {
    #[derive(Deserialize)]
    struct Health {
        checks: BTreeMap<String, IgnoredAny>,
    }
    let health = within(ANSWER_MAX, monitors.read(MonitorCommand::Health)).await;
    let Health { checks } = health.ok()?;
    if STALLING_CHECKS.iter().any(|it| checks.contains_key(*it)) {
        return None;
    }
    let map = within(ANSWER_MAX, monitors.read::<OsdMap>(MonitorCommand::OsdDump)).await;
    map.ok().filter(|map| !map.has_stalling_flag())?.addresses()
}
