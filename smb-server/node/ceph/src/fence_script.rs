//! The work of the packaged fence script `ceph`, outside any node.

use std::net::IpAddr;

use holdfast_base::exit::{Failure, UNAVAILABLE};

use super::{
    access::COMMAND_MAX,
    blocklist,
    clients::{Mount, check, evict},
    mds,
    monitors::{Monitors, within},
};

/// `holdfast evict-ceph`, which the packaged fence script `ceph` runs: evicts the sessions in
/// `HOLDFAST_CEPH_SESSIONS`, or those that come from the node's address.
///
/// # Errors
/// Nothing was evicted.
pub fn run_script(only_check: bool) -> Result<(), Failure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let failure = |message: String| Failure::new(UNAVAILABLE, message);
    let run = async {
        let monitors = Monitors::default();
        if only_check {
            return Ok(check(&monitors, &[]).await?);
        }
        if let Some(recorded) = variable("HOLDFAST_CEPH_SESSIONS") {
            let mounts: Vec<Mount> =
                serde_json::from_str(&recorded).map_err(|error| failure(error.to_string()))?;
            return Ok(evict(&monitors, &mounts).await.map(drop)?);
        }
        let address = variable("FENCE_ADDRESS").or_else(|| variable("HOLDFAST_NODE_ADDRESS"));
        let address =
            address.ok_or_else(|| failure("HOLDFAST_NODE_ADDRESS is not set".to_owned()))?;
        let ip = address
            .parse()
            .or_else(|_| address.parse().map(|at: std::net::SocketAddr| at.ip()));
        let ip: IpAddr = ip.map_err(|_| failure(format!("{address:?} is not an IP address")))?;
        let clients = mds::clients(&monitors, |_| false).await?;
        let meant = clients.iter().filter(|client| client.may_be_from(ip));
        let addresses = meant.map(|client| client.address().map(str::to_owned));
        let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() {
            return Err(failure(format!(
                "the node has recorded no CephFS session, and none comes from {ip}"
            )));
        }
        Ok(blocklist::add_all(&monitors, &addresses).await?)
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| failure(error.to_string()))?;
    runtime.block_on(within(COMMAND_MAX, run))
}
