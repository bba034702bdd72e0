//! What Prometheus is given: metrics that it reads, and alerts that the numbers of a fault raise.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use chaos::cluster::{Cluster, ClusterOptions, http};
use lab::Need;
use rustix::process::Signal;

/// Runs promtool with this on its standard input.
fn promtool(arguments: &[&str], input: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut child = Command::new("promtool")
        .args(arguments)
        .current_dir(root)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool, of Debian's package prometheus");
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "promtool {arguments:?}: {}",
        String::from_utf8_lossy(&said)
    );
}

#[test]
fn each_alert_is_raised_by_its_fault_and_none_without() {
    lab::require!(Need::Program("promtool"));
    promtool(&["check", "rules", "docs/monitoring/alerts.yml"], "");
    promtool(&["test", "rules", "docs/monitoring/alerts_test.yml"], "");
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_reads_what_a_node_says() {
    lab::require!(Need::Program("promtool"));
    let options = ClusterOptions {
        nodes: 1,
        loopback: Some("127.0.127".to_owned()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let (status, text) = http::get(&cluster.nodes[0].socket, "/metrics")
        .await
        .unwrap();
    let text = String::from_utf8(text).unwrap();
    assert_eq!(status, 200, "{text}");
    for line in [
        "holdfast_leads 1",
        "holdfast_audit_lost_total 0",
        "holdfast_log_lines_lost_total 0",
        "# TYPE holdfast_sync_seconds histogram",
        "# TYPE holdfast_apply_seconds histogram",
        "holdfast_nodes{state=\"up\"} 1",
    ] {
        assert!(text.lines().any(|other| other == line), "{line}: {text}");
    }
    promtool(&["check", "metrics"], &text);
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_agree_until_one_is_killed() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    // Nodes that have just started may still differ.
    let agreed =
        async { while cluster.command(0, &["status", "--all"]).await.unwrap().0 != Some(0) {} };
    tokio::time::timeout(Duration::from_secs(120), agreed)
        .await
        .unwrap();
    let (code, screen) = cluster.command(0, &["top", "-n", "1"]).await.unwrap();
    assert_eq!(
        (code, screen.matches("\nnode-").count()),
        (Some(0), 3),
        "{screen}"
    );
    // A disk of this machine may need attention.
    let status = cluster.admin_get(0, "/api/v1/status").await.unwrap();
    let attention = status["attention"].as_array();
    if attention.is_none_or(Vec::is_empty) {
        checked(&cluster, 0, 0, "OK - 3 nodes in service").await;
    }
    cluster.signal(2, Signal::KILL).unwrap();
    cluster.wait_gone(2).await.unwrap();
    let (code, said) = cluster
        .command(0, &["status", "--all", "--json"])
        .await
        .unwrap();
    assert!(
        code == Some(69) && said.contains("node 3 does not answer"),
        "{said}"
    );
    checked(&cluster, 0, 2, "CRITICAL - node node-3 is down").await;
    checked(&cluster, 2, 3, "UNKNOWN - ").await;
    cluster.stop().await.unwrap();
}

/// Waits until `status --check` at a node prints such a line, and holds its exit code to it.
async fn checked(cluster: &Cluster, index: usize, code: i32, line: &str) {
    let end = Instant::now() + Duration::from_secs(120);
    loop {
        let (ended, said) = cluster
            .command(index, &["status", "--check"])
            .await
            .unwrap();
        if said.starts_with(line) {
            return assert_eq!(ended, Some(code), "{said}");
        }
        assert!(Instant::now() < end, "not {line}: {said}");
    }
}
