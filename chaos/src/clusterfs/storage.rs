//! What the nodes mount: a replicated GlusterFS volume, or a directory, once for each node.
//! Loopback only.

use std::fmt;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::ValueEnum;

use super::namespaces::run;
use crate::cluster::{CA_SHARE, PLAIN_SHARE, Storage};

/// Nodes, and so mounts and bricks.
const NODES: usize = 3;
/// Where the bricks listen. GlusterFS refuses 127.0.0.1 as the name of a host with bricks.
const ADDRESS: &str = "127.0.80.1";
/// Size of a disk; blocks that were never written take no room.
const DISK_BYTES: u64 = 2 << 30;
/// What is left of a disk that is nearly full.
const LEFT_BYTES: u64 = 4 << 20;
/// Mount options of FUSE: the kernel remembers nothing of a mount, which would be old when another
/// one changes it.
pub(super) const UNCACHED: &str = "attr_timeout=0,entry_timeout=0,negative_timeout=0";
const VOLUME: &str = "files";
/// How long its daemons may take.
const START_LIMIT: Duration = Duration::from_secs(60);
const GLUSTERFS_LAB: &str = include_str!("../../scripts/machines/glusterfs.sh");

/// What is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Three replicas, as the documentation says that they are to be mounted.
    Glusterfs,
    /// A directory behind FUSE, without much of what Linux can do.
    Bindfs,
    /// The same directory of this machine.
    Directory,
    /// The same directory, on a disk of its own that can be full.
    Disk,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Glusterfs => "glusterfs",
            Self::Bindfs => "bindfs",
            Self::Directory => "directory",
            Self::Disk => "disk",
        })
    }
}

impl Kind {
    /// Tells whether this machine can mount it.
    #[must_use]
    pub fn is_there(self) -> bool {
        let found = |program: &str| {
            [
                "/usr/sbin",
                "/usr/bin",
                "/sbin",
                "/bin",
                "/usr/local/sbin",
                "/usr/local/bin",
            ]
            .iter()
            .any(|d| Path::new(d).join(program).exists())
        };
        let has_fuse = super::namespaces::is_root() && Path::new("/dev/fuse").exists();
        match self {
            Self::Glusterfs => has_fuse && found("glusterd") && found("glusterfs"),
            Self::Bindfs => has_fuse && found("bindfs"),
            Self::Directory => true,
            Self::Disk => super::namespaces::is_root() && found("mkfs.ext4"),
        }
    }

    /// Tells whether a part of it can fail alone.
    pub(super) const fn has_bricks(self) -> bool {
        matches!(self, Self::Glusterfs)
    }
}

/// The mounts of all nodes.
pub(super) struct Mounted {
    kind: Kind,
    place: PathBuf,
}

