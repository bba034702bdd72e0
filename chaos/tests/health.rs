//! Health findings, each caused for real and seen in `status`, `status --check`, `doctor`, the
//! metric and the dashboard. Other tests call [`Views`] for the faults that they cause.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, Storage, USER, http};
use holdfast_base::{
    config::{Config, FenceConfig},
    data::identity,
};
use lab::{Namespaces, Need};
use serde_json::Value;
use smb_proto::message::lock::{LockElement, LockFlags};
use tokio::process::Command;

use crate::samba_tools::{install, operator, until};

async fn shell(script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// All views of one node.
pub(crate) struct Views<'a>(pub(crate) &'a Cluster, pub(crate) usize);

impl Views<'_> {
    async fn json(&self, arguments: &[&str]) -> (Option<i32>, Value) {
        let (code, said) = self
            .0
            .command(self.1, &[arguments, &["--json"]].concat())
            .await
            .unwrap();
        let first = serde_json::Deserializer::from_str(&said).into_iter().next();
        (code, first.and_then(Result::ok).unwrap_or_default())
    }

    async fn dashboard(&self) -> String {
        let (admin, jar) = (
            self.0.nodes[self.1].admin,
            self.0.directory().join("cookies"),
        );
        let curl = format!("curl -fsSkL --noproxy '*' -c {jar:?} -H 'Sec-Fetch-Site: same-origin'");
        shell(&format!(
            "{curl} -d user={USER} --data-urlencode 'password={PASSWORD}' https://{admin}/login"
        ))
        .await
    }

    /// Waits until `status` has these codes; then every other view must have them too.
    pub(crate) async fn show(&self, codes: &[&str]) {
        let has = |findings: &Value, code: &&str| {
            let mut all = findings.as_array().into_iter().flatten();
            all.any(|finding| finding["code"] == *code)
        };
        until(async || {
            let (_, status) = self.json(&["status"]).await;
            let missing: Vec<_> = codes
                .iter()
                .filter(|code| !has(&status["findings"], code))
                .collect();
            eprintln!("not found yet: {missing:?}");
            missing.is_empty()
        })
        .await;
        let (exit, check) = self.json(&["status", "--check"]).await;
        let (_, metrics) = http::get_patiently(&self.0.nodes[self.1].socket, "/metrics")
            .await
            .unwrap();
        let (metrics, page) = (String::from_utf8(metrics).unwrap(), self.dashboard().await);
        let (doctors_exit, doctor) = self.json(&["doctor"]).await;
        let is_critical = check["findings"][0]["severity"] == "critical";
        assert_eq!(exit, Some(if is_critical { 2 } else { 1 }), "{check}");
        assert!(!is_critical || doctors_exit != Some(0), "{doctor}");
        for code in codes {
            assert!(has(&check["findings"], code), "{code}: {check}");
            assert!(
                doctor.to_string().contains(&format!(r#""code":"{code}""#)),
                "{code}: {doctor}"
            );
            assert!(page.contains(&format!(">{code}<")), "{code}: {page}");
            let line = metrics
                .lines()
                .find(|line| line.contains(&format!(r#"code="{code}""#)));
            assert!(!line.unwrap().ends_with(" 0"), "{line:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_of_the_configuration_are_found() {
    lab::require!(Need::Program("curl"));
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let data =
        |cluster: &Cluster, node: usize| cluster.nodes[node].socket.parent().unwrap().to_owned();
    until(async || (0..3).all(|node| data(&cluster, node).join("authority.toml").exists())).await;
    assert!(Views(&cluster, 0).dashboard().await.contains("Overview"));
    install(&mut cluster, "snapshot", "exit 1").await;
    operator(
        &cluster,
        0,
        "snapshot schedule share --method program --hourly 2",
    )
    .await;

    let authority = identity::load_authority(&data(&cluster, 0))
        .unwrap()
        .unwrap();
    for node in 0..3 {
        std::fs::remove_file(data(&cluster, node).join("authority.toml")).unwrap();
    }
    let old = authority.issue_for(2, Duration::from_hours(240)).unwrap();
    identity::save(&data(&cluster, 1), &old).unwrap();
    let wrong = |config: &mut Config| {
        "node-1".clone_into(&mut config.name);
        config.takeover.fence = FenceConfig::Command {
            program: "/nonexistent/fence".into(),
            args: Vec::new(),
            timeout_ms: 1000,
        };
    };
    cluster.reconfigure(1, wrong).await.unwrap();
    std::fs::set_permissions(data(&cluster, 2), std::fs::Permissions::from_mode(0o777)).unwrap();
    operator(&cluster, 0, "node drain 3").await;
    let codes = [
        "snapshots_failing",
        "ca_key_not_replicated",
        "certificate_expiring",
        "node_name_taken",
        "fence_program_missing",
        "settings_differ",
        "data_dir_writable",
        "node_drained",
    ];
    Views(&cluster, 0).show(&codes).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_of_nodes_and_clients_are_found() {
    lab::require!(Need::Program("curl"));
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (file, home) = (
        cluster.directory().join("new.toml"),
        cluster.directory().join("new"),
    );
    let mut new = Config::read(&cluster.config_file(0).unwrap()).unwrap();
    (new.name, new.data_dir) = ("new".to_owned(), home);
    let listen = &mut new.listen;
    let all = [
        &mut listen.raft,
        &mut listen.admin,
        &mut listen.mapper,
        &mut listen.witness,
    ];
    for address in all.into_iter().chain(&mut listen.smb) {
        address.set_ip([127, 0, 0, 99].into());
    }
    new.write(&file).unwrap();
    let (program, first) = (cluster.program(), cluster.config_file(0).unwrap());
    shell(&format!(
        "{program:?} token --config {first:?} | {program:?} join --token-stdin --config {file:?}"
    ))
    .await;

    let mut opens = Vec::new();
    for _ in 0..2 {
        let (session, _) = Session::connect(cluster.nodes[1].smb, &cluster.identity(), 0)
            .await
            .unwrap();
        let tree = Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap();
        let opened = tree
            .create(&OpenPlan::read_write("a").request(), Try::default())
            .await;
        opens.push((tree, opened.unwrap().file_id));
    }
    let range = [LockElement {
        offset: 0,
        length: 1,
        flags: LockFlags::EXCLUSIVE,
    }];
    let lock = |at: usize| {
        opens[at]
            .0
            .lock(opens[at].1, &range, (0, 0), Try::default())
    };
    lock(0).await.unwrap();
    let views = Views(&cluster, 0);
    tokio::select! {
        answer = lock(1) => panic!("{answer:?}"),
        () = views.show(&["client_waiting", "node_not_started"]) => {}
    }

    cluster.kill(2).unwrap();
    Views(&cluster, 0).show(&["node_down"]).await;
    cluster.kill(1).unwrap();
    let lost = std::time::Instant::now();
    Views(&cluster, 0).show(&["no_quorum"]).await;
    assert_eq!(cluster.command(0, &["status"]).await.unwrap().0, Some(75));
    let (_, doctor) = cluster.command(0, &["doctor"]).await.unwrap();
    assert!(!doctor.contains("firewall"), "{doctor}");

    // A failover counts from the fault, also when no node is left that has seen it.
    cluster.kill(0).unwrap();
    until(async || lost.elapsed() > Duration::from_secs(15)).await;
    for node in [0, 2] {
        cluster.restart(node).await.unwrap();
    }
    let counts_from_the_fault = |failover: &Value| {
        failover["cause"] == "cluster_down" && failover["last_seen_ms"].as_i64() < Some(-12_000)
    };
    until(async || {
        let all = cluster
            .admin_get(0, "/api/v1/failovers")
            .await
            .unwrap_or_default();
        all.as_array()
            .is_some_and(|all| all.iter().any(counts_from_the_fault))
    })
    .await;
    cluster.stop().await.unwrap();
}

/// All views at the node of this configuration. The dashboard is opened with a new token.
pub(crate) async fn seen_without_users(program: &Path, config: &Path, token: &Path, code: &str) {
    let ask = async |command| {
        shell(&format!(
            "{program:?} {command} --json --config {config:?} || true"
        ))
        .await
    };
    until(async || ask("status").await.contains(code)).await;
    for command in ["status --check", "doctor"] {
        let said = ask(command).await;
        assert!(said.contains(code), "{command}: {said}");
    }
    let node = Config::read(config).unwrap();
    let (admin, jar) = (node.listen.admin, config.with_file_name("cookies"));
    let page = shell(&format!(
        "token=$(cat {token:?})
        curl -fsSkL --noproxy '*' -c {jar:?} -H 'Sec-Fetch-Site: same-origin' \
            --data-urlencode \"token=$token\" https://{admin}/login"
    ))
    .await;
    assert!(page.contains(&format!(">{code}<")), "{code}: {page}");
    let socket = node.data_dir.join("admin.sock");
    let metrics =
        String::from_utf8(http::get_patiently(&socket, "/metrics").await.unwrap().1).unwrap();
    assert!(
        metrics
            .lines()
            .any(|line| line.contains(code) && line.ends_with(" 1"))
    );
}

/// A follower loses the leader and cannot be fenced; the third node still reaches both.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_listed_as_up_and_does_not_serve_is_found() {
    lab::require!(Need::Program("curl"));
    let cluster = crate::fencing::with_failing_fence().await;
    let leader = cluster.leader().await.unwrap();
    let (apart, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let (one, other) = (cluster.nodes[leader].id, cluster.nodes[apart].id);
    cluster.cut(&[(one, other), (other, one)]).await.unwrap();
    Views(&cluster, third)
        .show(&["fence_failed", "node_not_serving"])
        .await;
    Views(&cluster, apart).show(&["no_leader"]).await;
    // Changes wait for a node that is not fenced.
    std::fs::write(cluster.directory().join("fence"), "#!/bin/sh\n").unwrap();
    // Each user is one entry of the Raft log.
    let users: String = (0..10_100)
        .map(|number| format!("u{number}:{PASSWORD}\n"))
        .collect();
    let list = cluster.directory().join("many");
    std::fs::write(&list, users).unwrap();
    operator(&cluster, leader, &format!("user import {}", list.display())).await;
    Views(&cluster, third).show(&["node_slow"]).await;
    cluster.mend().await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_of_machines_are_found() {
    lab::require!(Need::Fuse, Need::Program("curl"));
    let small_disk = "mkdir tmp; mount -t tmpfs -o size=1g none tmp; export TMPDIR=$PWD/tmp";
    if lab::isolated(Namespaces::Machine, small_disk).is_some() {
        Box::pin(faults_of_machines()).await;
        Box::pin(mounts_that_cache()).await;
    }
}

async fn faults_of_machines() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let (root, node) = (cluster.directory(), &cluster.nodes[1]);
    for name in ["small", "frozen"] {
        let path = root.join(name).display().to_string();
        shell(&format!(
            "mkdir {path} && mount -t tmpfs -o size=100m none {path}"
        ))
        .await;
        operator(&cluster, 0, &format!("share add {name}={path}")).await;
    }
    // A remount fails while a node has its probe file open.
    shell(&format!(
        "cd {root:?}; fallocate -l 97M small/large
         for try in $(seq 100); do mount -o remount,ro,bind frozen && exit; done; exit 1"
    ))
    .await;
    shell(&format!("rm {root:?}/shares/plain/.holdfast-volume")).await;
    shell(&format!(
        "ip address add {}/32 dev lo valid_lft 3600 preferred_lft 3600",
        node.smb.ip()
    ))
    .await;
    shell("ip link add one up type veth peer two && ip link set two up").await;
    operator(&cluster, 0, "ip add 192.0.2.9/24 --interface one").await;
    shell("ip link delete one").await;
    let codes = [
        "disk_low",
        "share_nearly_full",
        "share_degraded",
        "share_unavailable",
        "dhcp_address",
        "floating_ip_unassigned",
    ];
    Views(&cluster, 0).show(&codes).await;

    until(async || cluster.command(0, &["node", "lead", "3"]).await.unwrap().0 == Some(0)).await;
    cluster.cut(&[(1, 2), (2, 1)]).await.unwrap();
    Views(&cluster, 0).show(&["node_unreachable"]).await;
    cluster.mend().await.unwrap();

    let (session, _) = Session::connect(node.smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap();
    for number in 0..400 {
        tree.create(
            &OpenPlan::read_write(&format!("f{number}")).request(),
            Try::default(),
        )
        .await
        .unwrap();
    }
    let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid))
        .unwrap()
        .count();
    shell(&format!(
        "prlimit --pid {} --nofile={}:",
        node.pid,
        open + 60
    ))
    .await;
    Views(&cluster, 0).show(&["descriptors_low"]).await;
    cluster.abandon().await.unwrap();
}

/// Each node has a FUSE mount that keeps names and attributes for a minute.
async fn mounts_that_cache() {
    let dir = tempfile::tempdir().unwrap();
    let (directory, program) = (dir.path().join("storage"), dir.path().join("start"));
    let mount = format!(
        "bindfs -o attr_timeout=60,entry_timeout=60,negative_timeout=60 {0} {0}",
        directory.display()
    );
    let script = format!(
        "#!/bin/sh\nshift\nexec unshare --mount sh -ec '{mount} >/dev/null; exec \"$@\"' sh \"$@\"\n"
    );
    std::fs::write(&program, script).unwrap();
    shell(&format!(
        "chmod +x {program:?}; mkdir {directory:?}; cd {directory:?}; mkdir vms share plain"
    ))
    .await;
    let add = format!("share add vms={}/vms,ca --force", directory.display());
    let storage = Some(Storage {
        directory,
        start_with: Some(program),
    });
    let cluster = Cluster::start(&ClusterOptions {
        storage,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    operator(&cluster, 0, &add).await;
    Views(&cluster, 0).show(&["share_incoherent"]).await;
    cluster.stop().await.unwrap();
}
