//! The share with a snapshot that the suite `smb2.twrp` opens.

use anyhow::Context as _;

use crate::cluster::Cluster;

pub(super) const SUITE: &str = "smb2.twrp";
pub(super) const SHARE: &str = "versions";

/// Fills the share, takes its snapshot, and returns the options that describe both to smbtorture.
pub(super) async fn prepare(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let root = cluster.directory().join("shares").join(SHARE);
    std::fs::create_dir_all(root.join("subdir"))?;
    std::fs::write(root.join("subdir/hardlink"), "data")?;
    std::fs::write(root.join("file"), "data")?;
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(
        root.join("file"),
        "user.DosStream.stream:$DATA",
        b"data\0",
        flags,
    )?;
    let (code, said) = cluster.command(0, &["snapshot", "create", SHARE]).await?;
    let name = said
        .split_whitespace()
        .find(|word| word.starts_with("@GMT-"));
    let name = name.filter(|_| code == Some(0));
    let name = name.with_context(|| format!("no snapshot was made: {said}"))?;
    let options = [
        "file=file",
        "stream=stream",
        "stream_size=4",
        &format!("snapshot={name}"),
    ];
    Ok(options
        .map(|option| format!("--option=torture:twrp_{option}"))
        .into())
}
