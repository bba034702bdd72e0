//! All tests of this package in one program: each further one would be linked and its generic code
//! compiled again.

mod addresses;
mod apply;
mod backups;
mod bug_reports;
mod clusterfs;
mod costs;
mod dashboard;
mod descriptors;
mod discovery;
mod domain;
mod dry_run;
mod failover;
mod fencing;
mod file_audit;
mod from_samba;
mod garbage;
mod health;
mod hung_share;
mod hung_writes;
mod import_samba;
mod in_use;
mod inner_mounts;
mod lease_at_two_nodes;
mod linux;
mod logons;
mod long_reads;
mod machines;
mod manners;
mod members;
mod memory_budget;
mod monitoring;
mod names;
mod narrow_link;
mod nested_shares;
mod notify;
mod office;
mod permissions;
mod quic;
mod quotas;
mod released;
mod replays;
mod samba_tools;
mod shared_use;
mod shares;
mod silence;
mod simulation;
mod skip;
mod stalled_disk;
mod storage;
mod time_machine;
mod volume_ids;
mod volumes;
mod windows_tools;
mod witness;
mod workload;

/// A test that was run once more in other surroundings: a name that no test has would pass, too.
fn assert_passed(surroundings: &str, output: &std::process::Output) {
    let said = [&output.stdout[..], &output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    if let Some((_, reason)) = said.split_once("SKIPPED: ") {
        skip::skip(reason.lines().next().unwrap_or_default());
    }
    assert!(
        output.status.success() && said.contains("1 passed"),
        "{surroundings}: {said}"
    );
}

/// An ext4 in a file.
const LOOP: &str = "truncate -s 8M i && mkfs.ext4 -q i && mkdir m && mount -o loop i m && umount m";
/// A directory behind FUSE.
const FUSE: &str = "mkdir a b && bindfs a b && umount b";

/// Tells whether this machine lets us mount such a thing: only root may, and not in every
/// container.
fn can_mount(script: &str) -> bool {
    let dir = tempfile::tempdir().expect("a directory");
    let tried = std::process::Command::new("unshare")
        .args(["--mount", "sh", "-ec", script])
        .current_dir(dir.path())
        .output();
    let can = tried.as_ref().is_ok_and(|output| output.status.success());
    if !can {
        skip::skip(&format!("this cannot be mounted here: {script}: {tried:?}"));
    }
    can
}
