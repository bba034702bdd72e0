//! The configuration that a GlusterFS client shows in `.meta` at its mount point, and the sync of
//! a distributed volume.

use std::{os::fd::OwnedFd, path::Path};

use rustix::{
    fs::{self, AtFlags, Mode, OFlags},
    io::Errno,
};

use super::own;
use crate::own_file::OwnFile;

const ACTIVE: &str = ".meta/graphs/active";
/// The translators that answer from a cache, or delay a change.
const CACHES: [&str; 8] = [
    "io-cache",
    "md-cache",
    "nl-cache",
    "open-behind",
    "quick-read",
    "read-ahead",
    "readdir-ahead",
    "write-behind",
];

/// The translators of a client. It builds a new graph when an option adds or removes one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Graph {
    /// Differs for each graph.
    pub(super) name: String,
    pub(super) has_caches: bool,
    /// `TRANSLATOR:SUBVOLUME` for each part of a distributed volume. Empty if there is one part.
    parts: Vec<String>,
}

impl Graph {
    /// None: another file system, or a mount that does not show its graph.
    pub(super) fn at(kind: &str, point: &Path) -> Option<Self> {
        let name = (kind == "fuse.glusterfs").then(|| name_at(point))??;
        let volfile = std::fs::read_to_string(point.join(ACTIVE).join("volfile")).ok()?;
        Some(Self::parse(name, &volfile))
    }

    pub(super) fn is_replaced(&self, point: &Path) -> bool {
        name_at(point).is_some_and(|name| name != self.name)
    }

    /// Syncs the journals of all parts of a distributed volume, by syncing a new file on each.
    /// GlusterFS ignores the sync of a directory, and a rename can change any part.
    pub(super) fn sync_parts(
        &self,
        directory: impl Fn() -> Result<OwnedFd, Errno>,
    ) -> Result<(), Errno> {
        for part in &self.parts {
            let (directory, name) = (directory()?, own::temporary_name(OwnFile::Temporary));
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            // The suffix chooses the part, and is not stored.
            let file = fs::openat(&directory, format!("{name}@{part}"), flags, Mode::WUSR)?;
            let synced = fs::fsync(file);
            fs::unlinkat(&directory, &name, AtFlags::empty()).and(synced)?;
        }
        Ok(())
    }

    fn parse(name: String, volfile: &str) -> Self {
        let (mut volume, mut kind, mut parts) = ("", "", Vec::new());
        for line in volfile.lines() {
            match Vec::from_iter(line.split_whitespace())[..] {
                ["volume", it] => volume = it,
                ["type", it] => kind = it,
                ["subvolumes", ref all @ ..] if kind == "cluster/distribute" && all.len() > 1 => {
                    parts.extend(all.iter().map(|part| format!("{volume}:{part}")));
                }
                _ => {}
            }
        }
        let lines = volfile.lines().map(str::trim);
        let mut types = lines.filter_map(|line| line.strip_prefix("type performance/"));
        Self {
            name,
            has_caches: types.any(|it| CACHES.contains(&it)),
            parts,
        }
    }
}

fn name_at(point: &Path) -> Option<String> {
    let target = std::fs::read_link(point.join(ACTIVE)).ok()?;
    Some(target.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_translators_that_cache_count() {
        let with = |kind| {
            let text = format!("volume v-x\n    type performance/{kind}\nend-volume\n");
            Graph::parse(String::new(), &text).has_caches
        };
        assert!(with("write-behind") && with("md-cache") && !with("io-threads"));
    }

    #[test]
    fn only_a_distributed_volume_has_parts_to_sync() {
        let parts = |kind, subvolumes| {
            let text = format!("volume v\n  type cluster/{kind}\n  subvolumes {subvolumes}\n");
            Graph::parse(String::new(), &text).parts
        };
        assert_eq!(parts("distribute", "a b"), ["v:a", "v:b"]);
        assert!(parts("distribute", "a").is_empty() && parts("replicate", "a b").is_empty());
    }
}
