//! One volume, one cluster: a copy of a share's directory, a restored cluster beside the old one,
//! and a restored copy. Judged by what smbclient can write.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Stdio;

use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, USER, program_beside_us};
use lab::Need;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::samba_tools::{has, operator, until};

async fn accepts_writes(node: SocketAddr) -> bool {
    let mut smbclient = Command::new("smbclient");
    smbclient.arg(format!("//{}/{CA_SHARE}", node.ip()));
    smbclient.args([format!("-p{}", node.port()), format!("-U{USER}%{PASSWORD}")]);
    let put = smbclient.args(["-c", "put /etc/passwd written"]).output();
    put.await.unwrap().status.success()
}

async fn status(cluster: &Cluster, node: usize) -> String {
    cluster.command(node, &["status"]).await.unwrap().1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_copy_of_the_directory_does_not_serve_it() {
    lab::require!(Need::Mounts);
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let directory = cluster.directory().join("shares").join(CA_SHARE);
    let [first, _, third] = [0, 1, 2].map(|node| cluster.nodes[node].smb);
    assert!(accepts_writes(first).await);
    cluster.kill(2).unwrap();
    cluster.restart_on_copy(2, &directory).await.unwrap();
    until(async || {
        assert!(!accepts_writes(third).await, "the copy is served");
        status(&cluster, 0).await.contains("one of them has a copy")
    })
    .await;
    assert!(!accepts_writes(third).await && accepts_writes(first).await);
    let check = cluster.command(0, &["status", "--check"]).await.unwrap();
    assert_eq!(check.0, Some(2), "{}", check.1);
    let adopt = cluster.command(2, &["share", "adopt", CA_SHARE]).await;
    has(&adopt.unwrap().1, "serves another directory");

    cluster.reveal(2, &directory).await.unwrap();
    until(async || accepts_writes(third).await).await;
    cluster.stop().await.unwrap();
}

/// The only node of a cluster that was restored from a backup.
struct Restored {
    program: PathBuf,
    config: PathBuf,
    smb: SocketAddr,
    _process: Child,
}

impl Restored {
    /// With the ports of the cluster's first node, at the address with this last number.
    async fn start(cluster: &Cluster, number: u8, options: &[&str]) -> Self {
        let (old, home) = (cluster.nodes[0].smb, cluster.directory());
        let mut octets = old.ip().to_string().parse::<Ipv4Addr>().unwrap().octets();
        octets[3] = number;
        let smb = SocketAddr::from((octets, old.port()));
        let text = std::fs::read_to_string(cluster.config_file(0).unwrap()).unwrap();
        let text = text.replace(&old.ip().to_string(), &smb.ip().to_string());
        let config = home.join(format!("restored-{number}.toml"));
        std::fs::write(
            &config,
            text.replace("node-1/data", &format!("restored-{number}")),
        )
        .unwrap();
        let command = |words: &[&str]| {
            let mut command = Command::new(cluster.program());
            command.args(words).arg("--config").arg(&config);
            command.current_dir(&home).kill_on_drop(true);
            command
        };
        let restore = command(&["restore", "--from", "backup"])
            .args(options)
            .output()
            .await;
        assert!(restore.as_ref().unwrap().status.success(), "{restore:?}");
        let mut serve = command(&["serve", "--exit-with-stdin"]);
        Self {
            _process: serve
                .stdin(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
            program: cluster.program().to_owned(),
            config,
            smb,
        }
    }

    async fn says(&self, words: &[&str]) -> String {
        let mut command = Command::new(&self.program);
        let output = command
            .args(words)
            .arg("--config")
            .arg(&self.config)
            .output();
        let output = output.await.unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_takes_the_volume_over_and_a_copy_waits_for_share_adopt() {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let old = cluster.nodes[0].smb;
    let backup = cluster.directory().join("backup");
    operator(&cluster, 0, &format!("backup --to {}", backup.display())).await;

    let copy = Restored::start(&cluster, 101, &["--net-name", "COPY"]).await;
    until(async || copy.says(&["status"]).await.contains("has not adopted")).await;
    assert!(!accepts_writes(copy.smb).await && accepts_writes(old).await);

    let restored = Restored::start(&cluster, 102, &[]).await;
    until(async || accepts_writes(restored.smb).await).await;
    assert!(!accepts_writes(old).await, "two clusters serve one volume");
    has(&status(&cluster, 0).await, "the volume belongs to cluster");

    has(
        &copy.says(&["share", "adopt", CA_SHARE]).await,
        "no longer serves",
    );
    assert!(accepts_writes(copy.smb).await);
    assert!(!accepts_writes(restored.smb).await && !accepts_writes(old).await);
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_demo_leaves_a_directory_to_the_next_one() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let mut demo = Command::new(program_beside_us().unwrap());
        demo.args([
            "demo",
            "--json",
            "--nodes",
            "1",
            "--ephemeral-ports",
            "--exit-with-stdin",
        ]);
        demo.args(["--user", &format!("{USER}:{PASSWORD}"), "--share"]);
        demo.arg(format!("{CA_SHARE}={}", directory.path().display()));
        let mut demo = demo
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines();
        let ready = lines.next_line().await.unwrap().unwrap();
        let node = &serde_json::from_str::<serde_json::Value>(&ready).unwrap()["nodes"][0];
        let smb = format!("{}:{}", node["address"].as_str().unwrap(), node["smb_port"]);
        until(async || accepts_writes(smb.parse().unwrap()).await).await;
        // That closes its input.
        assert!(demo.wait().await.unwrap().success());
    }
}
