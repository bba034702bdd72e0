//! What a file system tells about a file and about itself.

use smb_types::access::FileAttributes;
use smb_types::time::FileTime;

use crate::{FileKey, RootId};

/// What a name stands for; everything that is not a directory is served as a file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FileKind {
    /// A file.
    File,
    /// A directory.
    Directory,
}

/// Everything about a file that one look can tell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metadata {
    /// Who it is.
    pub key: FileKey,
    /// File or directory; a stream is a file, also when its owner is a directory.
    pub kind: FileKind,
    /// EndOfFile; 0 for directories.
    pub size: u64,
    /// Bytes taken on disk; 0 for directories.
    pub allocation: u64,
    /// Never empty: `DIRECTORY` is set for directories only, and a file without any bit has
    /// `NORMAL`.
    pub attributes: FileAttributes,
    /// CreationTime.
    pub creation: FileTime,
    /// LastAccessTime.
    pub last_access: FileTime,
    /// LastWriteTime.
    pub last_write: FileTime,
    /// ChangeTime.
    pub change: FileTime,
    /// Names of this file, 1 for directories.
    pub links: u32,
    /// POSIX owner.
    pub uid: u32,
    /// POSIX group.
    pub gid: u32,
    /// POSIX permission bits (07777). A symbolic link that was not followed also has `S_IFLNK`.
    pub mode: u32,
    /// The [`crate::CreateArgs::creator`] that it was made with; 0: unknown.
    pub creator: u64,
}

/// `S_IFLNK`.
pub(crate) const SYMLINK_MODE: u32 = 0o120_000;

impl Metadata {
    /// Tells whether it is a symbolic link of the file system. Such a link is a file with a reparse
    /// point, and is seen only where links are not followed ([`crate::RelPath::no_follow`]).
    #[must_use]
    pub fn is_symlink(&self) -> bool {
        self.mode & !0o7777 == SYMLINK_MODE
    }

    /// Tells whether it is a directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.kind == FileKind::Directory
    }

    /// As [`crate::Security::is_unfinished`].
    #[must_use]
    pub fn is_unfinished(&self) -> bool {
        crate::security::is_unfinished(self.mode)
    }
}

/// Times and attributes to change; None keeps. The caller knows what 0, −1 and −2 mean on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SetBasic {
    /// CreationTime.
    pub creation: Option<FileTime>,
    /// LastAccessTime.
    pub last_access: Option<FileTime>,
    /// LastWriteTime.
    pub last_write: Option<FileTime>,
    /// The new attributes; `DIRECTORY`, `NORMAL`, `SPARSE_FILE` and `REPARSE_POINT` in it are
    /// ignored.
    pub attributes: Option<FileAttributes>,
}

/// The attribute bits that are stored; the others are derived or have their own operation.
pub(crate) const STORED_ATTRIBUTES: FileAttributes = FileAttributes(
    FileAttributes::READONLY.0
        | FileAttributes::HIDDEN.0
        | FileAttributes::SYSTEM.0
        | FileAttributes::ARCHIVE.0
        | FileAttributes::TEMPORARY.0
        | FileAttributes::OFFLINE.0
        | FileAttributes::NOT_CONTENT_INDEXED.0,
);

/// Makes the attributes a client sees of the stored ones.
pub(crate) fn visible_attributes(stored: FileAttributes, kind: FileKind) -> FileAttributes {
    let known =
        stored & (STORED_ATTRIBUTES | FileAttributes::SPARSE_FILE | FileAttributes::REPARSE_POINT);
    match kind {
        FileKind::Directory => {
            known.without(FileAttributes::SPARSE_FILE) | FileAttributes::DIRECTORY
        }
        FileKind::File if known.is_empty() => FileAttributes::NORMAL,
        FileKind::File => known,
    }
}

/// AllocationSize: a file that is not sparse has room for all of its data, whatever holes the file
/// system below has left in it.
// MS-FSCC 2.4.41
pub(crate) fn shown_allocation(taken: u64, stored: FileAttributes, size: u64, block: u64) -> u64 {
    if stored.contains(FileAttributes::SPARSE_FILE) {
        taken
    } else {
        let cluster = cluster_of(block).into();
        taken.max(size.checked_next_multiple_of(cluster).unwrap_or(size))
    }
}

/// The cluster size that clients see for a file system's block size. What is larger than any
/// cluster of ReFS is a size for efficient I/O (4 MiB on CephFS, 1 MiB on NFS), not a unit of
/// allocation.
pub(crate) fn cluster_of(block: u64) -> u32 {
    match u32::try_from(block) {
        Ok(block @ 512..=65_536) if block.is_power_of_two() => block,
        Ok(_) | Err(_) => 4096,
    }
}

/// What came of a write to a file that no other node uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StorageProbe {
    /// It is on stable storage: whatever waits, waits for single files.
    Answers,
    /// The mount has lost its session with the servers, and all file descriptors that were open.
    DescriptorsLost,
    /// Nothing could be written, which shows nothing.
    Unknown,
}

/// What the volume says of itself; equal on all nodes except for the space counts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeInfo {
    /// Size in bytes.
    pub total_bytes: u64,
    /// Free bytes, including those kept for root.
    pub free_bytes: u64,
    /// Free bytes a client may use.
    pub available_bytes: u64,
    /// Volume serial number, derived from the root directory.
    pub serial: u32,
    /// The same, wider, for FileIdInformation and for `FileKey`'s volume.
    pub id: u64,
    /// Creation time of the root directory.
    pub creation: FileTime,
    /// Allocation unit in bytes.
    pub cluster_bytes: u32,
    /// Logical sector in bytes.
    pub sector_bytes: u32,
    /// Longest name in UTF-16 units.
    pub name_units_max: u32,
    /// Tells whether the file system is mounted read-only.
    pub read_only: bool,
    /// Identity of the root directory on this machine; None in memory.
    pub root: Option<RootId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Block sizes of ext4, XFS with large blocks, ZFS, NFS and CephFS.
    #[test]
    fn a_size_for_efficient_io_is_no_cluster() {
        let blocks = [4096, 65_536, 128 << 10, 1 << 20, 4 << 20, 0];
        assert_eq!(
            blocks.map(cluster_of),
            [4096, 65_536, 4096, 4096, 4096, 4096]
        );
        assert_eq!(
            shown_allocation(512, FileAttributes::NONE, 1, 4 << 20),
            4096
        );
    }
}
