//! Has a standby take over from an MDS that has died with a node's machine. Ceph would notice that
//! death after 15 s. Only a key that Ceph's administrator has given that right can do it.

use std::{net::IpAddr, sync::Arc, time::Duration};

use serde::Deserialize;
use tokio::{io::AsyncReadExt as _, net::TcpStream, time::timeout};

use super::{
    CephError, address,
    monitors::{AskMonitors as _, MonitorCommand, Monitors, within},
};

/// An MDS that runs sends its banner at once.
const ANSWER_MAX: Duration = Duration::from_millis(500);
const MONITORS_MAX: Duration = Duration::from_secs(15);

/// Of `ceph fs dump`.
#[derive(Deserialize)]
struct Dump {
    standbys: Vec<Server>,
    filesystems: Vec<FileSystem>,
}

#[derive(Deserialize)]
struct FileSystem {
    mdsmap: MdsMap,
}

#[derive(Deserialize)]
struct MdsMap {
    info: std::collections::BTreeMap<String, Server>,
}

#[derive(Deserialize)]
struct Server {
    gid: u64,
    name: String,
    state: String,
    addr: String,
}

impl Server {
    fn is_on(&self, machines: &[IpAddr]) -> bool {
        address::parse(&self.addr).is_ok_and(|it| machines.contains(&it.ip()))
    }

    fn is_standby(&self) -> bool {
        self.state.starts_with("up:standby")
    }

    async fn answers(&self) -> bool {
        let Ok(address) = address::parse(&self.addr) else {
            return true;
        };
        let banner = async { TcpStream::connect(address).await?.read_u8().await };
        matches!(timeout(ANSWER_MAX, banner).await, Ok(Ok(_)))
    }
}

impl Dump {
    /// The servers with a rank on these machines, if a standby runs on another one.
    fn replaceable_on(&self, machines: &[IpAddr]) -> Vec<&Server> {
        let of_file_systems = || {
            self.filesystems
                .iter()
                .flat_map(|it| it.mdsmap.info.values())
        };
        let mut all = of_file_systems().chain(&self.standbys);
        let has_standby = all.any(|it| it.is_standby() && !it.is_on(machines));
        let is_meant = |it: &&Server| has_standby && !it.is_standby() && it.is_on(machines);
        of_file_systems().filter(is_meant).collect()
    }
}

/// `evicted`: the addresses of a dead node's mounts. Works in the background.
pub(super) fn fail_beside(monitors: &Arc<Monitors>, evicted: &[String]) {
    let addresses = evicted.iter().filter_map(|it| address::parse(it).ok());
    let machines = Vec::from_iter(addresses.map(|it| it.ip()));
    let monitors = Arc::clone(monitors);
    tokio::spawn(async move {
        if let Err(error) = within(MONITORS_MAX, fail_on(&monitors, &machines)).await {
            let error = error.to_string();
            tracing::info!(
                error,
                "no MDS was failed over: Ceph does that by itself, later"
            );
        }
    });
}

async fn fail_on(monitors: &Monitors, machines: &[IpAddr]) -> Result<(), CephError> {
    let dump: Dump = monitors.read(MonitorCommand::FsDump).await?;
    for server in dump.replaceable_on(machines) {
        if !server.answers().await {
            // An open connection lacks a right that its key has got later.
            Monitors::default()
                .ask(MonitorCommand::MdsFail(server.gid))
                .await?;
            tracing::warn!(
                mds = server.name,
                "an MDS on a dead node's machine was failed over"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_mds_is_failed_only_on_the_dead_machine_and_only_with_a_standby_elsewhere() {
        let server = |state: &str, host: u8| json!({"gid": 7, "name": "a", "state": state, "addr": format!("192.0.2.{host}:6801/9")});
        for (active, standby, expected) in [(1, 2, 1), (1, 1, 0), (2, 3, 0)] {
            let dump = json!({
                "standbys": [server("up:standby", standby)],
                "filesystems": [{"mdsmap": {"info": {"gid_7": server("up:active", active)}}}],
            });
            let dump: Dump = serde_json::from_value(dump).unwrap();
            assert_eq!(
                dump.replaceable_on(&[[192, 0, 2, 1].into()]).len(),
                expected
            );
        }
    }
}
