//! Whether a directory is a copy, which may have forgotten votes and entries of the original.
//!
//! The file `copy-check` holds its own inode number and birth time. It is replaced at each start
//! and clean stop, so a copy differs even if it is written over the original's files. It cannot
//! reveal a rollback of the whole file system, or a directory that has no such file.

use std::io;
use std::path::{Path, PathBuf};

use super::completeness::write_synced_with;
use crate::codec::{self, Kind};
use crate::environment::{Disk, FileIdentity, OpenFile};

/// Where a directory has the file.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join("copy-check")
}

/// Tells whether the directory is a copy. A corrupt file proves no original.
pub(crate) fn is_copy(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let path = path(dir);
    let identity = match disk.identity(&path) {
        Ok(Some(identity)) => identity,
        Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err),
        Ok(None) | Err(_) => return Ok(false),
    };
    let file = disk.open(&path, OpenFile::Read)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(codec::decode::<FileIdentity>(Kind::CopyCheck, &bytes) != Ok(identity))
}

/// Makes this directory the original, and all earlier copies recognizable.
pub(crate) fn renew(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    if disk.identity(dir)?.is_none() {
        return Ok(());
    }
    write_synced_with(disk, &path(dir), |new| {
        let identity = disk.identity(new)?.ok_or(io::ErrorKind::Unsupported)?;
        codec::encode(Kind::CopyCheck, &identity).map_err(io::Error::other)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::SystemDisk;

    #[test]
    fn the_bytes_stay() {
        let identity = FileIdentity {
            inode: 7,
            born_ns: 9,
        };
        let bytes = codec::encode(Kind::CopyCheck, &identity).unwrap();
        assert_eq!(hex::encode(bytes), "1001d7cc02460709");
    }

    #[test]
    fn a_moved_directory_is_the_original_and_a_restored_file_is_a_copy() {
        let top = tempfile::tempdir().unwrap();
        let (old, dir) = (top.path().join("old"), top.path().join("new"));
        let is_copy = |dir| is_copy(&SystemDisk, dir).unwrap();
        std::fs::create_dir(&old).unwrap();
        assert!(!is_copy(&old), "without the file");
        renew(&SystemDisk, &old).unwrap();
        std::fs::rename(&old, &dir).unwrap();
        assert!(!is_copy(&dir));
        let saved = std::fs::read(path(&dir)).unwrap();
        renew(&SystemDisk, &dir).unwrap();
        assert!(!is_copy(&dir));
        for restored in [&saved[..], b"corrupt"] {
            std::fs::write(path(&dir), restored).unwrap();
            assert!(is_copy(&dir));
        }
    }
}
