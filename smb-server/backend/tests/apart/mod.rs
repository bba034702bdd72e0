//! Runs a test with mounts of its own.

use std::path::Path;
use std::process::Command;

use crate::skip;

/// Set in the process that has mounts of its own.
const INSIDE: &str = "HOLDFAST_TEST_MOUNTS";

pub(crate) fn sh(script: &str, at: &Path) {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(at)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{script}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Runs a test in a process with mounts of its own, which go with it. Nothing where this user may
/// have none, or `tool` is missing.
pub(crate) fn apart(test: &str, tool: &str, work: impl FnOnce(&Path)) {
    if std::env::var_os(INSIDE).is_some() {
        let dir = tempfile::tempdir().unwrap();
        sh("mkdir work && mount -t tmpfs none work", dir.path());
        work(&dir.path().join("work"));
        sh("umount --recursive --lazy work", dir.path());
        return;
    }
    let may = Command::new("unshare")
        .args(["--mount", "sh", "-c", &format!("command -v {tool}")])
        .output();
    if !may.is_ok_and(|output| output.status.success()) {
        skip::skip(&format!("{test} needs root and {tool}"));
        return;
    }
    let own = std::env::current_exe().unwrap();
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "--propagation", "private"])
        .arg(own)
        .args([test, "--exact", "--nocapture"])
        .env(INSIDE, "1");
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
