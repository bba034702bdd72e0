//! The short form of `make clusterfs`: three nodes with a mount each, of a directory behind FUSE
//! and of a disk that gets full.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::Command;

use lab::Need;

fn on(kind: &str) {
    let program = env!("CARGO_BIN_EXE_chaos");
    let output = Command::new(program)
        .args(["clusterfs", "--quick", "--files", "60", "--on", kind])
        .output()
        .unwrap();
    let said = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    println!("{said}");
    assert!(
        output.status.success() && said.contains(" checks, 0 failed"),
        "{said}"
    );
}

#[test]
fn three_nodes_work_on_a_mount_each_behind_fuse() {
    lab::require!(Need::Fuse);
    on("bindfs");
}

#[test]
fn three_nodes_work_on_a_disk_that_gets_full() {
    lab::require!(Need::LoopDevice);
    on("disk");
}
