//! Replaces a file by a copy of itself: CephFS sets a layout only on an empty file. Keeping clients
//! away meanwhile is the caller's job.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::fs::FileExt as _,
    },
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use rustix::{
    fs::{
        self, Advice, AtFlags, FileType, Gid, Mode, OFlags, Statx, StatxTimestamp, Timespec,
        Timestamps, Uid,
    },
    io::Errno,
};

use super::{
    PosixBackend, Striping,
    errno::walk_error,
    large::POINTER,
    lease,
    mapped_names::on_disk,
    node::Node,
    resolve::open_straight,
    stat::{STATX, creation_of},
    tree,
};
use crate::own_file::random_name;
use crate::{BackendError, FileKey, RelPath, Result, dosattrib::DosAttrib, own_file::OwnFile};

/// Bytes that one thread copies in one step, and the threads.
const STEP_BYTES: usize = 4 << 20;
const THREADS: usize = 8;
/// A run of so many zeros becomes a hole. CephFS does not report a file's holes.
const HOLE_BYTES: usize = 64 << 10;
static ZEROS: [u8; HOLE_BYTES] = [0; HOLE_BYTES];

/// Tells whether this is the name of such a copy.
pub(super) fn is_copy(name: &[u8]) -> bool {
    name.starts_with(OwnFile::Rewrite.name().as_bytes())
}

/// A file and its copy, which lies beside it under a hidden name. Dropping it removes the copy.
#[derive(Debug)]
pub struct Rewrite {
    backend: PosixBackend,
    parent: Node,
    name: Vec<u8>,
    copy_name: String,
    old: Node,
    new: Node,
    /// The file when the copy began.
    seen: Statx,
}

impl PosixBackend {
    /// Creates an empty copy of a file, and removes those that earlier attempts have left. `path`
    /// is spelled as on disk, and has no symbolic link.
    ///
    /// # Errors
    /// `KeyMismatch` if another file is there; `NotSupported` for a file with several hard links.
    pub fn begin_rewrite(&self, path: &RelPath, expected: FileKey) -> Result<Rewrite> {
        let shown = || path.as_str().to_owned();
        let (Some(above), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(BackendError::IsADirectory { path: shown() });
        };
        let failed = |errno| walk_error("open", path.as_str(), errno);
        let parent = open_straight(self.shared.root.as_fd(), above.as_str()).map_err(failed)?;
        let parent = tree::directory(parent, ".").map_err(failed)?;
        let name = on_disk(&parent, name).into_owned();
        let old = lease::until_broken(|| tree::open(&parent, &*name, OFlags::RDONLY));
        let (old, seen) =
            (self.shared).existing_node(old.map_err(failed)?, path.as_str(), true, false)?;
        if old.key_of(&seen) != expected {
            return Err(BackendError::KeyMismatch { path: shown() });
        }
        if FileType::from_raw_mode(seen.stx_mode.into()) != FileType::RegularFile {
            return Err(BackendError::IsADirectory { path: shown() });
        }
        if seen.stx_nlink > 1 {
            let op = "rewriting a file with several hard links";
            return Err(BackendError::NotSupported { op, path: shown() });
        }
        let prefix = OwnFile::Rewrite.named(format_args!("{:x}.", seen.stx_ino));
        for earlier in tree::names(&parent).map_err(failed)? {
            if earlier.as_bytes().starts_with(prefix.as_bytes()) {
                match fs::unlinkat(&parent, &*earlier, AtFlags::empty()) {
                    // A copy is a file. A local user has given its name to a directory.
                    Ok(()) | Err(Errno::NOENT | Errno::ISDIR) => {}
                    Err(errno) => return Err(failed(errno)),
                }
            }
        }
        // An earlier attempt that still runs must not find this copy under the name of its own.
        let copy_name = prefix + &random_name();
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
        let new = tree::open(&parent, &copy_name, flags).map_err(failed)?;
        Ok(Rewrite {
            backend: self.clone(),
            parent: self.shared.node(parent, above.as_str(), true),
            name,
            copy_name,
            old,
            new: self.shared.new_node(new, path.as_str())?.0,
            seen,
        })
    }
}

