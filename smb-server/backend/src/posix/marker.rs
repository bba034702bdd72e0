//! The marker in the root of a share: a small file with a UUID. A mount point whose file system is
//! not mounted has none.
//!
//! It is a file rather than an extended attribute because every backup tool and file system keeps
//! files. Clients can neither list nor open it (`name::is_speakable`).

use std::{
    io::Read as _,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::{
    fs::{self, Access, AtFlags, Mode, OFlags, RenameFlags, Statx, StatxFlags},
    io::Errno,
};
use smb_types::Guid;

use super::{
    ceph,
    errno::error,
    marker_owner::VolumeOwner,
    mounts,
    own::{self, GateError, OwnPath},
    page_cache::PageCache,
    root_id::RootId,
    stat::STATX,
    tree,
    volumes::{self, FileSystem},
};
use crate::{BackendError, Result, key::fnv1a, name::MARKER, own_file::OwnFile};

/// Start of the first line, before the UUID.
const WORD: &str = "holdfast-volume ";
/// Start of the first line after a takeover. Versions before 0.4.0 know no owners, and refuse it.
const TAKEN_OVER_WORD: &str = "holdfast-volume-2 ";
/// Size limit when reading a marker.
pub(super) const BYTES_MAX: usize = 4096;
/// Timeout for another node to finish writing a marker that it has created.
const FILL_MAX: Duration = Duration::from_secs(5);
const FILL_PAUSE: Duration = Duration::from_millis(20);

/// A file system with less free space than this is full: writes fail before the last block is
/// taken.
const FULL_BYTES: u64 = 1 << 20;

/// State of the directory at a share's path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RootStatus {
    /// Identity of the directory.
    pub root: RootId,
    /// UUID in its marker; zero for a marker that cannot be parsed.
    pub marker: Option<Guid>,
    /// Volume id, if this process has assigned one to the file system before.
    pub volume: Option<u64>,
    /// The file system is mounted read-only, or this process may make nothing in the directory.
    pub is_read_only: bool,
    /// Ordinary users have less than 1 MiB of space.
    pub is_full: bool,
    /// The file system is of a kind that several machines mount.
    pub is_shared: bool,
    /// Where the directory is, without links.
    pub path: Option<PathBuf>,
}

/// The contents of a marker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Marker {
    /// Its UUID; zero for a marker that cannot be parsed.
    pub uuid: Guid,
    /// The cluster that owns the volume.
    pub owner: Option<VolumeOwner>,
    /// The owner has taken the volume from another cluster.
    pub is_taken_over: bool,
    /// The inode number of the file.
    pub inode: u64,
}

/// State of the directory at a share's path, with its whole marker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct VolumeStatus {
    /// The directory.
    pub root: RootStatus,
    /// Its marker.
    pub marker: Option<Marker>,
    /// Nothing can be written through this mount, below the root either.
    pub is_mounted_read_only: bool,
    /// The file system that the directory is on.
    pub file_system: FileSystem,
}

/// Inspects the directory at a share's path.
///
/// # Errors
/// `NotFound` or `NotADirectory` if there is no directory.
pub fn inspect_root(directory: &Path) -> Result<RootStatus> {
    inspect_volume(directory).map(|volume| volume.root)
}