impl Mounted {
    /// Makes the file system and mounts it for each node.
    pub(super) async fn start(kind: Kind, place: &Path) -> anyhow::Result<Self> {
        let mounted = Self {
            kind,
            place: place.to_owned(),
        };
        for directory in ["data", "at", "logs"]
            .iter()
            .map(|d| (*d).to_owned())
            .chain(mounted.names())
        {
            std::fs::create_dir_all(place.join(directory))?;
        }
        match kind {
            Kind::Glusterfs => mounted.start_glusterfs().await?,
            Kind::Bindfs => {
                for node in 1..=NODES {
                    run(
                        "bindfs",
                        &[
                            "--multithreaded",
                            "--enable-lock-forwarding",
                            "-o",
                            &format!("{UNCACHED},direct_io"),
                            &mounted.text("data"),
                            &mounted.text(&format!("m{node}")),
                        ],
                    )
                    .await?;
                }
            }
            Kind::Directory | Kind::Disk => {
                if kind == Kind::Disk {
                    let image = mounted.text("image");
                    std::fs::File::create(&image)?.set_len(DISK_BYTES)?;
                    // Without blocks that only root may use: full is full.
                    run("mkfs.ext4", &["-q", "-m", "0", &image]).await?;
                    run("mount", &["-o", "loop", &image, &mounted.text("data")]).await?;
                }
                for node in 1..=NODES {
                    run(
                        "mount",
                        &[
                            "--bind",
                            &mounted.text("data"),
                            &mounted.text(&format!("m{node}")),
                        ],
                    )
                    .await?;
                }
            }
        }
        // The node that creates the cluster sees what node 1 sees.
        run(
            "mount",
            &["--bind", &mounted.text("m1"), &mounted.text("at")],
        )
        .await?;
        for share in [CA_SHARE, PLAIN_SHARE] {
            let directory = place.join("at").join(share);
            std::fs::create_dir(&directory)
                .with_context(|| format!("cannot make {}", directory.display()))?;
            std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o777))?;
        }
        let starter = place.join("start");
        let script = "#!/bin/sh\nexec unshare --mount --propagation private sh -c 'mount --bind \"$0/m$1\" \"$0/at\" && shift && exec \"$@\"' ";
        std::fs::write(&starter, format!("{script}'{}' \"$@\"\n", place.display()))?;
        std::fs::set_permissions(&starter, std::fs::Permissions::from_mode(0o755))?;
        Ok(mounted)
    }

    fn names(&self) -> Vec<String> {
        (1..=NODES).map(|n| format!("m{n}")).collect()
    }

    fn text(&self, name: &str) -> String {
        self.place.join(name).display().to_string()
    }

    /// For the cluster.
    pub(super) fn storage(&self) -> Storage {
        Storage {
            directory: self.place.join("at"),
            start_with: Some(self.place.join("start")),
        }
    }

    /// Where each node sees the shares, by its own mount.
    pub(super) fn seen(&self) -> PathBuf {
        self.place.join("at")
    }

    /// Tells whether [`Self::fill`] can be tried.
    pub(super) fn can_be_full(&self) -> bool {
        self.kind == Kind::Disk
    }

    /// Takes nearly all room.
    pub(super) async fn fill(&self) -> anyhow::Result<()> {
        let space = rustix::fs::statvfs(self.place.join("data"))?;
        let bytes = (space.f_bavail * space.f_frsize).saturating_sub(LEFT_BYTES);
        run(
            "fallocate",
            &["--length", &bytes.to_string(), &self.text("data/filler")],
        )
        .await
        .map(drop)
    }

    /// Ends [`Self::fill`].
    pub(super) fn make_room(&self) -> anyhow::Result<()> {
        std::fs::remove_file(self.place.join("data/filler")).context("the filler cannot be removed")
    }

    /// Tells whether one node's mount can hang while the others answer.
    pub(super) fn can_hang(&self) -> bool {
        matches!(self.kind, Kind::Glusterfs | Kind::Bindfs)
    }

    /// The mount of this node (its index) answers no more.
    pub(super) async fn stop_answering(&self, node: usize) -> anyhow::Result<()> {
        run("kill", &["-STOP", &self.daemon(node)?]).await.map(drop)
    }

    /// Ends the calls that hang since [`Self::stop_answering`], with errors. The mount stays dead.
    pub(super) async fn end_by_force(&self, node: usize) -> anyhow::Result<()> {
        run("kill", &["-KILL", &self.daemon(node)?]).await.map(drop)
    }

    /// The process behind the mount of a node.
    fn daemon(&self, node: usize) -> anyhow::Result<String> {
        let mount = self.text(&format!("m{}", node + 1));
        for entry in std::fs::read_dir("/proc")?.flatten() {
            let arguments = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            if arguments
                .split(|byte| *byte == 0)
                .any(|argument| argument == mount.as_bytes())
            {
                return Ok(entry.file_name().to_string_lossy().into_owned());
            }
        }
        anyhow::bail!("no process serves {mount}")
    }

    async fn start_glusterfs(&self) -> anyhow::Result<()> {
        self.glusterfs("start_server").await?;
        for node in 1..=NODES {
            let (log, mount) = (
                self.text(&format!("logs/m{node}.log")),
                self.text(&format!("m{node}")),
            );
            let (log, server, volume) = (
                format!("--log-file={log}"),
                format!("--volfile-server={ADDRESS}"),
                format!("--volfile-id={VOLUME}"),
            );
            let plain = [
                "--attribute-timeout=0",
                "--entry-timeout=0",
                "--direct-io-mode=enable",
                "--log-level=WARNING",
            ];
            let mut arguments = vec![server.as_str(), volume.as_str(), log.as_str()];
            arguments.extend(plain);
            arguments.push(&mount);
            run("glusterfs", &arguments).await?;
            until("the volume is mounted", async || {
                run("mountpoint", &["-q", &mount]).await.map(drop)
            })
            .await?;
            until("the volume can be written", async || {
                let probe = Path::new(&mount).join("probe");
                std::fs::write(&probe, b"x")
                    .and_then(|()| std::fs::remove_file(&probe))
                    .map_err(Into::into)
            })
            .await?;
        }
        Ok(())
    }

    /// Kills the process of one replica.
    pub(super) async fn brick_down(&self) -> anyhow::Result<()> {
        self.glusterfs("kill_brick").await
    }

    /// Starts it again.
    pub(super) async fn brick_up(&self) -> anyhow::Result<()> {
        self.glusterfs("start_bricks").await
    }

    /// Calls a function of the GlusterFS lab.
    async fn glusterfs(&self, function: &str) -> anyhow::Result<()> {
        let script = format!("LAB=$0 SERVER={ADDRESS}\n{GLUSTERFS_LAB}\n{function}");
        run("bash", &["-euc", &script, &self.place.to_string_lossy()])
            .await
            .map(drop)
    }

    /// Unmounts everything. What fails here, or is never reached, ends with the namespace.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        run("umount", &["--lazy", &self.text("at")]).await?;
        for node in 1..=NODES {
            run("umount", &["--lazy", &self.text(&format!("m{node}"))]).await?;
        }
        if self.kind == Kind::Disk {
            run("umount", &["--lazy", &self.text("data")]).await?;
        }
        if self.kind == Kind::Glusterfs {
            self.glusterfs("stop_server").await?;
        }
        Ok(())
    }
}

async fn until(
    what: &str,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_LIMIT;
    loop {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(error.context(format!("waiting until {what}")));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}
