//! The short form of `make machines`: three machines on a real CephFS, one loses power,
//! a disk is rewritten with another layout, and a file is open at two nodes.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::Command;

use serde_json::Value;

/// What the lab needs beyond FUSE.
const OVERLAY: &str = "mkdir u w m && mount -t overlay -o lowerdir=/etc,upperdir=u,workdir=w etc m && unshare --net ip link add name lab type bridge";

#[test]
fn a_machine_on_cephfs_loses_power_and_its_session_is_evicted() {
    if !crate::can_mount(&format!("{} && {OVERLAY}", crate::FUSE)) {
        return;
    }
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        // A longer lease, because unoptimised nodes share two cores with other tests.
        .args(["machines", "--json", "--disks", "1", "--lease-ms", "2000"])
        .args([
            "--fault",
            "power-loss",
            "--fault",
            "restripe",
            "--fault",
            "two-nodes",
        ])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{errors}");
    let row: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    // `share add` has chosen the fence by itself.
    assert_eq!(row["fenced"], 1, "{row}");
}

#[test]
fn files_on_cephfs_keep_their_hard_links_and_their_sizes() {
    if !crate::can_mount(&format!("{} && {OVERLAY}", crate::FUSE)) {
        return;
    }
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .args(["machines", "--lease-ms", "2000", "--exec"])
        .arg("$LAB_SH check hard_links && $LAB_SH check sizes")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
