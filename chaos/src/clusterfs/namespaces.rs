//! Namespaces of our own for mounts, the network and processes: what is started in them ends with
//! them.

use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;

use anyhow::Context as _;
use lab::Namespaces;
use tokio::process::Command;

/// Runs this program again, in namespaces of its own and with `--inside DIRECTORY` added to its
/// arguments; tells whether it ended well. The directory goes afterwards, with everything that was
/// mounted in it.
///
/// # Errors
/// There is no `unshare`, or it may not make namespaces.
pub async fn enter(
    program: &Path,
    arguments: impl IntoIterator<Item = OsString>,
) -> anyhow::Result<bool> {
    let directory = tempfile::Builder::new()
        .prefix("holdfast-clusterfs-")
        .tempdir()
        .context("no temporary directory")?;
    let mut command = Command::from(Namespaces::Machine.command(""));
    command
        .arg(program)
        .args(arguments)
        .arg("--inside")
        .arg(directory.path());
    // What the program and its children make for a while is made there, too.
    command
        .env("TMPDIR", directory.path())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let status = command
        .status()
        .await
        .context("unshare (of util-linux) cannot be started")?;
    // The processes of the namespace are gone by now, and with the last of them its mounts: nothing
    // but plain files is left to remove.
    directory
        .close()
        .context("the directory of the test cannot be removed")?;
    Ok(status.success())
}

/// Root sees every file system; others can only bind directories.
#[must_use]
pub(super) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Runs a program to its end; the error has what it said.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .await;
    let output = output.with_context(|| format!("{program} cannot be started"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        .trim()
        .to_owned();
    anyhow::ensure!(
        output.status.success(),
        "{program} {}: {} {text}",
        arguments.join(" "),
        output.status
    );
    Ok(text)
}
