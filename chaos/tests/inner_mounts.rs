//! Health reports a mount inside a share that is refused, or that hangs while the share's root
//! responds. Runs in a mount namespace of its own.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chaos::client::{OpenPlan, Try};
use chaos::cluster::{Cluster, ClusterOptions, Storage};
use lab::{Namespaces, Need};
use smb_types::NtStatus;

use crate::hung_share::{Frozen, run, tree};

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(240);
/// Gives each node a boot id of its own, so that the nodes count as separate machines.
const START: &str = r#"#!/bin/sh -e
boot=$0.$1
shift
cat /proc/sys/kernel/random/uuid >"$boot"
exec unshare --mount sh -ec 'mount --bind "$0" /proc/sys/kernel/random/boot_id; exec "$@"' "$boot" "$@"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn health_reports_a_refused_and_a_hanging_mount() {
    lab::require!(Need::Fuse, Need::LoopDevice);
    if let Some(dir) = lab::isolated(Namespaces::Machine, "") {
        tokio::time::timeout(LONG, check(&dir))
            .await
            .expect("the test ends");
    }
}

async fn check(dir: &Path) {
    let script = "mkdir -m 777 local behind shared demo demo/share demo/plain behind/mount \
        && bindfs behind shared && mount -t tmpfs none shared/mount";
    run(Command::new("sh").args(["-c", script]).current_dir(dir));
    let frozen = Frozen::make(&dir.join("local"));
    let start = dir.join("start");
    std::fs::write(&start, START).unwrap();
    std::fs::set_permissions(&start, std::fs::Permissions::from_mode(0o755)).unwrap();
    let shares = ["local", "shared"].map(|name| format!("{name}={}", dir.join(name).display()));
    let options = ClusterOptions {
        shares: shares.into(),
        storage: Some(Storage {
            directory: dir.join("demo"),
            start_with: Some(start),
        }),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let create = async |share| {
        let request = OpenPlan::read_write("mount\\file").request();
        let tree = tree(&cluster, 0, share).await;
        tree.create(&request, Try::default()).await
    };

    let refused = create("shared").await.unwrap_err();
    assert_eq!(refused.status(), Some(NtStatus::ACCESS_DENIED));
    wait_for_status(&cluster, "shared/mount in share shared", true).await;

    frozen.freeze();
    let waiting = "requests for mount\\file in share local";
    let reported = async {
        wait_for_status(&cluster, waiting, true).await;
        frozen.thaw();
    };
    // The node may have closed the connection of so slow a request.
    _ = tokio::join!(create("local"), reported);
    wait_for_status(&cluster, waiting, false).await;
    cluster.stop().await.unwrap();
}

/// Asks another node than the one with the problem.
async fn wait_for_status(cluster: &Cluster, text: &str, is_shown: bool) {
    let mut pace = tokio::time::interval(Duration::from_millis(500));
    loop {
        let (_, status) = cluster.command(1, &["status"]).await.unwrap();
        if status.contains(text) == is_shown {
            return;
        }
        pace.tick().await;
    }
}