impl Rewrite {
    /// The size of the file.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.seen.stx_size
    }

    /// The file's striping and the one that it should have: its directory's, or
    /// [`Striping::FOR_DISKS`] if that is Ceph's default or unsafe. None unless it is on CephFS.
    #[must_use]
    pub fn stripings(&self) -> Option<(Striping, Striping)> {
        let inherited =
            Some(Striping::of(&self.new.fd)?).filter(|s| *s != Striping::DEFAULT && s.keeps_size());
        let wanted = inherited.unwrap_or(Striping::FOR_DISKS);
        Some((Striping::of(&self.old.fd)?, wanted))
    }

    /// Gives the copy a striping, in the file's pool. Call it before [`Self::copy`].
    ///
    /// # Errors
    /// The mount's key lacks the flag `p`.
    pub fn set_striping(&self, striping: Striping) -> Result<()> {
        let set = striping.set(&self.new.fd, &self.old.fd);
        set.map_err(|errno| self.new.error("setting the layout", errno))
    }

    /// Copies data, holes, streams, attributes and permissions, and syncs the copy. `step` gets the
    /// bytes of each finished step, and ends the copy by returning false.
    ///
    /// # Errors
    /// Those of the file system; ECANCELED.
    pub fn copy(&self, step: &(dyn Fn(u64) -> bool + Sync)) -> Result<()> {
        let data = self.copy_data(step);
        data.map_err(|error| self.new.io_error("copy", error))?;
        self.copy_metadata()?;
        fs::fsync(&self.new.fd).map_err(|errno| self.new.error("fsync", errno))
    }

    fn copy_data(&self, step: &(dyn Fn(u64) -> bool + Sync)) -> io::Result<()> {
        let file = |fd: &Arc<OwnedFd>| fd.try_clone().map(File::from);
        let mount = self.old.mount().map_err(io::Error::other)?;
        let uncached = mount.page_cache.uncached(&self.old.fd)?;
        let from = uncached.map_or_else(|| file(&self.old.fd), |fd| Ok(fd.into()))?;
        let (to, size) = (file(&self.new.fd)?, self.size());
        to.set_len(size)?;
        let next = AtomicU64::new(0);
        let work = || {
            let mut buffer = vec![0; STEP_BYTES];
            loop {
                let at = next.fetch_add(STEP_BYTES as u64, Relaxed);
                let left = usize::try_from(size.saturating_sub(at)).unwrap_or(STEP_BYTES);
                let buffer = &mut buffer[..left.min(STEP_BYTES)];
                if buffer.is_empty() {
                    return Ok(());
                }
                let copied = copy_range(&from, &to, at, buffer).and_then(|()| {
                    step(buffer.len() as u64)
                        .then_some(())
                        .ok_or(Errno::CANCELED.into())
                });
                // The other threads stop, too.
                copied.inspect_err(|_| _ = next.fetch_max(size, Relaxed))?;
            }
        };
        std::thread::scope(|scope| {
            let spawn = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
            let others: Vec<_> = (1..THREADS).filter_map(spawn).collect();
            let own = work();
            let ended = others.into_iter().map(|thread| thread.join());
            ended.fold(own, |all, one| {
                all.and(one.unwrap_or(Err(Errno::IO.into())))
            })
        })
    }

    fn copy_metadata(&self) -> Result<()> {
        let (old, new, seen) = (&self.old, &self.new, &self.seen);
        let (uid, gid) = (Uid::from_raw(seen.stx_uid), Gid::from_raw(seen.stx_gid));
        fs::fchown(&new.fd, Some(uid), Some(gid)).map_err(|errno| new.error("chown", errno))?;
        if old.has_new_unattached_annex()? {
            old.own_annex()?;
        }
        let mut names = old.xattrs()?;
        names.retain(|name| !name.starts_with("ceph."));
        // What the copy has inherited from its directory.
        for name in new.xattrs()? {
            if name.starts_with("system.posix_acl_") && !names.contains(&name) {
                new.remove_xattr(&name)?;
            }
        }
        for name in &names {
            if let Some(value) = old.xattr(name)? {
                new.set_xattr(name, &value)?;
            }
        }
        if names.iter().any(|name| name == POINTER) {
            new.own_annex()?;
        }
        let stored = old.known_dosattrib()?;
        if stored.creation.is_none() {
            new.set_dosattrib(DosAttrib {
                creation: Some(creation_of(seen)),
                ..stored
            })?;
        }
        let time = |time: StatxTimestamp| Timespec {
            tv_sec: time.tv_sec,
            tv_nsec: time.tv_nsec.into(),
        };
        let times = Timestamps {
            last_access: time(seen.stx_atime),
            last_modification: time(seen.stx_mtime),
        };
        fs::fchmod(&new.fd, Mode::from_raw_mode(seen.stx_mode.into()))
            // Cached writes would move the time again.
            .and_then(|()| fs::fsync(&new.fd))
            .and_then(|()| fs::futimens(&new.fd, &times))
            .map_err(|errno| new.error("setting mode and times", errno))
    }

    /// The key of the file's directory.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn directory(&self) -> Result<FileKey> {
        Ok(self.parent.key_of(&self.parent.statx()?))
    }

    /// Puts the copy in the place of the file, in one step.
    ///
    /// # Errors
    /// `KeyMismatch` if the file was changed or renamed since the copy began. It stays as it is.
    pub fn replace(self) -> Result<()> {
        let (parent, old) = (&*self.parent.fd, &self.old);
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::STATX_FORCE_SYNC;
        let now = tree::found(fs::statx(parent, &*self.name, flags, STATX));
        let now = now.map_err(|errno| old.error("statx", errno))?;
        let state = |stat: &Statx| {
            let times = [stat.stx_ctime, stat.stx_mtime].map(|time| (time.tv_sec, time.tv_nsec));
            (old.key_of(stat), stat.stx_size, stat.stx_nlink, times)
        };
        if now.as_ref().map(state) != Some(state(&self.seen)) {
            let path = old.path.clone();
            return Err(BackendError::KeyMismatch { path });
        }
        // A local user may have given the copy's name to another file.
        let copy = fs::statx(parent, &self.copy_name, flags, STATX);
        let copy = copy.map_err(|errno| old.error("statx", errno))?;
        if old.key_of(&copy) != old.key_of(&self.new.statx()?) {
            let path = old.path.clone();
            return Err(BackendError::KeyMismatch { path });
        }
        let annex = old.annex_of_last_name(&self.seen);
        fs::renameat(parent, &self.copy_name, parent, &*self.name)
            .map_err(|errno| old.error("rename", errno))?;
        self.backend.shared.sync_directory(parent, &old.path)?;
        self.backend.release_values(annex);
        Ok(())
    }
}

