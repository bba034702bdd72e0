//! The sessions of Ceph's metadata servers, through the `ceph` program: only an MDS knows the address
//! of a mount. Changes nothing.

use futures::{StreamExt as _, stream::FuturesUnordered};
use serde::Deserialize;

use super::{
    CephError,
    access::{self, Access},
    address,
    monitors::{AskMonitors, MonitorCommand},
};

/// Of `ceph fs dump`.
#[derive(Debug, Deserialize)]
pub(super) struct FsDump {
    pub(super) filesystems: Vec<FileSystem>,
}

#[derive(Debug, Deserialize)]
pub(super) struct FileSystem {
    pub(super) mdsmap: MdsMap,
}

#[derive(Debug, Deserialize)]
pub(super) struct MdsMap {
    pub(super) fs_name: String,
    pub(super) max_file_size: u64,
    #[serde(default)]
    pub(super) data_pools: Vec<i64>,
    /// The ranks that it has, with a server or without.
    #[serde(rename = "in")]
    ranks: Vec<i64>,
    info: std::collections::BTreeMap<String, Server>,
}

#[derive(Debug, Deserialize)]
struct Server {
    name: String,
    rank: i64,
    state: String,
}

impl FsDump {
    fn active(&self) -> impl Iterator<Item = &Server> {
        self.filesystems.iter().flat_map(|fs| fs.mdsmap.active())
    }

    /// Names a rank that has no active server, if there is one.
    pub(super) fn inactive(&self) -> Option<CephError> {
        self.filesystems.iter().find_map(|FileSystem { mdsmap }| {
            let is_active = |rank: &&i64| mdsmap.active().any(|server| server.rank == **rank);
            let rank = mdsmap.ranks.iter().find(|rank| !is_active(rank))?;
            Some(CephError::InactiveRank {
                rank: *rank,
                file_system: mdsmap.fs_name.clone(),
            })
        })
    }
}

impl MdsMap {
    fn active(&self) -> impl Iterator<Item = &Server> {
        self.info.values().filter(|mds| mds.state == "up:active")
    }
}

/// Of `ceph tell mds.NAME client ls`.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Client {
    pub(super) id: u64,
    /// Such as `client.4115 v1:192.0.2.11:0/4182370245`.
    inst: String,
}

impl Client {
    fn printed_address(&self) -> &str {
        self.inst.split_once(' ').map_or("", |(_, address)| address)
    }

    /// Address and nonce, as the blocklist takes them.
    pub(super) fn address(&self) -> Result<&str, CephError> {
        let printed = self.printed_address();
        address::parse(printed).map_err(|source| CephError::Unreadable {
            command: "tell mds.* client ls".to_owned(),
            source,
        })?;
        Ok(address::plain(printed))
    }
}

/// Lists sessions at all active servers at once, until they are enough: a server that hangs may
/// belong to another file system. `Ok` with too few: every rank was asked.
pub(super) async fn clients(
    monitors: &impl AskMonitors,
    is_enough: impl Fn(&[Client]) -> bool,
) -> Result<Vec<Client>, CephError> {
    let dump: FsDump = monitors.read(MonitorCommand::FsDump).await?;
    let mut lists = FuturesUnordered::new();
    for server in dump.active() {
        lists.push(clients_of(format!("mds.{}", server.name)));
    }
    let (mut found, mut problem) = (Vec::new(), dump.inactive());
    while let Some(list) = lists.next().await {
        match list {
            Ok(list) => found.extend(list),
            Err(error) => problem = Some(error),
        }
        if is_enough(&found) {
            return Ok(found);
        }
    }
    problem.map_or(Ok(found), Err)
}

async fn clients_of(server: String) -> Result<Vec<Client>, CephError> {
    let words = ["tell", &server, "client", "ls", "--format", "json"];
    let output = access::run(&Access::of_fence(), &words.map(str::to_owned)).await?;
    parse_clients(&server, &output)
}

pub(super) fn parse_clients(server: &str, output: &str) -> Result<Vec<Client>, CephError> {
    serde_json::from_str(output).map_err(|source| CephError::Unreadable {
        command: format!("tell {server} client ls"),
        source,
    })
}

/// The addresses of these mounts, in their order. None: no MDS has that session any more.
pub(super) async fn addresses_of(
    monitors: &impl AskMonitors,
    ids: &[u64],
) -> Result<Vec<Option<String>>, CephError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let has_all = |clients: &[Client]| ids.iter().all(|id| clients.iter().any(|it| it.id == *id));
    let clients = clients(monitors, has_all).await?;
    let address_of = |id: &u64| {
        let found = clients.iter().find(|client| client.id == *id);
        found.map(|it| it.address().map(str::to_owned)).transpose()
    };
    ids.iter().map(address_of).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_address_of_a_session_keeps_its_nonce() {
        for (written, address) in [
            ("192.0.2.11:0/41823", "192.0.2.11:0/41823"),
            ("v1:192.0.2.11:0/7", "192.0.2.11:0/7"),
            ("[2001:db8::b]:0/7", "[2001:db8::b]:0/7"),
        ] {
            let client = Client {
                id: 4115,
                inst: format!("client.4115 {written}"),
            };
            assert_eq!(client.address().unwrap(), address);
        }
    }

    /// A rank whose server has failed is missing from `ceph status`, and from `info`.
    #[test]
    fn a_missing_session_proves_something_only_if_every_rank_is_active() {
        let inactive = |state: Option<&str>| {
            let fs = |name: &str, state: Option<&str>| {
                let server =
                    |state| json!({ "gid_4104": { "name": "a", "rank": 0, "state": state } });
                let info = state.map_or(json!({}), server);
                json!({ "mdsmap": { "fs_name": name, "max_file_size": 1, "in": [0], "info": info } })
            };
            let dump = json!({ "filesystems": [fs("other", Some("up:active")), fs("vms", state)] });
            serde_json::from_value::<FsDump>(dump)
                .unwrap()
                .inactive()
                .map(|error| error.to_string())
        };
        assert_eq!(inactive(Some("up:active")), None);
        for state in [None, Some("up:replay"), Some("up:standby-replay")] {
            assert_eq!(inactive(state).unwrap(), "rank 0 of vms has no active MDS");
        }
    }
}
