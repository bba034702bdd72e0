//! A node dies with three open files, of which one is reclaimed. Every view must report the other
//! two, also after a restart of all nodes, until an operator acknowledges the loss.

use std::{os::unix::fs::PermissionsExt as _, time::Duration};

use bytes::Bytes;
use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions};
use lab::Need;
use rustix::process::Signal;
use tokio::{io::AsyncReadExt as _, io::AsyncWriteExt as _, net::TcpListener};

use super::{DESK, browser::Browser, log_on, pictures, sees_no_fault, token, writer};
use crate::{
    health::Views,
    samba_tools::{has, operator, until},
};

const LOST: [&str; 2] = ["payroll.mdf", "web01.vhdx"];

/// Installs the packaged webhook on every node. The task ends when both alerts have arrived.
async fn receive_alerts(cluster: &Cluster) -> tokio::task::JoinHandle<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = cluster.directory().join("webhook.conf");
    std::fs::write(
        &options,
        format!(
            "noproxy = \"*\"\nurl = \"http://{}/\"\n",
            listener.local_addr().unwrap()
        ),
    )
    .unwrap();
    let packaged = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../smb-server/node/package/hooks/webhook"
    );
    for node in &cluster.nodes {
        let hook = node.socket.with_file_name("hooks").join("webhook");
        std::fs::create_dir_all(hook.parent().unwrap()).unwrap();
        std::fs::write(
            &hook,
            format!("#!/bin/sh\nWEBHOOK_CONF={options:?} exec sh {packaged:?} \"$@\"\n"),
        )
        .unwrap();
        for path in hook.ancestors().take(2) {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
    }
    tokio::spawn(async move {
        let mut posted = String::new();
        while !["handles_lost", LOST[0], "node_crashed"]
            .iter()
            .all(|word| posted.contains(word))
        {
            let (mut stream, _) = listener.accept().await.unwrap();
            while let Ok(byte) = stream.read_u8().await
                && byte != b'}'
            {
                posted.push(byte.into());
            }
            _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
        }
    })
}

async fn the_night(cluster: &mut Cluster) {
    let kept = writer(cluster, 1, "mail.vhdx").await;
    let (session, _) = Session::connect(cluster.nodes[1].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap();
    for path in LOST {
        let plan = OpenPlan {
            timeout: Duration::from_secs(30),
            ..OpenPlan::read_write(path)
        };
        tree.create(&plan.durable_request(true), Try::default())
            .await
            .unwrap();
    }
    cluster.kill(1).unwrap();
    kept.write(0, Bytes::from_static(b"after")).await.unwrap();
    for outcome in ["1 kept, 0 lost, 2 waiting", "1 kept, 2 lost, 0 waiting"] {
        until(async || operator(cluster, 0, "failovers").await.contains(outcome)).await;
    }
    kept.close().await.unwrap();
    for file in LOST {
        has(
            &operator(cluster, 2, "events --kind handle_lost").await,
            file,
        );
        until(async || {
            std::fs::read_to_string(cluster.directory().join("node-1/log"))
                .unwrap()
                .contains(file)
        })
        .await;
    }
    cluster.restart(1).await.unwrap();
    cluster.wait_ready().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_files_and_the_crash_are_reported_until_they_are_acknowledged() {
    lab::require!(Need::Browser);
    lab::require!(Need::Program("curl"));
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let alerts = receive_alerts(&cluster).await;
    the_night(&mut cluster).await;
    until(async || alerts.is_finished()).await;
    alerts.await.unwrap();
    for node in 0..3 {
        cluster.signal(node, Signal::TERM).unwrap();
        cluster.wait_gone(node).await.unwrap();
    }
    for node in 0..3 {
        cluster.restart(node).await.unwrap();
    }
    cluster.wait_ready().await.unwrap();

    Views(&cluster, 1)
        .show(&["handles_lost", "node_crashed"])
        .await;
    let record = operator(&cluster, 1, "failovers").await;
    println!("{record}\n{}", operator(&cluster, 1, "status").await);
    for words in [
        "node-2: its process exited. Handles: 1 kept, 2 lost",
        r"kept  share\mail.vhdx",
        r"lost  share\payroll.mdf",
        r"lost  share\web01.vhdx",
    ] {
        has(&record, words);
    }
    let (browser, address) = (
        Browser::start().await,
        format!("https://{}/", cluster.nodes[0].admin),
    );
    browser.appear(DESK, false).await;
    log_on(&browser, &address, &token(&cluster, "operator").await).await;
    browser.sees("Failover: ready").await;
    pictures(&browser, "morning-overview").await;
    browser.click("", "Show the failovers").await;
    browser.sees("did not reconnect in time").await;
    pictures(&browser, "morning-failovers").await;
    browser.open(&address).await;
    super::acknowledge(&browser).await;
    browser.sees("lost handles: 2").await;
    browser.open(&address).await;
    sees_no_fault(&browser).await;
    cluster.stop().await.unwrap();
}
