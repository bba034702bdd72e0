//! A fence that fails or is missing, as an operator meets it: in `doctor`, status, metrics, and with a way out.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chaos::client::{OpenPlan, Tree, Try};
use chaos::cluster::{Cluster, ClusterOptions, PLAIN_SHARE, http};
use holdfast_base::process::exit_watcher::mark_path;
use rustix::process::{Pid, Signal, kill_process};
use smb_types::FileId;

use crate::hung_share::tree;

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(120);

/// Repeats a command at a node until its output has this text.
async fn until_it_says(
    cluster: &Cluster,
    node: usize,
    arguments: &[&str],
    text: &str,
) -> Option<i32> {
    let end = Instant::now() + LONG;
    loop {
        let (code, said) = cluster.command(node, arguments).await.unwrap();
        if said.contains(text) {
            return code;
        }
        assert!(Instant::now() < end, "no {text:?} in: {said}");
    }
}

/// A cluster whose nodes have a fence program that notes its calls and fails.
pub(crate) async fn with_failing_fence() -> Cluster {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let program = cluster.directory().join("fence");
    let script = "#!/bin/sh\n# holdfast-fence: check\necho \"$* $HOLDFAST_NODE_ID\" >>\"$0.calls\"\necho the BMC has no power >&2\nexit 1\n";
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    for node in 0..3 {
        let file = cluster.config_file(node).unwrap();
        let fence = format!("kind = \"command\"\nprogram = {program:?}\ntimeout_ms = 60000");
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("kind = \"none\"", &fence)).unwrap();
        cluster.kill(node).unwrap();
        cluster.restart(node).await.unwrap();
        cluster.wait_ready().await.unwrap();
    }
    cluster
}

#[tokio::test]
async fn a_fence_that_fails_is_critical_until_an_operator_confirms_the_death() {
    let cluster = with_failing_fence().await;
    let asked = cluster.leader().await.unwrap();
    let silent = &cluster.nodes[(asked + 1) % 3];
    let (id, pid) = (silent.id.to_string(), Pid::from_raw(silent.pid).unwrap());
    let run = async |arguments: &[&str]| cluster.command(asked, arguments).await.unwrap();

    let (code, said) = run(&["doctor"]).await;
    assert!(
        code != Some(0) && said.contains("the BMC has no power"),
        "{said}"
    );
    let (code, said) = run(&["cluster", "set", "fence=no-such-program"]).await;
    assert!(code != Some(0) && said.contains("does not exist"), "{said}");
    let (code, said) = run(&["node", "confirm-dead", &id, "--yes"]).await;
    assert!(code != Some(0) && said.contains("is alive"), "{said}");
    // The first level has nothing to evict here, so the second one has to succeed.
    assert_eq!(run(&["cluster", "set", "fence=ceph"]).await.0, Some(0));

    let copies = ["snapshot", "schedule", "share", "--method", "copies"];
    assert_eq!(run(&copies).await.0, Some(0));

    kill_process(pid, Signal::STOP).unwrap();
    let advice = format!("holdfast node confirm-dead {id}");
    let code = until_it_says(&cluster, asked, &["status", "--check"], &advice).await;
    assert_eq!(code, Some(2), "critical");
    let socket = &cluster.nodes[asked].socket;
    let (_, metrics) = http::get_patiently(socket, "/metrics").await.unwrap();
    assert!(String::from_utf8_lossy(&metrics).contains("holdfast_nodes_fence_failed 1"));
    // The failure is recorded by now, and later tries must fail like the first.
    let calls = cluster.directory().join("fence.calls");
    let tries = || {
        let all = std::fs::read_to_string(&calls).unwrap();
        all.lines().filter(|line| line.trim() == id).count()
    };
    crate::samba_tools::until(async || tries() >= 3).await;
    assert!(run(&["status", "--check"]).await.1.contains(&advice));
    // The silent node may still write, so no snapshot is made.
    let (create, list) = (
        ["snapshot", "create", "share"],
        ["snapshot", "list", "share"],
    );
    assert_ne!(run(&create).await.0, Some(0));
    assert!(!run(&list).await.1.contains("ready"));
    let (code, said) = run(&["node", "confirm-dead", &id]).await;
    assert!(code == Some(64) && said.contains("--yes"), "{said}");
    let (code, said) = run(&["node", "confirm-dead", &id, "--yes"]).await;
    assert_eq!(code, Some(0), "{said}");
    let (_, said) = run(&["status", "--check"]).await;
    assert!(
        said.contains("is down") && !said.contains(&advice),
        "{said}"
    );
    crate::samba_tools::until(async || !run(&list).await.1.contains("making")).await;
    let (_, said) = run(&create).await;
    assert!(said.contains("ready"), "{said}");
    until_it_says(&cluster, asked, &["audit"], "confirm-dead").await;

    kill_process(pid, Signal::CONT).unwrap();
    cluster.wait_ready().await.unwrap();
    cluster.stop().await.unwrap();
}

/// The `watch-exit` process of a node.
async fn watcher_of(cluster: &Cluster, node: usize) -> Pid {
    let find =
        || chaos::cluster::descendant(cluster.nodes[node].pid, &["run-programs", "watch-exit"]);
    crate::samba_tools::until(async || find().is_some()).await;
    find().unwrap()
}

