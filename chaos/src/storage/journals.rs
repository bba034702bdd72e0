//! Blocks files as CephFS does after an eviction, so that their handles get failover journals.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::Context as _;
use fuser::INodeNo;

use super::mounts::Mounts;
use super::volume::Volume;
use crate::cluster::CA_SHARE;

const JOURNALS: &str = ".holdfast-volume.journals";

fn find(volume: &Volume, name: &str) -> Option<INodeNo> {
    let share = volume.find((INodeNo::ROOT, CA_SHARE.as_ref())).ok()?;
    volume.find((share, name.as_ref())).ok()
}

impl Mounts {
    /// Has a link for each blocked file. The script that starts the nodes looks for it.
    pub(super) fn blocked_directory(&self) -> PathBuf {
        self.directory.join("blocked")
    }

    /// Blocks a file of the continuously available share, until a node opens it.
    pub(super) fn block(&self, name: &str) -> anyhow::Result<()> {
        let mut disk = self.disk.lock();
        let ino = find(&disk.volume, name).context("the file is missing")?;
        let link = self.blocked_directory().join(ino.0.to_string());
        symlink(format!("../mount-0/{CA_SHARE}/{name}"), &link)?;
        disk.blocked.insert(ino, link);
        Ok(())
    }

    pub(super) fn unblock(&self, name: &str) {
        let mut disk = self.disk.lock();
        if let Some(ino) = find(&disk.volume, name) {
            disk.unblock(ino);
        }
    }

    pub(super) fn unblock_all(&self) -> std::io::Result<()> {
        let links = std::mem::take(&mut self.disk.lock().blocked);
        links.into_values().try_for_each(fs::remove_file)
    }

    pub(super) fn has_journal(&self, name: &str) -> bool {
        let volume = &self.disk.lock().volume;
        let found = find(volume, name).zip(find(volume, JOURNALS));
        found.is_some_and(|(file, journals)| {
            let (mut names, prefix) = (volume[journals].entries.keys(), format!("{:x}-", file.0));
            names.any(|name| name.to_string_lossy().starts_with(&prefix))
        })
    }
}