/// Inspects the directory at a share's path, and its whole marker.
///
/// # Errors
/// `NotFound` or `NotADirectory` if there is no directory.
pub fn inspect_volume(directory: &Path) -> Result<VolumeStatus> {
    let root = open(directory).map_err(|failure| {
        if ceph::is_evicted(directory) {
            return error("open", &directory.display().to_string(), Errno::NOTCONN);
        }
        failure
    })?;
    let status = fs::fstatfs(&root).map_err(|e| error("statfs", "", e))?;
    let flags = fs::StatVfsMountFlags::from_bits_retain(status.f_flags.unsigned_abs());
    let free_bytes = status
        .f_bavail
        .saturating_mul(status.f_frsize.unsigned_abs());
    own::check_again(&root);
    let marker = read_whole(&root)?;
    let is_mounted_read_only = flags.contains(fs::StatVfsMountFlags::RDONLY);
    let stat = stat(&root)?;
    let root = RootStatus {
        root: RootId::of(&root)?,
        marker: marker.as_ref().map(|marker| marker.uuid),
        volume: volumes::known(&stat),
        is_read_only: is_mounted_read_only || !may_write(&root),
        // Some file systems report 0 blocks in total.
        is_full: free_bytes < FULL_BYTES && status.f_blocks > 0,
        is_shared: mounts::is_shared(&status),
        path: std::fs::read_link(format!("/proc/self/fd/{}", root.as_raw_fd())).ok(),
    };
    Ok(VolumeStatus {
        root,
        marker,
        is_mounted_read_only,
        file_system: FileSystem::of(&stat),
    })
}

/// Tells whether this process may make files in a directory. What the file system does not say is
/// found out when a client writes.
fn may_write(root: &OwnedFd) -> bool {
    let asked = fs::accessat(
        root,
        ".",
        Access::WRITE_OK | Access::EXEC_OK,
        AtFlags::empty(),
    );
    !matches!(asked, Err(Errno::ACCESS | Errno::PERM | Errno::ROFS))
}

/// Creates the marker unless one exists, and returns its UUID. If several nodes do this at the
/// same time, all of them return the same UUID.
///
/// # Errors
/// The directory is not writable.
pub fn ensure_marker(directory: &Path, wanted: Guid) -> Result<Guid> {
    let root = open(directory)?;
    let until = Instant::now() + FILL_MAX;
    loop {
        if let Some(there) = read(&root)? {
            return Ok(there);
        }
        match make(&root, &text(wanted, false), false) {
            Err(BackendError::Exists { .. }) if Instant::now() < until => {
                std::thread::sleep(FILL_PAUSE)
            }
            Err(error) => return Err(error),
            Ok(()) => {}
        }
    }
}

/// Replaces the marker of a directory that is a copy or snapshot of another share.
///
/// # Errors
/// The directory is not writable.
pub fn replace_marker(directory: &Path, wanted: Guid) -> Result<()> {
    make(&open(directory)?, &text(wanted, false), true)
}

/// Whether two directories are on the same file system and subvolume.
///
/// # Errors
/// One of the paths is not a directory.
pub fn is_same_volume(a: &Path, b: &Path) -> Result<bool> {
    Ok(volumes::is_same(&stat(&open(a)?)?, &stat(&open(b)?)?))
}

/// Whether two paths lead to the same directory. For two mounts of a cluster file system, checks
/// whether a file created through one path is visible through the other.
///
/// # Errors
/// One of the paths is not a directory, or the first is not writable.
pub fn is_same_directory(a: &Path, b: &Path) -> Result<bool> {
    let (a, b) = (open(a)?, open(b)?);
    let (here, there) = (stat(&a)?, stat(&b)?);
    if volumes::is_same(&here, &there) {
        return Ok(here.stx_ino == there.stx_ino);
    }
    let name = own::temporary_name(OwnFile::Temporary);
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    fs::openat(&a, &name, flags, Mode::empty()).map_err(|e| error("create", &name, e))?;
    let seen = fs::statx(&b, &name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::INO);
    fs::unlinkat(&a, &name, AtFlags::empty()).map_err(|e| error("unlink", &name, e))?;
    let seen = tree::found(seen).map_err(|e| error("statx", &name, e))?;
    Ok(seen.is_some())
}

/// The volume id for the first share on a file system.
#[must_use]
pub fn volume_of_marker(marker: Guid) -> u64 {
    fnv1a(marker.0).max(1)
}

pub(super) fn open(directory: &Path) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    fs::open(directory, flags, Mode::empty())
        .map_err(|e| error("open", &directory.display().to_string(), e))
}

pub(super) fn stat(root: &OwnedFd) -> Result<Statx> {
    fs::statx(root, "", AtFlags::EMPTY_PATH, STATX).map_err(|e| error("statx", "", e))
}