#[tokio::test]
async fn a_crash_needs_no_fence_only_if_its_exit_is_reported_and_has_abandoned_nothing() {
    let mut cluster = with_failing_fence().await;
    let node = cluster.leader().await.unwrap();
    let (asked, id) = ((node + 1) % 3, cluster.nodes[node].id.to_string());
    let (check, blocked) = (["status", "--check"], format!("confirm-dead {id}"));

    // A port that refuses is all that a rejecting firewall shows, too.
    let watcher = watcher_of(&cluster, node).await;
    cluster.signal(node, Signal::STOP).unwrap();
    kill_process(watcher, Signal::KILL).unwrap();
    cluster.kill(node).unwrap();
    until_it_says(&cluster, asked, &check, &blocked).await;
    cluster.restart(node).await.unwrap();
    cluster.wait_ready().await.unwrap();

    watcher_of(&cluster, node).await;
    cluster.kill(node).unwrap();
    until_it_says(&cluster, asked, &check, "is down").await;
    cluster.restart(node).await.unwrap();
    cluster.wait_ready().await.unwrap();

    let config = holdfast_base::config::Config::read(&cluster.config_file(node).unwrap()).unwrap();
    let identity = holdfast_base::data::identity::load(&config.data_dir).unwrap();
    let mark = mark_path(
        &identity.cluster.to_string(),
        identity.node_id,
        &config.data_dir,
    );
    std::fs::write(&mark, "1").unwrap();
    cluster.kill(node).unwrap();
    cluster.restart(node).await.unwrap();
    until_it_says(&cluster, node, &check, &blocked).await;
    let confirm = ["node", "confirm-dead", &id, "--yes"];
    assert_eq!(cluster.command(asked, &confirm).await.unwrap().0, Some(0));
    cluster.wait_ready().await.unwrap();
    crate::samba_tools::until(async || !smb_backend::ChangeMark::is_set(&mark)).await;
    cluster.stop().await.unwrap();
    std::fs::remove_file(mark).unwrap();
}

/// Three nodes with default settings, and a file that a client has written at a node that is
/// frozen now. Returns that node, another one, and the client's handle.
async fn frozen_under_a_writer(demo_fence: bool) -> (Cluster, [usize; 2], (Tree, FileId)) {
    let options = ClusterOptions {
        demo_fence,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let other = cluster.leader().await.unwrap();
    let frozen = (other + 1) % 3;
    let (first, once) = (tree(&cluster, frozen, PLAIN_SHARE).await, Try::default());
    let write = async |name| {
        let request = OpenPlan::read_write(name).request();
        let file = first.create(&request, once).await.unwrap().file_id;
        let old = Bytes::from_static(b"old");
        first.write(file, 0, old, once).await.unwrap();
        file
    };
    first.close(write("closed").await, once).await.unwrap();
    // No time passes in which an open that the node has decided by itself would be recorded.
    let file = write("report").await;
    cluster.signal(frozen, Signal::STOP).unwrap();
    (cluster, [frozen, other], (first, file))
}

async fn save(tree: Tree, name: &str) {
    let (request, once) = (OpenPlan::read_write(name).request(), Try::default());
    let file = tree.create(&request, once).await.unwrap().file_id;
    let new = Bytes::from_static(b"new");
    tree.write(file, 0, new, once).await.unwrap();
    tree.close(file, once).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_fence_only_the_files_of_a_frozen_node_wait_for_evidence() {
    for evidence in ["return", "exit", "operator"] {
        let (cluster, [frozen, other], _handle) = frozen_under_a_writer(false).await;
        let (id, check) = (cluster.nodes[frozen].id.to_string(), ["status", "--check"]);
        until_it_says(&cluster, other, &check, "is down").await;
        let second = tree(&cluster, other, PLAIN_SHARE).await;
        let saving = tokio::spawn(save(second.clone(), "report"));
        for name in ["closed", "new"] {
            save(second.clone(), name).await;
        }
        let (code, said) = cluster.command(other, &check).await.unwrap();
        let blocked = format!("these files are blocked: {PLAIN_SHARE}\\report");
        assert!(code == Some(2) && said.contains(&blocked), "{said}");
        assert!(said.contains(&format!("confirm-dead {id}")), "{said}");
        assert!(!saving.is_finished());
        match evidence {
            "return" => cluster.signal(frozen, Signal::CONT).unwrap(),
            "exit" => cluster.kill(frozen).unwrap(),
            _ => {
                let confirm = ["node", "confirm-dead", &id, "--yes"];
                assert_eq!(cluster.command(other, &confirm).await.unwrap().0, Some(0));
            }
        }
        tokio::time::timeout(LONG, saving).await.unwrap().unwrap();
        let (_, said) = cluster.command(other, &check).await.unwrap();
        assert!(!said.contains("blocked"), "{said}");
        _ = cluster.kill(frozen);
        cluster.abandon().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_fences_a_frozen_node() {
    let (cluster, [frozen, other], _handle) = frozen_under_a_writer(true).await;
    until_it_says(&cluster, other, &["status", "--check"], "is down").await;
    let saving = save(tree(&cluster, other, PLAIN_SHARE).await, "report");
    tokio::time::timeout(LONG, saving).await.unwrap();
    assert!(!chaos::cluster::is_running(cluster.nodes[frozen].pid));
    cluster.abandon().await.unwrap();
}
