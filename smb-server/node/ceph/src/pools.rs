//! Asks Ceph's monitors for the space in the data pools, which no mount reports.

use serde::Deserialize;
use smb_backend::CephPool;

use super::{
    CephError,
    mds::FsDump,
    monitors::{AskMonitors, MonitorCommand},
};

/// The output of `ceph df detail`.
#[derive(Deserialize)]
struct Usage {
    pools: Vec<Pool>,
}

#[derive(Deserialize)]
struct Pool {
    id: i64,
    name: String,
    stats: Stats,
}

#[derive(Deserialize)]
struct Stats {
    stored: u64,
    max_avail: u64,
    /// 0: none.
    quota_bytes: u64,
}

/// Gives the backend the state of all data pools.
pub(super) async fn measure(monitors: &impl AskMonitors) -> Result<(), CephError> {
    let usage: Usage = monitors.read(MonitorCommand::PoolUsage).await?;
    let dump: FsDump = monitors.read(MonitorCommand::FsDump).await?;
    let describe = |Pool { id, name, stats }| {
        let file_system = dump
            .filesystems
            .iter()
            .find(|it| it.mdsmap.data_pools.contains(&id))?;
        let quota = Some(stats.quota_bytes)
            .filter(|bytes| *bytes > 0)
            .unwrap_or(u64::MAX);
        let mut pool = CephPool::default();
        pool.used_bytes = stats.stored;
        pool.available_bytes = stats.max_avail.min(quota.saturating_sub(stats.stored));
        pool.file_bytes_max = file_system.mdsmap.max_file_size;
        // A manager that has just started reports no space. A full pool refuses writes by itself.
        (stats.max_avail > 0).then_some((name, pool))
    };
    CephPool::set_all(usage.pools.into_iter().filter_map(describe).collect());
    Ok(())
}
