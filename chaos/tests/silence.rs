//! Messages between clients and nodes that get lost, each in one direction of one channel, and
//! hosts that vanish: never do two clients act on rights that exclude each other. The rows are
//! those of docs/operations/failure-semantics.md.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

use std::net::SocketAddrV4;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chaos::checker::rights::{self, Access, Holding};
use chaos::client::{ClientError, ClientIdentity, Connection, OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, PLAIN_SHARE, USER};
use chaos::remote_host::{RemoteHost, SERVERS};
use lab::Namespaces;
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_proto::message::oplock_break::{
    LeaseBreakAck, LeaseBreakNotification, OplockBreakResponse,
};
use smb_types::{FileId, Guid, LeaseState, NtStatus, ShareAccess};
use tokio::sync::mpsc::UnboundedReceiver;

/// Port of the nodes for remote clients.
const PORT: u16 = 4451;
/// How long a client may acknowledge nothing.
const CONNECTION_SILENCE: Duration = Duration::from_secs(4);
/// How long a channel may not acknowledge a break.
const BREAK_SILENCE: Duration = Duration::from_millis(1000);
/// How long a client may take to answer a break.
const BREAK_TIMEOUT: &str = "break-timeout-ms=6000";
/// Beyond what anything here takes on a machine that is busy with something else.
const PATIENCE: Duration = Duration::from_secs(60);
/// What the remote client and the intruder write.
const OLD: Bytes = Bytes::from_static(b"old");
/// As above.
const NEW: Bytes = Bytes::from_static(b"new");

struct World {
    cluster: Cluster,
    began: Instant,
}

/// A share as one client sees it, and what the server tells that client unasked.
struct Channel {
    tree: Tree,
    breaks: UnboundedReceiver<OplockBreakResponse>,
}

impl Channel {
    async fn lease_break(&mut self) -> LeaseBreakNotification {
        match tokio::time::timeout(PATIENCE, self.breaks.recv())
            .await
            .expect("a break comes")
        {
            Some(OplockBreakResponse::LeaseNotification(notice)) => notice,
            other => panic!("{other:?}"),
        }
    }
}

fn identity() -> ClientIdentity {
    ClientIdentity {
        request_limit: PATIENCE,
        ..ClientIdentity::new(USER, PASSWORD)
    }
}

/// Opens a file with a lease that allows to cache everything.
fn caching(path: &str, key: u8) -> OpenPlan {
    OpenPlan {
        lease: Some((Guid([key; 16]), LeaseState::RWH)),
        ..OpenPlan::read_write(path)
    }
}

async fn open(tree: &Tree, plan: &OpenPlan) -> Result<FileId, ClientError> {
    tree.create(&plan.request(), Try::default())
        .await
        .map(|opened| opened.file_id)
}

impl World {
    async fn start() -> Self {
        let silence_ms = (
            u32::try_from(CONNECTION_SILENCE.as_millis()).unwrap(),
            u32::try_from(BREAK_SILENCE.as_millis()).unwrap(),
        );
        let cluster = Cluster::start(&ClusterOptions {
            silence_ms: Some(silence_ms),
            ..ClusterOptions::default()
        })
        .await
        .unwrap();
        let world = Self {
            cluster,
            began: Instant::now(),
        };
        world.command(&["cluster", "set", BREAK_TIMEOUT]).await;
        for (node, server) in world.cluster.nodes.iter().zip(SERVERS) {
            let (id, address) = (node.id.to_string(), format!("{server}:{PORT}"));
            world
                .command(&["node", "addresses", &id, "--add", &address])
                .await;
        }
        world
    }

    async fn command(&self, arguments: &[&str]) {
        let (code, said) = self.cluster.command(0, arguments).await.unwrap();
        assert_eq!(code, Some(0), "holdfast {}: {said}", arguments.join(" "));
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap()
    }

    /// A channel of a remote client to a node.
    async fn remote(
        &self,
        host: &RemoteHost,
        channel: u8,
        node: usize,
        client: &ClientIdentity,
        share: &str,
    ) -> Channel {
        let stream = host
            .connect(channel, SocketAddrV4::new(SERVERS[node], PORT))
            .await
            .unwrap();
        let (connection, breaks) = Connection::over(stream, client.request_limit).unwrap();
        let session = Session::log_on(&connection, client, 0).await.unwrap();
        Channel {
            tree: Tree::connect(&session, "HOLDFAST", share).await.unwrap(),
            breaks,
        }
    }