/// Reads the marker of an open root; a zero UUID stands for a marker that cannot be parsed.
pub(super) fn read(root: &OwnedFd) -> Result<Option<Guid>> {
    Ok(read_whole(root)?.map(|marker| marker.uuid))
}

/// The contents and the inode number. `careful`: avoid the errors of this CephFS client.
fn read_bytes(root: &OwnedFd, careful: Option<PageCache>) -> Result<Option<(Vec<u8>, u64)>> {
    let mut flags = OFlags::RDONLY;
    flags.set(OFlags::DIRECT, careful.is_some_and(PageCache::is_ceph_fuse));
    let file = match OwnPath::from(OwnFile::Marker).open(root, flags, Mode::empty()) {
        Ok(file) => std::fs::File::from(file),
        Err(GateError::Os(Errno::NOENT)) => return Ok(None),
        Err(failure) => return Err(failure.in_call("open", MARKER)),
    };
    let mut bytes = Vec::with_capacity(BYTES_MAX);
    let io = |source| BackendError::Io {
        op: "read",
        path: MARKER.to_owned(),
        source,
    };
    let inode = file.metadata().map_err(io)?.ino();
    if let Some(cache) = careful {
        bytes.resize(BYTES_MAX, 0);
        let length = cache.read_up_to(&file, &mut bytes, 0);
        bytes.truncate(length.map_err(|errno| io(errno.into()))?);
    } else {
        file.take(BYTES_MAX as u64)
            .read_to_end(&mut bytes)
            .map_err(io)?;
    }
    Ok(Some((bytes, inode)))
}

pub(super) fn read_whole(root: &OwnedFd) -> Result<Option<Marker>> {
    let mut found = read_bytes(root, None)?;
    // While another node appends the owner, a plain read on CephFS can return zeros, or the new
    // line in place of the first one.
    if let Some((bytes, _)) = &found
        && (bytes.contains(&0) || parse(bytes).is_none())
        && let cache = PageCache::below(root)
        && cache.is_ceph()
    {
        tracing::debug!(bytes = %bytes.escape_ascii(), "a marker is read again");
        found = read_bytes(root, Some(cache))?;
    }
    let Some((bytes, inode)) = found else {
        return Ok(None);
    };
    // Another node is still writing it.
    if !bytes.contains(&b'\n') {
        return Ok(None);
    }
    Ok(Some(Marker {
        uuid: parse(&bytes).unwrap_or(Guid::ZERO),
        owner: VolumeOwner::parse(&String::from_utf8_lossy(&bytes)),
        is_taken_over: bytes.starts_with(TAKEN_OVER_WORD.as_bytes()),
        inode,
    }))
}

fn parse(bytes: &[u8]) -> Option<Guid> {
    let line = std::str::from_utf8(bytes).ok()?.lines().next()?;
    let digits: String = line
        .strip_prefix(WORD)
        .or_else(|| line.strip_prefix(TAKEN_OVER_WORD))?
        .trim()
        .chars()
        .filter(|c| *c != '-')
        .collect();
    let field = |range| {
        digits
            .get(range)
            .and_then(|part| u64::from_str_radix(part, 16).ok())
    };
    if digits.len() != 32 {
        return None;
    }
    let (a, b, c, d) = (field(0..8)?, field(8..12)?, field(12..16)?, field(16..32)?);
    let short = |value| u16::try_from(value).ok();
    Some(Guid::from_fields(
        u32::try_from(a).ok()?,
        short(b)?,
        short(c)?,
        d.to_be_bytes(),
    ))
}

pub(super) fn text(marker: Guid, is_taken_over: bool) -> String {
    let word = if is_taken_over { TAKEN_OVER_WORD } else { WORD };
    format!(
        "{word}{marker}\n\
         The nodes of a Holdfast cluster serve this directory only if this file is in it.\n\
         Include it in backups. Do not delete it, and do not copy it to other directories.\n"
    )
}

