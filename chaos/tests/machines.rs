//! The short form of `make machines`: three machines on a real CephFS, one loses power,
//! a disk is rewritten with another layout, and a file is open at two nodes.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{fs::File, process::Command};

use lab::Need;
use serde_json::Value;

/// Waits until no other test runs Ceph. Two clusters on a small machine stall for tens of seconds.
fn only_ceph() -> File {
    let lock = File::open(env!("CARGO_BIN_EXE_chaos")).unwrap();
    lock.lock().unwrap();
    lock
}

#[test]
fn a_machine_on_cephfs_loses_power_and_its_session_is_evicted() {
    lab::require!(Need::Ceph);
    let _alone = only_ceph();
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .args(["machines", "--json", "--disks", "1"])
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
fn files_on_cephfs_keep_their_hard_links_sizes_and_acls() {
    lab::require!(Need::Ceph);
    let _alone = only_ceph();
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .args(["machines", "--exec"])
        .arg("for it in hard_links stripes sizes managed acls; do $LAB_SH check $it || exit; done")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
