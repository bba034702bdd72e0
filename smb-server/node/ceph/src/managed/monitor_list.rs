//! Follows Ceph's monitors when they move. An open connection learns of each change, but a machine
//! that boots has only the recorded addresses.

use admin_api::storage::{is_monitor_list, value_in};
use persistence_model::StorageCommand;

use crate::{
    Ceph, EvictionError,
    monitors::{AskMonitors as _, MonitorCommand},
};

impl Ceph {
    /// Records the present addresses of the monitors.
    pub(crate) async fn follow_monitors(&self) -> Result<(), EvictionError> {
        let recorded = self.store.with_state(|state| {
            let first = state.storages().values().next();
            let first = first.filter(|_| state.is_upgrade_finished())?;
            Some((first.fsid.clone(), first.monitors.clone()))
        });
        let Some((fsid, recorded)) = recorded else {
            return Ok(());
        };
        let conf = self.monitors.ask(MonitorCommand::MinimalConf).await?;
        let Some(monitors) = monitors_in(&conf, &fsid).filter(|it| *it != recorded) else {
            return Ok(());
        };
        tracing::info!(monitors, "the monitors of Ceph have changed");
        self.record(StorageCommand::Monitors { fsid, monitors })
            .await
    }
}

fn monitors_in(conf: &str, fsid: &str) -> Option<String> {
    value_in(conf, "global", "fsid").filter(|it| it.eq_ignore_ascii_case(fsid))?;
    value_in(conf, "global", "mon_host").filter(|it| is_monitor_list(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_list_of_the_same_cluster_is_taken() {
        let list = "[v2:192.0.2.1:3300/0,v1:192.0.2.1:6789/0] [v2:192.0.2.2:3300/0]";
        let conf = |list| {
            format!("# minimal ceph.conf for f\n[global]\n\tfsid = f\n\tmon_host = {list}\n")
        };
        assert_eq!(monitors_in(&conf(list), "F").as_deref(), Some(list));
        assert_eq!(monitors_in(&conf(list), "g"), None);
        assert_eq!(monitors_in(&conf(""), "f"), None);
    }
}
