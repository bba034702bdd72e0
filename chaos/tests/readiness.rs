//! What an operator learns before a failure or a change, and nodes that stay out of service.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{os::unix::fs::PermissionsExt as _, time::Instant};

use chaos::{
    client::{OpenPlan, Session, Tree, Try},
    cluster::{CA_SHARE, Cluster, ClusterOptions, USER, http},
};
use holdfast_base::config::{Config, FenceConfig};
use rustix::process::Signal;
use serde_json::Value;
use smb_proto::message::lock::{LockElement, LockFlags};

use crate::samba_tools::{has, operator, until};

async fn status_until(cluster: &Cluster, is_wanted: impl Fn(&str) -> bool) {
    until(async || {
        let (_, status) = cluster.command(0, &["status"]).await.unwrap();
        eprintln!("{status}");
        is_wanted(&status)
    })
    .await;
}

async fn status_has(cluster: &Cluster, words: &str) {
    status_until(cluster, |status| status.contains(words)).await;
}

async fn tree(cluster: &Cluster) -> Tree {
    let (session, _) = Session::connect(cluster.nodes[1].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_names_what_a_failover_would_lack() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    status_has(&cluster, "failover: ready, expected pause about 2 s").await;
    let (program, revoked) = (
        cluster.directory().join("fence"),
        cluster.directory().join("revoked"),
    );
    std::fs::write(
        &program,
        format!("#!/bin/sh\n# holdfast-fence: check\n! cat {revoked:?} >&2\n"),
    )
    .unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let fence = |config: &mut Config| {
        config.takeover.fence = FenceConfig::Command {
            program,
            args: Vec::new(),
            timeout_ms: 60_000,
        }
    };
    cluster.reconfigure(2, fence).await.unwrap();
    status_has(&cluster, "plus the run time of the fence").await;
    std::fs::write(&revoked, "access denied").unwrap();
    let (_, doctor) = cluster.command(0, &["doctor"]).await.unwrap();
    assert_eq!(doctor.matches("-> repair the fence").count(), 1, "{doctor}");
    status_has(
        &cluster,
        "fence_not_working: the fence would fail at node node-3",
    )
    .await;
    std::fs::remove_file(revoked).unwrap();
    status_has(&cluster, "failover: ready").await;

    let client = tree(&cluster).await;
    client
        .create(
            &OpenPlan::read_write("disk").durable_request(true),
            Try::default(),
        )
        .await
        .unwrap();
    status_has(&cluster, "NOT ready: no witness and no floating IP").await;
    cluster.kill(2).unwrap();
    status_has(&cluster, "node-3 is down").await;
    status_has(&cluster, "no voter to spare (2 of 3 working)").await;
    operator(&cluster, 0, "cluster set readiness-ignore=Quorum,clients").await;
    status_has(
        &cluster,
        "ready, expected pause about 2 s (ignored: quorum, clients)",
    )
    .await;
    cluster.kill(1).unwrap();
    status_has(&cluster, "no second node serves").await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_keeps_crashing_or_is_under_maintenance_starts_drained() {
    let mut cluster = Cluster::start(&ClusterOptions {
        quarantine: true,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    for _ in 0..3 {
        operator(&cluster, 2, "status --wait 120").await;
        cluster.kill(2).unwrap();
        cluster.restart(2).await.unwrap();
        until(async || {
            let (_, said) = cluster
                .command(0, &["failovers", "--acknowledge"])
                .await
                .unwrap();
            said.contains("crashes: ") && !said.contains("crashes: 0")
        })
        .await;
    }
    status_has(&cluster, "node_quarantined: node node-3 keeps failing").await;
    let address = cluster.nodes[2].smb;
    let accepts = async || tokio::net::TcpStream::connect(address).await.is_ok();
    until(async || !accepts().await).await;
    assert_eq!(
        http::get_patiently(&cluster.nodes[2].socket, "/healthz")
            .await
            .unwrap()
            .0,
        503
    );

    cluster.kill(1).unwrap();
    status_has(&cluster, "node-2 is down").await;
    has(
        &operator(&cluster, 0, "node drain NODE-2 --keep").await,
        "node 2 stays drained",
    );
    cluster.restart(1).await.unwrap();
    status_has(&cluster, "node-2 is drained, also across restarts").await;
    // The quarantined node is needed when it is the last one.
    operator(&cluster, 0, "node drain node-1 --wait 0").await;
    status_until(&cluster, |status| {
        status.contains("node-1 is drained") && !status.contains("node_quarantined")
    })
    .await;
    until(accepts).await;
    for node in ["node-1", "2"] {
        operator(&cluster, 0, &format!("node undrain {node}")).await;
    }
    cluster.wait_ready().await.unwrap();
    let (code, said) = cluster.command(0, &["node", "drain", "fs9"]).await.unwrap();
    assert_eq!(code, Some(64));
    has(&said, "the nodes are node-1, node-2, node-3");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failures_of_a_whole_site_quarantine_no_node() {
    let mut cluster = Cluster::start(&ClusterOptions {
        quarantine: true,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    // A node leaves a trace of its crash only once it has noted that it runs.
    let is_marked = |cluster: &Cluster, node: usize| {
        let config = Config::read(&cluster.config_file(node).unwrap()).unwrap();
        let mut files = std::fs::read_dir(config.data_dir).unwrap().flatten();
        files.any(|it| it.file_name().to_string_lossy().starts_with("running-"))
    };
    for times in ["once", "2 times", "3 times"] {
        until(async || (0..3).all(|node| is_marked(&cluster, node))).await;
        for signal in [Signal::STOP, Signal::KILL] {
            (0..3).for_each(|node| cluster.signal(node, signal).unwrap());
        }
        for node in 0..3 {
            cluster.restart(node).await.unwrap();
        }
        let finding = format!("has crashed or was declared dead {times}");
        status_until(&cluster, |status| status.matches(&finding).count() == 3).await;
    }
    let (_, status) = cluster.command(0, &["status"]).await.unwrap();
    assert!(!status.contains("node_quarantined"), "{status}");
    cluster.wait_ready().await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_of_a_second_crash_begins_after_the_first_has_ended() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    until(async || cluster.leader().await.is_some()).await;
    let victim = cluster.leader().await.unwrap();
    let mut killed = Instant::now();
    let mut records = Vec::new();
    for count in [1, 2] {
        cluster.wait_ready().await.unwrap();
        // The first crash must lie further back than the tolerance below.
        until(async || count == 1 || killed.elapsed().as_secs() >= 5).await;
        killed = Instant::now();
        cluster.kill(victim).unwrap();
        let all = async || {
            let all = cluster
                .admin_get((victim + 1) % 3, "/api/v1/failovers")
                .await;
            let all = serde_json::from_value::<Vec<Value>>(all.unwrap_or_default());
            Vec::from_iter(
                all.into_iter()
                    .flatten()
                    .filter(|it| it["node"] == victim + 1),
            )
        };
        until(async || all().await.len() >= count).await;
        records.push((all().await.remove(0), killed.elapsed()));
        cluster.restart(victim).await.unwrap();
    }
    for (record, measured) in records {
        let recorded = record["last_seen_ms"]
            .as_i64()
            .unwrap_or_default()
            .unsigned_abs();
        assert!(
            u128::from(recorded) <= measured.as_millis() + 2000,
            "{measured:?}: {record}"
        );
    }
    cluster.wait_ready().await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_waiting_clients_are_seen_from_another_node() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (request, mut waiting) = (
        OpenPlan::read_write(&"n".repeat(250)).request(),
        tokio::task::JoinSet::new(),
    );
    for number in 0..105 {
        let tree = tree(&cluster).await;
        let file = tree.create(&request, Try::default()).await.unwrap().file_id;
        let range = [LockElement {
            offset: number % 5,
            length: 1,
            flags: LockFlags::EXCLUSIVE,
        }];
        waiting.spawn(async move { (tree.lock(file, &range, (0, 0), Try::default()).await, tree) });
    }
    until(async || {
        let node = cluster.admin_get(0, "/api/v1/nodes").await.unwrap()[1].take();
        node["waits"][99].is_object() && node.to_string().len() > persistence::PROGRAM_BYTES_MAX
    })
    .await;
    status_has(&cluster, "client_waiting").await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_names_the_access_that_it_ends() {
    let cluster = Cluster::start(&ClusterOptions {
        nodes: 2,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let run = async |line: &str| operator(&cluster, 0, line).await;
    run("group add staff").await;
    run(&format!("group member add staff {USER}")).await;
    assert!(
        !run("share set share valid-users=staff")
            .await
            .contains("any more")
    );
    let client = tree(&cluster).await;
    client
        .create(
            &OpenPlan::read_write("a").durable_request(true),
            Try::default(),
        )
        .await
        .unwrap();
    let said = run(&format!("group member remove staff {USER}")).await;
    has(&said, "no local user can connect to share any more");
    has(&said, "the open handles of chaos on share lose permissions");
    has(
        &run(&format!("user disable {USER}")).await,
        "no enabled local user is an administrator",
    );
    let plan = async || {
        cluster
            .admin_get(0, "/api/v1/nodes/remove?id=1")
            .await
            .unwrap()
            .to_string()
    };
    assert!(!plan().await.contains("no other node"));
    run("node remove node-2 --force").await;
    has(&plan().await, "no other node serves clients");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_limits_a_handle_needs_a_confirmation() {
    let options = ClusterOptions {
        nodes: 2,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let client = tree(&cluster).await;
    let request = OpenPlan::read_write("disk.vhdx").durable_request(true);
    let disk = client.create(&request, Try::default()).await.unwrap();
    let set = async |option: &str| {
        let mut command = tokio::process::Command::new(cluster.program());
        command.args(["share", "set", CA_SHARE, option, "--config"]);
        let command = command.arg(cluster.config_file(0).unwrap());
        let output = command.env_remove("HOLDFAST_YES").output().await.unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    for (option, effect) in [
        ("veto-files=*.VHDX", "their files are vetoed"),
        ("read-only=on", "lose access"),
        ("hosts-allow=192.0.2.0/24", "lose access"),
        ("home-folders=on", "are closed"),
        ("encrypt=on", "unless they encrypt"),
    ] {
        let (is_made, said) = set(option).await;
        assert!(!is_made, "{option}: {said}");
        has(&said, effect);
    }
    for option in [
        "veto-files=*.tmp",
        "hosts-allow=127.0.0.0/8",
        "valid-users=chaos",
    ] {
        assert_eq!(set(option).await, (true, String::new()), "{option}");
    }
    let write = async || {
        client
            .write(disk.file_id, 0, "data".into(), Try::default())
            .await
    };
    write().await.unwrap();
    let said = operator(&cluster, 0, "share set share veto-files=*.vhdx").await;
    has(&said, "the open handles of share (1) lose all access");
    write().await.unwrap_err();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_knows_of_a_node_that_has_just_stopped() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let (drained, stopped) = ((leader + 1) % 3, (leader + 2) % 3);
    let drain = serde_json::json!({"id": cluster.nodes[drained].id, "on": true, "wait_s": 0});
    let is_safe = async |cluster: &Cluster| {
        let answer = cluster.order(leader, "/api/v1/nodes/drain", &drain).await;
        answer.unwrap().1["safe_to_stop"].as_bool().unwrap()
    };
    until(async || is_safe(&cluster).await).await;
    cluster.kill(stopped).unwrap();
    cluster.wait_gone(stopped).await.unwrap();
    assert!(!is_safe(&cluster).await);
    cluster.stop().await.unwrap();
}
