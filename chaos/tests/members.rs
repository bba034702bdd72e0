//! Who belongs to a real cluster, changed by the operator's commands: what must be refused is, by
//! name and with what helps; and what is said when no majority is left.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

use std::time::{Duration, Instant};

use chaos::cluster::{Cluster, ClusterOptions, http, is_running, write_secret};
use serde_json::Value;

/// How long something that is on its way may take on a busy machine.
const SOON: Duration = Duration::from_secs(90);
/// Exit codes of the program.
const REFUSED: i32 = 65;
const NO_MAJORITY: i32 = 75;

async fn start(loopback: &str) -> Cluster {
    Cluster::start(&ClusterOptions {
        loopback: Some(loopback.to_owned()),
        ..ClusterOptions::default()
    })
    .await
    .unwrap()
}

/// A command that succeeds.
async fn done(cluster: &Cluster, node: usize, arguments: &[&str]) -> String {
    let (code, said) = cluster.command(node, arguments).await.unwrap();
    assert_eq!(code, Some(0), "{arguments:?}: {said}");
    said
}

/// A command that ends with this code and says all of this. Returns how long it took.
async fn fails(
    cluster: &Cluster,
    node: usize,
    arguments: &[&str],
    code: i32,
    words: &[&str],
) -> Duration {
    let began = Instant::now();
    let (ended, said) = cluster.command(node, arguments).await.unwrap();
    assert_eq!(ended, Some(code), "{arguments:?}: {said}");
    for word in words {
        assert!(
            said.contains(word),
            "{arguments:?} says nothing of {word:?}: {said}"
        );
    }
    began.elapsed()
}

