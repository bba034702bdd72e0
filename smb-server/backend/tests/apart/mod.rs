//! Runs a test with mounts of its own.

use std::path::Path;
use std::process::Command;

use lab::{Namespaces, Need};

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

/// Runs the calling test in a process with mounts of its own, in a directory in memory.
pub(crate) fn apart(needs: &[Need], work: impl FnOnce(&Path)) {
    let setup = "mkdir work; mount -t tmpfs none work";
    if lab::has_all(needs)
        && let Some(directory) = lab::isolated(Namespaces::Mounts, setup)
    {
        work(&directory.join("work"));
    }
}
