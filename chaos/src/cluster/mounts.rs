//! Nodes with mounts of their own: a file system that is not there, or comes later.

use std::path::Path;

use anyhow::Context as _;
use tokio::process::Command;

use super::Cluster;

/// Puts an empty directory, which everybody may write, over the first argument.
const HIDE: &str = "mount -t tmpfs -o mode=0777 none \"$1\"";
/// Puts a copy of the first argument over it.
const COPY: &str = "cp -a \"$1\" \"$1.copy\" && mount --bind \"$1.copy\" \"$1\"";

impl Cluster {
    /// As [`Self::restart`], with mounts of its own, and with an empty directory in the place of
    /// this one: as if its file system were not mounted there. Needs root.
    pub async fn restart_without(&mut self, index: usize, directory: &Path) -> anyhow::Result<()> {
        self.restart_after(index, HIDE, directory).await
    }

    /// The same with a `cp -a` copy of the directory in its place.
    pub async fn restart_on_copy(&mut self, index: usize, directory: &Path) -> anyhow::Result<()> {
        self.restart_after(index, COPY, directory).await
    }

    async fn restart_after(
        &mut self,
        index: usize,
        script: &str,
        directory: &Path,
    ) -> anyhow::Result<()> {
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--propagation",
            "private",
            "sh",
            "-c",
            &format!("{script} && shift && exec \"$@\""),
            "sh",
        ]);
        command.arg(directory).arg(&self.program);
        self.restart_by(index, command).await
    }

    /// The same for a node that runs, and was started by [`Self::restart_without`].
    pub async fn hide(&self, index: usize, directory: &Path) -> anyhow::Result<()> {
        self.among_mounts(index, HIDE, directory).await.map(drop)
    }

    /// Ends [`Self::hide`]: the file system is there.
    pub async fn reveal(&self, index: usize, directory: &Path) -> anyhow::Result<()> {
        self.among_mounts(index, "umount --lazy \"$1\"", directory)
            .await
            .map(drop)
    }

    /// The names that a node started by [`Self::restart_without`] has in a directory.
    pub async fn names_at(&self, index: usize, directory: &Path) -> anyhow::Result<Vec<String>> {
        Ok(self
            .among_mounts(index, "ls -A \"$1\"", directory)
            .await?
            .lines()
            .map(str::to_owned)
            .collect())
    }

    /// Runs a shell script among the mounts of a node; its first argument is the directory.
    pub(crate) async fn among_mounts(
        &self,
        index: usize,
        script: &str,
        directory: &Path,
    ) -> anyhow::Result<String> {
        let pid = self
            .nodes
            .get(index)
            .context("no such node")?
            .pid
            .to_string();
        let mut command = Command::new("nsenter");
        let output = command
            .args(["--mount", "--target", &pid, "sh", "-c", script, "sh"])
            .arg(directory)
            .output()
            .await?;
        anyhow::ensure!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