async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + SOON;
    loop {
        match look().await {
            Ok(found) => return found,
            Err(seen) => assert!(Instant::now() < end, "in vain: {what}: {seen}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn status(cluster: &Cluster, node: usize) -> Value {
    cluster.admin_get(node, "/api/v1/status").await.unwrap()
}

/// Waits until these nodes vote, and no other is known.
async fn voters(cluster: &Cluster, at: usize, ids: &[u64]) {
    until("the voters", async || {
        let nodes = status(cluster, at).await["nodes"]
            .as_array()
            .unwrap()
            .clone();
        let voting: Vec<u64> = nodes
            .iter()
            .filter(|node| node["voter"] == true)
            .map(|node| node["id"].as_u64().unwrap())
            .collect();
        if voting == ids && nodes.len() == ids.len() {
            Ok(())
        } else {
            Err(format!("{nodes:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_membership_refuses_what_would_harm_it() {
    let mut cluster = start("127.0.131").await;
    let raft_of = |status: &Value, id: u64| {
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().find(|node| node["id"] == id).unwrap()["raft"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let first = raft_of(&status(&cluster, 0).await, 1);

    // The other nodes lose their copies of the CA key.
    for node in &cluster.nodes[1..] {
        let copy = node.socket.with_file_name("authority.toml");
        crate::samba_tools::until(async || std::fs::remove_file(&copy).is_ok()).await;
    }
    let key = [
        "authority export --to FILE` on node 1",
        "authority import",
        "--force",
    ];
    fails(&cluster, 1, &["node", "remove", "1"], REFUSED, &key).await;
    // Another node's address, and one where nothing listens.
    fails(
        &cluster,
        0,
        &["node", "address", "3", &first],
        REFUSED,
        &["belongs to node 1"],
    )
    .await;
    fails(
        &cluster,
        0,
        &["node", "address", "3", "127.0.131.99:7450"],
        REFUSED,
        &["node 3 does not answer at 127.0.131.99:7450"],
    )
    .await;
    fails(
        &cluster,
        0,
        &["node", "replace", "3"],
        REFUSED,
        &["node 3 is alive", "node remove 3"],
    )
    .await;

    // The machine of node 3 loses its disk.
    cluster.kill(2).unwrap();
    cluster.wait_gone(2).await.unwrap();
    let took = fails(
        &cluster,
        0,
        &["node", "lead", "3"],
        REFUSED,
        &["node 3", "its process is not running"],
    )
    .await;
    eprintln!("`node lead` of a dead node was answered in {took:?}");
    fails(
        &cluster,
        0,
        &["node", "remove", "2"],
        REFUSED,
        &["the cluster would lose its quorum", "1 of the 2"],
    )
    .await;
    let data = cluster.directory().join("node-3").join("data");
    std::fs::remove_dir_all(&data).unwrap();
    until("the end of node 3", async || {
        let status = status(&cluster, 0).await;
        if status["nodes"][2]["state"] == "down" {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .await;
    let token = done(&cluster, 0, &["token"]).await;
    let folder = tempfile::tempdir().unwrap();
    let token = write_secret(folder.path(), "token", token.trim()).unwrap();
    let token = token.to_str().unwrap();
    // As a new node it would be a fourth voter at the third one's address.
    let helps = [
        "node 3",
        "join --replace 3",
        "node replace 3",
        "node remove 3",
    ];
    fails(
        &cluster,
        2,
        &["join", "--token-file", token],
        REFUSED,
        &helps,
    )
    .await;
    voters(&cluster, 0, &[1, 2, 3]).await;
    done(
        &cluster,
        2,
        &["join", "--token-file", token, "--replace", "3"],
    )
    .await;
    cluster.restart(2).await.unwrap();
    voters(&cluster, 0, &[1, 2, 4]).await;

    // A removed node ends by itself, and does not come back on its old disk.
    let log = cluster.directory().join("node-3").join("restarted.log");
    let removals = || {
        std::fs::read_to_string(&log)
            .unwrap()
            .matches("node 4 was removed from the cluster")
            .count()
    };
    let pid = cluster.nodes[2].pid;
    done(&cluster, 0, &["node", "remove", "4"]).await;
    let removed = Instant::now();
    until("the end of the removed node's process", async || {
        if is_running(pid) {
            Err("it runs".to_owned())
        } else {
            Ok(())
        }
    })
    .await;
    eprintln!(
        "the process of the removed node ended {:?} after the command",
        removed.elapsed()
    );
    assert_eq!(removals(), 1, "{}", std::fs::read_to_string(&log).unwrap());
    let again = Instant::now();
    cluster.restart(2).await.unwrap();
    let pid = cluster.nodes[2].pid;
    until("the end of a removed node that was started", async || {
        if is_running(pid) {
            Err("it runs".to_owned())
        } else {
            Ok(())
        }
    })
    .await;
    eprintln!(
        "started on its old disk, it ended after {:?}",
        again.elapsed()
    );
    assert!(removals() > 1, "{}", std::fs::read_to_string(&log).unwrap());
    voters(&cluster, 1, &[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_every_answer_says_so() {
    let mut cluster = start("127.0.132").await;
    for lost in [1, 2] {
        cluster.kill(lost).unwrap();
    }
    for lost in [1, 2] {
        cluster.wait_gone(lost).await.unwrap();
    }
    let summary = "no quorum: node 1 reaches 1 of 3";
    let missing = [
        "node 2: its process is not running",
        "node 3: its process is not running",
        "until 2 nodes run",
    ];
    // What was seen a moment before the deaths may be told once more.
    until("the loss of the majority", async || {
        let (code, said) = cluster.command(0, &["status"]).await.unwrap();
        if code == Some(NO_MAJORITY) {
            Ok(())
        } else {
            Err(said)
        }
    })
    .await;
    let line = [&["no_quorum: node 1 reaches 1 of 3"][..], &missing].concat();
    let took = fails(&cluster, 0, &["status"], NO_MAJORITY, &line).await;
    eprintln!("status: {took:?}");
    let status = status(&cluster, 0).await;
    assert_eq!(
        (&status["majority"], &status["leader"]),
        (&Value::Bool(false), &Value::Null)
    );
    assert!(
        status["problem"].as_str().unwrap().starts_with(summary),
        "{status}"
    );
    let nodes = status["nodes"].as_array().unwrap();
    let seen: Vec<_> = nodes
        .iter()
        .map(|node| {
            (
                node["state"].as_str().unwrap(),
                node["reach"].as_str().unwrap(),
            )
        })
        .collect();
    let dead = ("unknown", "its process is not running");
    assert_eq!(seen, [("unknown", "answers"), dead, dead]);

    // There is no majority to decide: the same reason, and nothing is sent.
    let changes: [&[&str]; 4] = [
        &["group", "add", "nobody"],
        &["node", "drain", "2", "--wait", "0"],
        &["node", "remove", "3"],
        &["token"],
    ];
    for change in changes {
        let took = fails(&cluster, 0, change, NO_MAJORITY, &[summary]).await;
        eprintln!("{change:?}: {took:?}");
    }
    let socket = cluster.nodes[0].socket.clone();
    until("the health of a node without a majority", async || {
        let (code, body) = http::get_patiently(&socket, "/healthz").await.unwrap();
        let body = String::from_utf8(body).unwrap();
        if code == 503 && body.contains(summary) {
            Ok(())
        } else {
            Err(format!("{code} {body}"))
        }
    })
    .await;
    // What comes from the records is the last that the node has heard, and says so.
    let listed = done(&cluster, 0, &["share", "list"]).await;
    assert!(
        listed.contains("may be stale") && listed.contains(summary),
        "{listed}"
    );

    cluster.restart(1).await.unwrap();
    until("a majority", async || {
        let (code, said) = cluster
            .command(0, &["group", "add", "somebody"])
            .await
            .unwrap();
        if code == Some(0) { Ok(()) } else { Err(said) }
    })
    .await;
    let groups = done(&cluster, 0, &["group", "list"]).await;
    assert!(
        groups.contains("somebody") && !groups.contains("nobody"),
        "{groups}"
    );
}
