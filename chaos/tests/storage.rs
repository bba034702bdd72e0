//! A sample of `make storage`: real nodes on storage that fails or stalls.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::Command;

use lab::Need;

fn judge(rows: &str) {
    lab::require!(
        Need::Fuse,
        Need::LoopDevice,
        Need::Program("mkfs.xfs"),
        Need::Program("iptables")
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let output = command
        .arg("storage")
        .args(rows.split(' '))
        .output()
        .unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&said)
    );
}

#[test]
fn a_failed_write_back_loses_no_acknowledged_write() {
    judge("--on xfs --answer write-back --leave power-loss --write blocking,unaligned --depth 32");
}

#[test]
fn a_flush_covers_other_handles_and_nodes() {
    judge(
        "--on fuse --answer lost-cache --leave power-loss --write flush-other-handle,flush-other-node --depth 1",
    );
}

#[test]
fn a_held_write_does_not_overwrite_newer_data_after_a_stop() {
    judge("--on fuse --answer late --leave sigterm --write blocking --depth 1");
}

#[test]
fn a_held_extension_of_a_file_cuts_off_no_newer_data() {
    judge("--on fuse-direct --answer late --leave kill --write extend --depth 32");
}

#[test]
fn a_node_with_a_held_write_can_be_drained() {
    judge("--on fuse --answer late --leave drain --write blocking --depth 1 --hold 2");
}

#[test]
fn handles_leave_a_leader_behind_a_firewall() {
    judge("--on fuse --answer late --leave firewall --write blocking --depth 1 --seed 2");
}

#[test]
fn a_restarted_node_does_not_confirm_the_end_of_an_abandoned_write() {
    judge("--on fuse --answer after-exit --leave restart --write blocking --depth 1 --seed 2");
}

/// With this seed, a stream moves into a file of its own, and all later writes at that node fail.
#[test]
fn a_stream_that_has_left_its_attribute_keeps_the_writes_of_the_next_node() {
    judge(
        "--on fuse-direct --answer enospc --leave client-close --write stream --depth 1 --seed 26",
    );
}

#[test]
fn a_held_append_or_merge_of_a_failover_journal_overwrites_no_newer_data() {
    judge("--on fuse --answer after-exit --leave kill --write journal,merge --depth 32");
}

/// With this seed, writes wait for a merge that fails, and its report must not wait for them.
#[test]
fn a_failed_merge_of_a_failover_journal_is_repeated_while_writes_wait_for_it() {
    judge("--on fuse --answer eio --leave drain --write journal,merge --depth 32 --seed 2");
}

/// One after the other, the closes would outlast the command's timeout.
#[test]
fn an_operator_closes_many_handles_whose_writes_hang() {
    judge("--on fuse --answer late --leave close --write blocking,unaligned,copy,zero --hold 32");
}