impl Drop for Rewrite {
    fn drop(&mut self) {
        let (parent, new) = (&*self.parent.fd, &self.new);
        let annex = new
            .statx()
            .ok()
            .and_then(|stat| new.annex_of_last_name(&stat));
        // After `replace` the copy has the file's name.
        if fs::unlinkat(parent, &self.copy_name, AtFlags::empty()).is_ok() {
            self.backend.release_values(annex);
        }
    }
}

/// Copies `buffer.len()` bytes, and leaves runs of zeros out.
fn copy_range(from: &File, to: &File, at: u64, buffer: &mut [u8]) -> io::Result<()> {
    from.read_exact_at(buffer, at)?;
    // A disk of a terabyte must not push everything else out of the page cache.
    _ = fs::fadvise(
        from,
        at,
        (buffer.len() as u64).try_into().ok(),
        Advice::DontNeed,
    );
    let is_hole: Vec<bool> = (buffer.chunks(HOLE_BYTES))
        .map(|piece| piece == &ZEROS[..piece.len()])
        .collect();
    let mut start = 0;
    for run in is_hole.chunk_by(|a, b| a == b) {
        let end = buffer.len().min(start + run.len() * HOLE_BYTES);
        if !run[0] {
            to.write_all_at(&buffer[start..end], at + start as u64)?;
        }
        start = end;
    }
    Ok(())
}
