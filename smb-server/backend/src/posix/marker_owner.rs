//! The cluster that a marker names as the owner of its volume. Decides nothing about who may own.

use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{self, Mode, OFlags};
use rustix::io::Errno;
use smb_types::Guid;

use super::errno::error;
use super::marker::{self, BYTES_MAX, Marker};
use super::page_cache::PageCache;
use super::tree;
use crate::name::MARKER;
use crate::{BackendError, Result};

/// Start of the line that names the owner.
const WORD: &str = "cluster ";
/// Characters of an id or a name that are read.
const CHARS_MAX: usize = 64;

/// A cluster, as a marker names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeOwner {
    /// The cluster's id, which no other cluster has.
    pub id: String,
    /// Its name, for messages.
    pub name: String,
}

impl VolumeOwner {
    /// Finds the owner in the text of a marker. A line that is still being written does not count.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.split_inclusive('\n');
        let line = lines.find_map(|line| line.strip_prefix(WORD)?.strip_suffix('\n'))?;
        let (id, name) = line.split_once(' ').unwrap_or((line, ""));
        let clean = |word: &str| {
            let printable = word.chars().filter(|c| !c.is_control());
            printable.take(CHARS_MAX).collect()
        };
        Some(Self {
            id: clean(id),
            name: clean(name),
        })
    }

    fn line(&self) -> String {
        format!("{WORD}{} {}\n", self.id, self.name)
    }

    /// Adds this owner to a marker that names none. Versions before 0.4.0 ignore the line.
    ///
    /// # Errors
    /// The directory has another marker, or none, or the marker cannot be written.
    pub fn mark(&self, directory: &Path, uuid: Guid) -> Result<()> {
        let (root, found) = open_marked(directory, uuid)?;
        if found.owner.is_some() {
            return Ok(());
        }
        let cache = PageCache::below(&root);
        let replace = || {
            let text = marker::text(uuid, found.is_taken_over);
            marker::make(&root, &(text + &self.line()), true)
        };
        match open_for_writing(&root, &found).and_then(|file| cache.prepare_reading(file)) {
            Ok(file) => match self.append(&file.into(), cache) {
                Ok(true) => Ok(()),
                Ok(false) => replace(),
                Err(source) => Err(BackendError::Io {
                    op: "write",
                    path: MARKER.to_owned(),
                    source,
                }),
            },
            // The marker belongs to another user.
            Err(Errno::ACCESS | Errno::PERM) => replace(),
            Err(errno) => Err(error("open", MARKER, errno)),
        }
    }

    /// Writes in place: on NFS and GlusterFS, replacing the marker could fail the reads of nodes
    /// that serve the share. Nodes that do this at the same time write at the same offset.
    /// False: the marker is so long that nobody would read the line.
    fn append(&self, file: &std::fs::File, cache: PageCache) -> std::io::Result<bool> {
        let mut bytes = vec![0; BYTES_MAX];
        let length = cache.read_up_to(file, &mut bytes, 0)?;
        bytes.truncate(length);
        if Self::parse(&String::from_utf8_lossy(&bytes)).is_some() {
            return Ok(true);
        }
        let separator = if bytes.ends_with(b"\n") { "" } else { "\n" };
        let line = format!("{separator}{}", self.line());
        if length + line.len() > BYTES_MAX {
            return Ok(false);
        }
        file.write_all_at(line.as_bytes(), length as u64)?;
        file.sync_all().map(|()| true)
    }

    /// Makes this cluster the owner, whichever cluster the marker names. Versions before 0.4.0 do
    /// not recognize the new marker, so their nodes stop serving the directory, too.
    ///
    /// # Errors
    /// The directory has another marker, or none, or is not writable.
    pub fn take_over(&self, directory: &Path, uuid: Guid) -> Result<()> {
        let (root, found) = open_marked(directory, uuid)?;
        if found.is_taken_over && found.owner.as_ref() == Some(self) {
            return Ok(());
        }
        marker::make(&root, &(marker::text(uuid, true) + &self.line()), true)
    }
}