/// Writes a temporary file and links it to its final name, so that no node reads half a marker.
pub(super) fn make(root: &OwnedFd, text: &str, replace: bool) -> Result<()> {
    let failed = |op| move |e| error(op, MARKER, e);
    let name = own::temporary_name(OwnFile::Temporary);
    let write = |name: &str| -> Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file =
            fs::openat(root, name, flags, Mode::from_raw_mode(0o444)).map_err(failed("create"))?;
        rustix::io::write(&file, text.as_bytes()).map_err(failed("write"))?;
        fs::fsync(&file).map_err(failed("fsync"))
    };
    write(&name)?;
    let named = if replace {
        fs::renameat(root, &name, root, MARKER)
    } else {
        match fs::linkat(root, &name, root, MARKER, AtFlags::empty()) {
            // No hard links on this file system.
            Err(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
                fs::renameat_with(root, &name, root, MARKER, RenameFlags::NOREPLACE)
            }
            done => done,
        }
    };
    // Fails after a successful rename, which has removed this name.
    let _ = fs::unlinkat(root, &name, AtFlags::empty());
    match named {
        // Neither links nor RENAME_NOREPLACE: concurrent readers wait for the first newline.
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) if !replace => write(MARKER)?,
        named => named.map_err(failed("link"))?,
    }
    fs::fsync(root).map_err(failed("fsync"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINE: Guid = Guid([1; 16]);

    #[test]
    fn an_existing_marker_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(inspect_root(dir.path()).unwrap().marker, None);
        let guid = Guid::from_fields(0x0123_4567, 0x89ab, 0xcdef, [9, 8, 7, 6, 5, 4, 3, 2]);
        assert_eq!(ensure_marker(dir.path(), guid).unwrap(), guid);
        assert_eq!(ensure_marker(dir.path(), MINE).unwrap(), guid, "it has one");
        assert_eq!(inspect_root(dir.path()).unwrap().marker, Some(guid));
        replace_marker(dir.path(), MINE).unwrap();
        assert_eq!(inspect_root(dir.path()).unwrap().marker, Some(MINE));
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            1,
            "nothing else is left"
        );
        assert!(
            std::fs::read_to_string(dir.path().join(MARKER))
                .unwrap()
                .starts_with("holdfast-volume 01010101-0101-0101-0101-010101010101\n")
        );
    }

    #[test]
    fn concurrent_nodes_agree_on_one_marker() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path();
        let made = std::thread::scope(|scope| {
            let nodes: Vec<_> = (1..=16)
                .map(|n| scope.spawn(move || ensure_marker(directory, Guid([n; 16])).unwrap()))
                .collect();
            nodes
                .into_iter()
                .map(|node| node.join().unwrap())
                .collect::<std::collections::BTreeSet<_>>()
        });
        assert_eq!(made.len(), 1, "{made:?}");
        assert_eq!(
            inspect_root(dir.path()).unwrap().marker,
            made.first().copied()
        );
    }

    #[test]
    fn a_damaged_marker_has_a_zero_uuid() {
        let dir = tempfile::tempdir().unwrap();
        for bad in [
            "x\n",
            "holdfast-volume 0123\n",
            "holdfast-volume zz010101-0101-0101-0101-010101010101\n",
        ] {
            std::fs::write(dir.path().join(MARKER), bad).unwrap();
            assert_eq!(
                inspect_root(dir.path()).unwrap().marker,
                Some(Guid::ZERO),
                "{bad:?}"
            );
        }
        std::fs::write(dir.path().join(MARKER), "holdfast-vol").unwrap();
        assert_eq!(
            inspect_root(dir.path()).unwrap().marker,
            None,
            "another node is writing it"
        );
        assert!(matches!(
            inspect_root(&dir.path().join("none")),
            Err(BackendError::NotFound { .. })
        ));
    }

    #[test]
    fn two_directories_are_told_apart() {
        let (a, b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert!(is_same_directory(a.path(), &a.path().join(".")).unwrap());
        assert!(!is_same_directory(a.path(), b.path()).unwrap());
    }
}
