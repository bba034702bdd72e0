//! Moves the shares of a benchmark to a failover storage: XFS on a loop device.

use std::fs::File;
use std::path::Path;

use anyhow::Context as _;

use super::smbd::make_public;
use crate::cluster::{CA_SHARE, Cluster, PLAIN_SHARE};

const DEVICE_BYTES: u64 = 2 << 40;

/// A loop device. It ends when it is dropped and has no mount.
pub(super) struct Device {
    _open: File,
}

fn losetup(words: &[&str]) -> anyhow::Result<String> {
    let output = std::process::Command::new("losetup").args(words).output();
    let output = output.context("losetup cannot be started")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "losetup: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Empties `root`, has the only node mount a new device there, and adds its shares in `own` again.
pub(super) async fn move_to(cluster: &Cluster, root: &Path, own: &Path) -> anyhow::Result<Device> {
    let run = async |words: &[&str]| {
        let (code, said) = cluster.command(0, words).await?;
        anyhow::ensure!(code == Some(0), "{}: {said}", words.join(" "));
        Ok(())
    };
    let image = tempfile::NamedTempFile::new_in(root.parent().unwrap_or(root))?;
    image.as_file().set_len(DEVICE_BYTES)?;
    let path = losetup(&[
        "-f",
        "--show",
        "--direct-io=on",
        &image.path().to_string_lossy(),
    ])?;
    let device = File::open(&path);
    losetup(&["--detach", &path])?;
    for share in [CA_SHARE, PLAIN_SHARE] {
        run(&["share", "remove", share]).await?;
    }
    std::fs::remove_dir_all(own)?;
    // A loop device has no reservations. A single node never runs its fence.
    run(&["cluster", "set", "fence=unused"]).await?;
    let add = ["storage", "add", "bench", "--format=xfs", "--power-fence"];
    let point = root.to_string_lossy();
    run(&[&add[..], &["--device", &path, "--mount-point", &point]].concat()).await?;
    for (share, kind) in [(CA_SHARE, ",ca"), (PLAIN_SHARE, "")] {
        let directory = own.join(share);
        make_public(&directory)?;
        let share = format!("{share}={}{kind}", directory.display());
        run(&["share", "add", &share]).await?;
    }
    Ok(Device { _open: device? })
}