impl std::fmt::Display for VolumeOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.name, self.id)
    }
}

fn open_marked(directory: &Path, uuid: Guid) -> Result<(OwnedFd, Marker)> {
    let (root, path) = (marker::open(directory)?, directory.display().to_string());
    match marker::read_whole(&root)? {
        Some(found) if found.uuid == uuid => Ok((root, found)),
        Some(_) => Err(BackendError::MarkerMismatch { path }),
        None => Err(BackendError::MarkerMissing { path }),
    }
}

/// A marker is created read-only. It stays writable afterwards: another node may be about to open
/// it.
fn open_for_writing(root: &OwnedFd, marker: &Marker) -> Result<OwnedFd, Errno> {
    let open = |access| {
        let file = tree::open(root, MARKER, access)?;
        // A local user may have given the name to another file since it was read.
        let is_same = fs::fstat(&file)?.st_ino == marker.inode;
        is_same.then_some(file).ok_or(Errno::STALE)
    };
    match open(OFlags::RDWR) {
        Err(Errno::ACCESS) => {
            fs::fchmod(open(OFlags::RDONLY)?, Mode::from_raw_mode(0o644))?;
            open(OFlags::RDWR)
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PosixBackend, inspect_volume};

    const UUID: Guid = Guid([1; 16]);
    /// As the releases up to 0.3.0 wrote it.
    const RELEASED: &str = "holdfast-volume 01010101-0101-0101-0101-010101010101\n\
        The nodes of a Holdfast cluster serve this directory only if this file is in it.\n\
        Include it in backups. Do not delete it, and do not copy it to other directories.\n";

    fn owner(id: &str) -> VolumeOwner {
        VolumeOwner {
            id: id.to_owned(),
            name: "FILES".to_owned(),
        }
    }

    #[test]
    fn a_released_marker_gets_its_first_owner_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let read = || inspect_volume(dir.path()).unwrap().marker.unwrap();
        std::fs::write(dir.path().join(MARKER), RELEASED).unwrap();
        let before = read();
        assert_eq!((before.uuid, &before.owner), (UUID, &None));
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| owner("a").mark(dir.path(), UUID).unwrap());
            }
        });
        owner("b").mark(dir.path(), UUID).unwrap();
        let after = read();
        assert_eq!((after.owner, after.inode), (Some(owner("a")), before.inode));
        let text = std::fs::read_to_string(dir.path().join(MARKER)).unwrap();
        assert_eq!(text, format!("{RELEASED}cluster a FILES\n"));
    }

    #[test]
    fn a_takeover_writes_a_first_line_that_released_versions_refuse() {
        let dir = tempfile::tempdir().unwrap();
        let failed = owner("b").take_over(dir.path(), UUID);
        assert!(matches!(failed, Err(BackendError::MarkerMissing { .. })));
        std::fs::write(dir.path().join(MARKER), RELEASED).unwrap();
        let failed = owner("b").take_over(dir.path(), Guid([2; 16]));
        assert!(matches!(failed, Err(BackendError::MarkerMismatch { .. })));
        owner("a").mark(dir.path(), UUID).unwrap();
        owner("b").take_over(dir.path(), UUID).unwrap();
        let found = inspect_volume(dir.path()).unwrap().marker.unwrap();
        assert_eq!((found.owner, found.is_taken_over), (Some(owner("b")), true));
        let text = std::fs::read_to_string(dir.path().join(MARKER)).unwrap();
        assert!(text.starts_with("holdfast-volume-2 01010101-"), "{text}");
        PosixBackend::open_share(dir.path(), UUID, 1).unwrap();
    }

    #[test]
    fn half_a_line_names_no_owner() {
        assert_eq!(VolumeOwner::parse("x\ncluster 12"), None);
    }
}
