//! Programs run while a share's FUSE daemon stands still, with capabilities that the node lacks.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, Storage, descendant, is_running};
use lab::{Namespaces, Need};
use rustix::process::{Pid, Signal, kill_process};

use crate::samba_tools::{operator, until};

fn permitted(status: &str) -> Option<u64> {
    u64::from_str_radix(
        status
            .lines()
            .find_map(|line| line.strip_prefix("CapPrm:\t"))?,
        16,
    )
    .ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_run_while_a_mount_hangs_and_after_the_helper_was_killed_or_stopped() {
    lab::require!(Need::Program("bindfs"));
    let Some(dir) = lab::isolated(Namespaces::Machine, "") else {
        return;
    };
    let (behind, directory, ran) = (dir.join("behind"), dir.join("mount"), dir.join("ran"));
    for path in [
        behind.join("share"),
        behind.join("plain"),
        directory.clone(),
    ] {
        std::fs::create_dir_all(path).unwrap();
    }
    let bindfs = tokio::process::Command::new("bindfs")
        .arg("-f")
        .args([&behind, &directory])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let daemon = Pid::from_raw(bindfs.id().unwrap().cast_signed()).unwrap();
    until(async || directory.join("share").exists()).await;
    let storage = Some(Storage {
        directory,
        start_with: None,
    });
    let cluster = Cluster::start(&ClusterOptions {
        storage,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    until(async || {
        operator(&cluster, 0, "status")
            .await
            .contains("fence_missing: no fence protects share")
    })
    .await;
    let node = &cluster.nodes[0];
    let hook = node.socket.with_file_name("hooks").join("record");
    std::fs::create_dir_all(hook.parent().unwrap()).unwrap();
    std::fs::write(
        &hook,
        format!("#!/bin/sh\n[ $1 != drain ] || cat /proc/$$/status >{ran:?}$HOLDFAST_DRAINING\n"),
    )
    .unwrap();
    std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(0o755)).unwrap();
    let (session, _) = Session::connect(node.smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&session, "HOLDFAST", CA_SHARE).await.unwrap();
    tree.create(&OpenPlan::read_write("open").request(), Try::default())
        .await
        .unwrap();

    let of = |path: &str| permitted(&std::fs::read_to_string(dir.join(path)).ok()?);
    let all = of("/proc/self/status");
    let kept = of(&format!("/proc/{}/status", node.pid)).unwrap();
    assert!(kept.count_ones() <= 13);
    for thread in std::fs::read_dir(format!("/proc/{}/task", node.pid)).unwrap() {
        // A thread may have exited since it was listed.
        if let Ok(status) = std::fs::read_to_string(thread.unwrap().path().join("status")) {
            assert_eq!(permitted(&status), Some(kept), "{status}");
        }
    }
    kill_process(daemon, Signal::STOP).unwrap();
    operator(&cluster, 0, "node drain 1 --wait 0").await;
    until(async || of("ran1") == all).await;
    kill_process(daemon, Signal::CONT).unwrap();

    let helper = || descendant(node.pid, &["run-programs"]);
    let first = helper().unwrap();
    kill_process(first, Signal::KILL).unwrap();
    until(async || {
        helper().is_some_and(|new| new != first)
            && descendant(node.pid, &["run-programs", "watch-exit"]).is_some()
    })
    .await;
    operator(&cluster, 0, "node undrain 1").await;
    until(async || of("ran0") == all).await;
    let second = helper().unwrap();
    kill_process(second, Signal::STOP).unwrap();
    std::fs::remove_file(dir.join("ran1")).unwrap();
    operator(&cluster, 0, "node drain 1 --wait 0").await;
    until(async || of("ran1") == all).await;
    let third = helper().unwrap();
    assert_ne!(third, second);
    cluster.stop().await.unwrap();
    until(async || !is_running(third.as_raw_nonzero().get())).await;
}