    /// Another client, near the cluster, at another node than the remote ones.
    async fn intruder(&self, share: &str) -> Tree {
        let (session, _breaks) = Session::connect(self.cluster.nodes[1].smb, &identity(), 0)
            .await
            .unwrap();
        Tree::connect(&session, "HOLDFAST", share).await.unwrap()
    }

    /// The intruder opens the file and writes to it.
    async fn intrude(&self, tree: &Tree, path: &str) -> (FileId, Access) {
        let file = open(tree, &OpenPlan::read_write(path))
            .await
            .expect("the intruder is let in");
        let from = self.now();
        tree.write(file, 0, NEW, Try::default()).await.unwrap();
        (
            file,
            Access {
                client: 2,
                from,
                to: self.now(),
            },
        )
    }

    /// The remote client writes what it had cached, late.
    async fn write_back(&self, tree: &Tree, file: FileId) -> Result<Access, ClientError> {
        let from = self.now();
        tree.write(file, 0, OLD, Try::default()).await?;
        Ok(Access {
            client: 1,
            from,
            to: self.now(),
        })
    }

    /// What the cluster has said of breaks that did not end with their client.
    async fn failures(&self) -> String {
        let socket = &self.cluster.nodes[0].socket;
        let (_, lines) =
            chaos::cluster::http::get(socket, "/api/v1/events?kinds=break_failed&seconds=0")
                .await
                .unwrap();
        String::from_utf8_lossy(&lines).into_owned()
    }
}

/// A break is lost on the way to one channel of two.
async fn a_break_to_one_channel(world: &World, host: &RemoteHost) {
    let client = identity();
    let first = world.remote(host, 1, 0, &client, PLAIN_SHARE).await;
    let mut second = world.remote(host, 2, 0, &client, PLAIN_SHARE).await;
    open(&first.tree, &caching("one", 1)).await.unwrap();
    let granted = world.now();
    host.lose_to(1).unwrap();
    let intruder = world.intruder(PLAIN_SHARE).await;
    let (intruded, given_up) = tokio::join!(world.intrude(&intruder, "one"), async {
        let notice = second.lease_break().await;
        let given_up = world.now();
        let ack = LeaseBreakAck {
            flags: 0,
            lease_key: notice.lease_key,
            state: notice.new_state,
        };
        second.tree.acknowledge_lease(ack).await.unwrap();
        given_up
    });
    let holding = Holding {
        client: 1,
        from: granted,
        to: Some(given_up),
    };
    assert_eq!(rights::check(&[holding], &[intruded.1]), []);
    assert!(
        !world.failures().await.contains("/one"),
        "the client was told"
    );
    host.mend().unwrap();
}

/// Breaks, or what the client says to them, are lost on the only channel.
async fn nothing_reaches_the_client(
    world: &World,
    host: &RemoteHost,
    path: &str,
    lose: impl FnOnce(&RemoteHost),
) {
    let remote = world.remote(host, 1, 0, &identity(), PLAIN_SHARE).await;
    let cached = open(&remote.tree, &caching(path, 2)).await.unwrap();
    lose(host);
    let intruder = world.intruder(PLAIN_SHARE).await;
    let from = world.now();
    let (file, intruded) = world.intrude(&intruder, path).await;
    assert!(
        intruded.from - from >= u64::try_from(BREAK_SILENCE.as_millis()).unwrap(),
        "the client had its time: {intruded:?}"
    );
    assert!(world.failures().await.contains(path));
    host.mend().unwrap();
    let late = world.write_back(&remote.tree, cached).await;
    assert!(matches!(late, Err(ClientError::Lost)), "{late:?}");
    assert_eq!(
        intruder.read(file, 0, 10, Try::default()).await.unwrap(),
        NEW
    );
}

