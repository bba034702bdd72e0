//! Evicts CephFS sessions through the `ceph` command, from Ceph 16 on.
//!
//! An eviction ends one mount's session at the metadata servers, which frees its capabilities, and
//! blocklists that mount's address and nonce at the OSDs, which stops its writes. The machine can
//! mount again at once. Knows nothing of nodes.

use std::{net::IpAddr, path::Path, time::Duration};

use futures::future::try_join_all;
use persistence::run_fence_program;
use persistence_model::CephSession;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::process::Command;

use crate::exit::{Failure, UNAVAILABLE};

/// The Ceph user of the fence. Without its keyring, `ceph` uses its default user.
const USER: &str = "holdfast-fence";
const KEYRING: &str = "/etc/ceph/ceph.client.holdfast-fence.keyring";
/// Longest run of one command; callers have shorter limits of their own.
const COMMAND_MAX: Duration = Duration::from_mins(10);
/// No client has this address (RFC 5737): removing it from the blocklist tries the permission and
/// changes nothing.
const NO_CLIENT: &str = "192.0.2.255:0/1";

/// How an operator gets a key that may evict.
#[must_use]
pub fn key_remedy() -> String {
    format!(
        "install ceph-common, run `ceph auth get-or-create client.{USER} mon 'allow r, allow command \"osd blocklist\"' mds 'allow *' -o {KEYRING}` with an admin key, and copy that file to every node"
    )
}

/// Limits the time that Ceph may take.
pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = || format!("Ceph did not answer within {} s", limit.as_secs());
    let done = tokio::time::timeout(limit, work).await;
    done.unwrap_or_else(|_| Err(late()))
}

async fn ceph(args: &[&str]) -> Result<String, String> {
    let mut command = Command::new("ceph");
    if Path::new(KEYRING).exists() {
        command.args(["--id", USER, "--keyring", KEYRING]);
    }
    command.args(["--connect-timeout", "5"]).args(args);
    run_fence_program(command, COMMAND_MAX).await
}

async fn ceph_json<T: DeserializeOwned>(args: &[&str]) -> Result<T, String> {
    let text = ceph(&[args, &["--format", "json"]].concat()).await?;
    serde_json::from_str(&text)
        .map_err(|error| format!("unexpected output of `ceph {}`: {error}", args.join(" ")))
}

/// Of `ceph status`.
#[derive(Debug, Deserialize)]
struct Status {
    fsid: String,
    fsmap: FsMap,
}

#[derive(Debug, Deserialize)]
struct FsMap {
    #[serde(default)]
    by_rank: Vec<Rank>,
}

#[derive(Debug, Deserialize)]
struct Rank {
    name: String,
    status: String,
}

/// Of `ceph tell mds.NAME client ls`.
#[derive(Debug, Clone, Deserialize)]
struct Client {
    id: u64,
    /// Such as `client.4115 v1:192.0.2.11:0/4182370245`.
    inst: String,
}

impl Client {
    /// Address and nonce, as the blocklist takes them.
    fn address(&self) -> &str {
        self.inst.rsplit(' ').next().unwrap_or_default()
    }

    fn ip(&self) -> Option<IpAddr> {
        let address = self.address().rsplit_once('/')?.0;
        let typeless = ["v1:", "v2:", "any:"].map(|kind| address.strip_prefix(kind));
        let address = typeless.into_iter().flatten().next().unwrap_or(address);
        Some(address.parse::<std::net::SocketAddr>().ok()?.ip())
    }
}

/// The sessions of all active metadata servers of a Ceph cluster.
#[derive(Debug)]
pub(super) struct Sessions {
    fsid: String,
    /// Each with the name of its server.
    clients: Vec<(String, Client)>,
    /// A server that cannot be asked now, and its state.
    recovering: Option<String>,
}

impl Sessions {
    pub(super) async fn list() -> Result<Self, String> {
        let status: Status = ceph_json(&["status"]).await?;
        let ranks = status.fsmap.by_rank.iter();
        let (active, others): (Vec<_>, Vec<_>) = ranks
            .filter(|rank| rank.status != "up:standby-replay")
            .partition(|rank| rank.status == "up:active");
        let of_server = async |rank: &Rank| {
            let server = format!("mds.{}", rank.name);
            let clients: Vec<Client> = ceph_json(&["tell", &server, "client", "ls"]).await?;
            let named = clients.into_iter().map(|client| (server.clone(), client));
            Ok::<Vec<_>, String>(named.collect())
        };
        let mut lists = Vec::new();
        for rank in &active {
            lists.push(of_server(rank));
        }
        let recovering = match others.first() {
            Some(rank) => Some(format!("mds.{} is {}", rank.name, rank.status)),
            None => active.is_empty().then(|| "no MDS is active".to_owned()),
        };
        Ok(Self {
            clients: try_join_all(lists).await?.concat(),
            fsid: status.fsid,
            recovering,
        })
    }

    fn check_cluster(&self, fsid: &str) -> Result<(), String> {
        if self.fsid.eq_ignore_ascii_case(fsid) {
            return Ok(());
        }
        Err(format!(
            "the share is on Ceph cluster {fsid}, but /etc/ceph/ceph.conf refers to {}",
            self.fsid
        ))
    }

    /// Tells whether every metadata server is active, and so was asked.
    pub(super) const fn is_complete(&self) -> bool {
        self.recovering.is_none()
    }

