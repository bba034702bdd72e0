//! Mounts the disk: once for each node, or as the image of a loop device with XFS or ext4.
//!
//! Only child processes touch the mounts. A thread that waited for a request to its own process
//! would make that process unkillable.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use parking_lot::Mutex;

use super::cache::MountId;
use super::faults::Disk;
use super::fuse::Mount;
use super::matrix::FileSystem;
use super::volume::SNAPSHOTS;
use crate::cluster::{CA_SHARE, PLAIN_SHARE};
use crate::clusterfs::run_program;

/// Direct I/O lets other requests overtake a held one. A detached device ends with its mount.
const MOUNT_IMAGE: &str = r#"device=$(losetup --find --show --direct-io=on mount-0/image)
    trap 'losetup --detach "$device"' EXIT
    mount -o "$options" "$device" shared"#;

pub(super) struct Mounts {
    pub(super) disk: Arc<Mutex<Disk>>,
    /// Contains `shared`, and `mount-ID` for each FUSE mount.
    pub(super) directory: PathBuf,
    on: FileSystem,
    sessions: Vec<BackgroundSession>,
}

impl Mounts {
    /// Makes and mounts a file system with the directories of the shares.
    pub(super) async fn new(on: FileSystem, directory: &Path) -> anyhow::Result<Self> {
        let mut mounts = Self {
            disk: Arc::default(),
            directory: directory.to_owned(),
            on,
            sessions: Vec::new(),
        };
        // If this process were the last in the mount namespace, its exit would unmount the image,
        // and wait for itself. The sleeper ends with the process namespace.
        mounts
            .shell("mkdir shared; sleep infinity >/dev/null 2>&1 &")
            .await?;
        mounts.serve()?;
        let format = match on {
            FileSystem::Fuse | FileSystem::FuseDirect => None,
            FileSystem::Xfs => Some("mkfs.xfs -q -m reflink=1"),
            FileSystem::Ext4 => Some("mkfs.ext4 -q -b 4096 -N 1024 -E lazy_itable_init=0"),
        };
        if let Some(format) = format {
            mounts
                .shell(&format!(
                    "cd mount-0; truncate -s 512M image; {format} image"
                ))
                .await?;
        }
        mounts.mount_shared().await?;
        let shares =
            format!("cd shared; mkdir -m 777 {PLAIN_SHARE} {CA_SHARE} {CA_SHARE}/{SNAPSHOTS}");
        mounts.shell(&shares).await?;
        Ok(mounts)
    }

    /// The directory of the shares, by the same path at every node.
    pub(super) fn shared(&self) -> PathBuf {
        self.directory.join("shared")
    }

    /// The mount that a node's changes pass.
    pub(super) const fn of_node(&self, id: u64) -> MountId {
        if self.on.is_on_device() { 0 } else { id }
    }

    /// Makes everything stable that was written so far.
    pub(super) async fn sync(&self) -> anyhow::Result<()> {
        self.shell("sync --file-system shared").await?;
        self.disk
            .lock()
            .volume
            .files()
            .for_each(|file| file.sync_all());
        Ok(())
    }

    /// Unmounts everything, and mounts another disk in its place. No node may run.
    pub(super) async fn remount(&mut self, disk: Disk) -> anyhow::Result<()> {
        self.shell("umount shared").await?;
        self.sessions.clear();
        self.disk = Arc::new(Mutex::new(disk));
        self.serve()?;
        self.mount_shared().await
    }

    fn serve(&mut self) -> anyhow::Result<()> {
        let honours_dsync = self.on == FileSystem::FuseDirect;
        let subtype = if honours_dsync { "glusterfs" } else { "chaos" };
        let mut config = Config::default();
        config.acl = SessionACL::All;
        config.mount_options = vec![MountOption::CUSTOM(format!("subtype={subtype}"))];
        for id in 0..=self.of_node(super::nodes::NODES as u64) {
            let point = self.directory.join(format!("mount-{id}"));
            std::fs::create_dir_all(&point)?;
            let mount = Mount {
                id,
                disk: Arc::clone(&self.disk),
                honours_dsync,
            };
            let session = fuser::spawn_mount(mount, &point, &config);
            self.sessions
                .push(session.context("cannot mount FUSE: the judge needs /dev/fuse")?);
        }
        Ok(())
    }

    async fn mount_shared(&self) -> anyhow::Result<()> {
        // The exit watchers of killed nodes keep the old mount, which has the same UUID.
        let options = if self.on == FileSystem::Xfs {
            "nouuid"
        } else {
            "rw"
        };
        match self.on.is_on_device() {
            true => {
                self.shell(&format!("options={options}; {MOUNT_IMAGE}"))
                    .await
            }
            false => self.shell("mount --bind mount-0 shared").await,
        }
    }

    async fn shell(&self, script: &str) -> anyhow::Result<()> {
        let (script, directory) = (
            format!("cd \"$0\"; {script}"),
            self.directory.to_string_lossy(),
        );
        run_program("sh", &["-ec", &script, &directory])
            .await
            .map(drop)
    }
}