/// The client takes a break and never answers.
async fn no_answer(world: &World, host: &RemoteHost, share: &str, revokes: bool) {
    let mut remote = world.remote(host, 1, 0, &identity(), share).await;
    let cached = open(&remote.tree, &caching("unanswered", 3)).await.unwrap();
    let intruder = world.intruder(share).await;
    let ((file, _), _) = tokio::join!(world.intrude(&intruder, "unanswered"), remote.lease_break());
    let late = world.write_back(&remote.tree, cached).await;
    // Without `ca` the client keeps its handle, but its cache is stale.
    let refusal = match revokes {
        true => NtStatus::FILE_CLOSED,
        false => NtStatus::FILE_INVALID,
    };
    let late = late.expect_err("it comes over newer data");
    assert_eq!(late.status(), Some(refusal));
    assert_eq!(
        intruder.read(file, 0, 10, Try::default()).await.unwrap(),
        NEW
    );
    assert!(world.failures().await.contains("unanswered"));
}

/// A host loses its power while it has files for itself.
async fn a_host_vanishes(world: &World, host: RemoteHost) {
    let client = identity();
    let plain = world.remote(&host, 1, 0, &client, PLAIN_SHARE).await;
    let alone = OpenPlan {
        share_access: ShareAccess::NONE,
        ..OpenPlan::read_write("alone")
    };
    open(&plain.tree, &alone).await.unwrap();
    let locked = open(&plain.tree, &OpenPlan::read_write("locked"))
        .await
        .unwrap();
    let lock = LockElement {
        offset: 0,
        length: 10,
        flags: LockFlags::EXCLUSIVE | LockFlags::FAIL_IMMEDIATELY,
    };
    plain
        .tree
        .lock(locked, &[lock], (0, 0), Try::default())
        .await
        .unwrap();
    let kept = world.remote(&host, 2, 0, &client, CA_SHARE).await;
    kept.tree
        .create(
            &OpenPlan {
                share_access: ShareAccess::NONE,
                ..OpenPlan::read_write("kept")
            }
            .durable_request(true),
            Try::default(),
        )
        .await
        .unwrap();
    let (near, near_ca) = (
        world.intruder(PLAIN_SHARE).await,
        world.intruder(CA_SHARE).await,
    );
    let refusal = async |tree: &Tree, path: &str| {
        open(tree, &OpenPlan::read_write(path))
            .await
            .err()
            .and_then(|error| error.status())
    };
    assert_eq!(
        refusal(&near, "alone").await,
        Some(NtStatus::SHARING_VIOLATION)
    );
    assert_eq!(
        refusal(&near_ca, "kept").await,
        Some(NtStatus::SHARING_VIOLATION)
    );
    host.power_off().unwrap();
    let from = Instant::now();
    // Handles without a promise are gone; what was promised to the client waits for it.
    while refusal(&near, "alone").await.is_some()
        || refusal(&near_ca, "kept").await != Some(NtStatus::FILE_NOT_AVAILABLE)
    {
        assert!(from.elapsed() < PATIENCE, "the host is not missed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let file = open(&near, &OpenPlan::read_write("locked")).await.unwrap();
    near.write(file, 0, NEW, Try::default())
        .await
        .expect("the lock is gone with its owner");
    eprintln!(
        "a host without power was missed after {:.1} s",
        from.elapsed().as_secs_f64()
    );
}

async fn inside() {
    let world = World::start().await;
    let host = RemoteHost::start(1).unwrap();
    let told = |what: &str, from: u64| eprintln!("{what}: {} ms", world.now() - from);
    let from = world.now();
    a_break_to_one_channel(&world, &host).await;
    told("a break that is lost on one channel of two", from);
    let from = world.now();
    nothing_reaches_the_client(&world, &host, "break-lost", |host| host.lose_to(1).unwrap()).await;
    told("a break that is lost on the only channel", from);
    let from = world.now();
    nothing_reaches_the_client(&world, &host, "acknowledgement-lost", |host| {
        host.lose_from(1).unwrap()
    })
    .await;
    told("an acknowledgement that is lost on the only channel", from);
    let from = world.now();
    no_answer(&world, &host, PLAIN_SHARE, false).await;
    told("a break that is never answered, plain share", from);
    let from = world.now();
    no_answer(&world, &host, CA_SHARE, true).await;
    told(
        "a break that is never answered, continuously available share",
        from,
    );
    a_host_vanishes(&world, host).await;
    world.cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_lost_between_clients_and_nodes() {
    let addresses = SERVERS.map(|server| format!("ip address add {server}/32 dev lo"));
    if lab::isolated(Namespaces::Network, &addresses.join("\n")).is_some() {
        inside().await;
    }
}