    fn has(&self, client: u64) -> bool {
        self.clients.iter().any(|(_, known)| known.id == client)
    }

    /// Evicts these mounts. One that no server lists has been unmounted or evicted already.
    pub(super) async fn evict_mounts(&self, mounts: &[CephSession]) -> Result<(), String> {
        for mount in mounts {
            self.check_cluster(&mount.fsid)?;
            if let Some(recovering) = self.recovering.as_ref().filter(|_| !self.has(mount.client)) {
                return Err(format!(
                    "client.{} cannot be evicted: {recovering}",
                    mount.client
                ));
            }
        }
        let is_meant = |client: &Client| mounts.iter().any(|mount| mount.client == client.id);
        self.evict(is_meant).await
    }

    /// The monitors confirm the blocklist entry, which an eviction makes only where Ceph is
    /// configured so, and the metadata server the end of the session.
    async fn evict(&self, is_meant: impl Fn(&Client) -> bool) -> Result<(), String> {
        let mut commands = Vec::new();
        for (server, client) in self.clients.iter().filter(|(_, client)| is_meant(client)) {
            commands.push(async move {
                let id = format!("id={}", client.id);
                let blocklist = ["osd", "blocklist", "add", client.address()];
                let evict = ["tell", server, "client", "evict", &id];
                tokio::try_join!(ceph(&blocklist), ceph(&evict))
            });
        }
        try_join_all(commands).await.map(drop)
    }
}

/// Tries everything that an eviction of these mounts needs, and evicts nothing.
pub(super) async fn check(mounts: &[(String, u64)]) -> Result<(), String> {
    let permission = ceph(&["osd", "blocklist", "rm", NO_CLIENT]);
    let (sessions, _) = tokio::try_join!(Sessions::list(), permission)?;
    for (fsid, client) in mounts {
        sessions.check_cluster(fsid)?;
        if !sessions.has(*client) {
            let state = sessions.recovering.as_deref();
            let why = state.unwrap_or("that mount was evicted or unmounted");
            return Err(format!("no MDS lists client.{client}: {why}"));
        }
    }
    Ok(())
}

/// `holdfast evict-ceph`, which the packaged fence script `ceph` runs: evicts the sessions in
/// `HOLDFAST_CEPH_SESSIONS`, or those that come from the node's address.
///
/// # Errors
/// Nothing was evicted.
pub fn run_script(only_check: bool) -> Result<(), Failure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let run = async {
        if only_check {
            return check(&[]).await;
        }
        let sessions = Sessions::list().await?;
        let named = variable("FENCE_ADDRESS");
        if let Some(recorded) = variable("HOLDFAST_CEPH_SESSIONS") {
            let mounts: Vec<CephSession> =
                serde_json::from_str(&recorded).map_err(|error| error.to_string())?;
            return sessions.evict_mounts(&mounts).await;
        }
        let address = named.or_else(|| variable("HOLDFAST_NODE_ADDRESS"));
        let address = address.ok_or("HOLDFAST_NODE_ADDRESS is not set")?;
        let ip = address
            .parse()
            .or_else(|_| address.parse().map(|at: std::net::SocketAddr| at.ip()));
        let ip: IpAddr = ip.map_err(|_| format!("{address:?} is not an IP address"))?;
        let is_meant = |client: &Client| client.ip() == Some(ip);
        if !sessions.clients.iter().any(|(_, client)| is_meant(client)) {
            return Err(format!(
                "the node has recorded no CephFS session, and none comes from {ip}"
            ));
        }
        sessions.evict(is_meant).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let done = runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(run));
    done.map_err(|error| Failure::new(UNAVAILABLE, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(inst: &str) -> Client {
        Client {
            id: 4115,
            inst: inst.to_owned(),
        }
    }

    fn mount(fsid: &str) -> CephSession {
        CephSession {
            fsid: fsid.to_owned(),
            client: 4115,
            mount_point: "/srv".to_owned(),
            share: persistence_model::ShareId(1),
        }
    }

    #[test]
    fn the_address_of_a_session_keeps_its_nonce() {
        for (inst, address, ip) in [
            (
                "client.4115 192.0.2.11:0/41823",
                "192.0.2.11:0/41823",
                "192.0.2.11",
            ),
            (
                "client.4115 v1:192.0.2.11:0/7",
                "v1:192.0.2.11:0/7",
                "192.0.2.11",
            ),
            (
                "client.4115 [2001:db8::b]:0/7",
                "[2001:db8::b]:0/7",
                "2001:db8::b",
            ),
        ] {
            assert_eq!(client(inst).address(), address);
            assert_eq!(client(inst).ip(), ip.parse().ok());
        }
    }

    /// None of these runs a command.
    #[tokio::test]
    async fn a_missing_session_proves_something_only_where_all_servers_were_asked() {
        let mut sessions = Sessions {
            fsid: "a".to_owned(),
            clients: Vec::new(),
            recovering: None,
        };
        assert_eq!(sessions.evict_mounts(&[mount("a")]).await, Ok(()));
        let other = sessions.evict_mounts(&[mount("b")]).await.unwrap_err();
        assert!(other.contains("Ceph cluster b"), "{other}");
        sessions.recovering = Some("mds.a is up:replay".to_owned());
        assert!(sessions.evict_mounts(&[mount("a")]).await.is_err());
    }
}
