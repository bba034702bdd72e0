//! A snapshot as a copy of each file: a hard link to the copy before if the file is unchanged, else
//! shared blocks, else its data. Never a link to the file itself, which is changed in place.
//!
//! Brings the copies of stale entries up to date. Knows nothing of when that is enough (`passes`).

use std::{
    ffi::{CStr, CString},
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::atomic::Ordering::Relaxed,
};

use rustix::{
    fs::{
        self, AtFlags, FileType, Gid, Mode, OFlags, Statx, StatxTimestamp, Timespec, Timestamps,
        Uid, XattrFlags,
    },
    io::{Errno, Result},
};

use super::{
    super::{lease, share_mounts::ShareMounts, sparse_copy, tree},
    Layer, SnapshotJob, SnapshotProgress,
    inventory::{Entry, Stamp, UNREADABLE, is_store},
};
use crate::posix::{
    permissions::ORIGINAL_OWNER,
    stat::{STATX, read_growing},
};

/// At a copy: the file and its last change.
const ORIGIN: &str = "user.holdfast.origin";
const FLAWS_MAX: usize = 10;
/// Room that is left to users: a twentieth of the file system, and this at most.
const SPARE_BYTES_MAX: u64 = 10 << 30;

pub(super) struct Copier<'a> {
    job: &'a SnapshotJob,
    progress: &'a SnapshotProgress,
    /// Fails when the copy must end.
    go_on: &'a dyn Fn() -> Result<()>,
    /// Of the entry at hand.
    path: Vec<CString>,
    /// The copy is a writable layer: large files only get a block map.
    layer: Option<&'a Layer>,
    /// `syncfs` does not reach a file system in user space.
    syncs_each: bool,
    mounts: std::sync::Arc<ShareMounts>,
}

/// One directory in the share, in the new copy, and in the one before.
#[derive(Clone, Copy)]
pub(super) struct Level<'a> {
    pub(super) from: &'a OwnedFd,
    pub(super) to: &'a OwnedFd,
    pub(super) before: Option<&'a OwnedFd>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        level: Level<'_>,
        layer: Option<&'a Layer>,
        job: &'a SnapshotJob,
        progress: &'a SnapshotProgress,
        go_on: &'a dyn Fn() -> Result<()>,
    ) -> io::Result<Self> {
        Ok(Self {
            job,
            progress,
            go_on,
            path: Vec::new(),
            layer,
            mounts: ShareMounts::new(&level.from.try_clone()?.into()),
            syncs_each: nix::sys::statfs::fstatfs(level.to)?.filesystem_type()
                == nix::sys::statfs::FUSE_SUPER_MAGIC,
        })
    }

    /// Copies the stale entries. An entry that has changed since its scan stays stale.
    pub(super) fn run(mut self, level: Level<'_>, root: &mut Entry) -> io::Result<()> {
        self.directory(level, root).map_err(|error| {
            let names: Vec<_> = self.path.iter().map(|it| it.to_string_lossy()).collect();
            io::Error::other(format!("copying /{}: {error}", names.join("/")))
        })
    }

    /// The entry at hand lies in a store of large values.
    fn is_in_store(&self) -> bool {
        self.path.iter().any(|name| is_store(name))
    }

    fn sync(&self, copy: impl AsFd) -> Result<()> {
        if self.syncs_each {
            tree::sync(copy)
        } else {
            Ok(())
        }
    }

    fn directory(&mut self, level: Level<'_>, known: &mut Entry) -> Result<()> {
        if std::mem::replace(&mut known.has_copy, true) {
            clear_metadata(level.to)?;
        }
        while let Some(name) = known.gone.pop() {
            tree::remove(level.to, name.as_c_str())?;
        }
        for (name, entry) in known.entries.iter_mut().filter(|(_, it)| it.is_stale) {
            (self.go_on)()?;
            let (depth, is_new) = (self.path.len(), !entry.has_copy);
            self.path.push(name.clone());
            match self.entry(level, name, entry) {
                // Deleted or replaced meanwhile, or a program is asked to give up its lease.
                Ok(())
                | Err(Errno::NOENT | Errno::STALE | Errno::LOOP | Errno::NOTDIR | Errno::AGAIN) => {
                }
                // The next pass removes the part of a directory that was copied.
                Err(Errno::ACCESS) => {
                    (entry.flaw, entry.is_stale) = (Some(UNREADABLE), entry.has_copy);
                }
                Err(error) => return Err(error),
            }
            self.path.truncate(depth);
            self.progress.files.fetch_add(is_new.into(), Relaxed);
        }
        // Last: the entries would inherit a default access list, and change the times.
        let stat = stat_of(level.from)?;
        copy_metadata(level.from, level.to, &stat, false)?;
        known.is_stale =
            Stamp::of(&stat) != known.stamp || known.entries.values().any(|it| it.is_stale);
        self.sync(level.to)
    }

    fn entry(&mut self, level: Level<'_>, name: &CStr, known: &mut Entry) -> Result<()> {
        let kind = known.stamp.kind();
        if kind == FileType::Directory && known.flaw.is_none() {
            let from = tree::directory(level.from, name)?;
            if !known.has_copy {
                fs::mkdirat(level.to, name, Mode::RWXU)?;
            }
            let before = (level.before).and_then(|before| tree::directory(before, name).ok());
            let level = Level {
                from: &from,
                to: &tree::directory(level.to, name)?,
                before: before.as_ref(),
            };
            return self.directory(level, known);
        }
        // The old copy may be a hard link to an earlier snapshot's.
        if std::mem::take(&mut known.has_copy) {
            tree::remove(level.to, name)?;
            (self.progress.bytes).fetch_sub(std::mem::take(&mut known.bytes), Relaxed);
        }
        let taken = self.progress.bytes.load(Relaxed);
        let copied = match kind {
            _ if known.flaw.is_some() => None,
            FileType::RegularFile => {
                let copied = self.file(level, name);
                Some(copied.inspect_err(|_| _ = tree::remove(level.to, name))?)
            }
            FileType::Symlink => {
                let target = match fs::readlinkat(level.from, name, Vec::new()) {
                    // It is no link any more.
                    Err(Errno::INVAL) => return Err(Errno::STALE),
                    target => target?,
                };
                let stamp = Stamp::at(level.from, name)?;
                fs::symlinkat(target, level.to, name)?;
                Some(stamp)
            }
            // Clients do not see these.
            _ => None,
        };
        known.bytes = self.progress.bytes.load(Relaxed) - taken;
        known.has_copy = copied.is_some();
        known.is_stale = copied.is_some_and(|stamp| stamp != known.stamp);
        Ok(())
    }

    /// Returns the stamp that the file had before it was copied.
    fn file(&mut self, level: Level<'_>, name: &CStr) -> Result<Stamp> {
        let from = lease::until_broken(|| tree::open(level.from, name, OFlags::RDONLY))?;
        let stat = stat_of(&from)?;
        let stamp = Stamp::of(&stat);
        if stamp.kind() != FileType::RegularFile {
            return Err(Errno::STALE);
        }
        let mount = self.mounts.of_descriptor(&from).map_err(|_| Errno::NODEV)?;
        let from = File::from(mount.page_cache.prepare_reading(from)?);
        let is_unchanged = |before: &&OwnedFd| {
            let read = |copy: OwnedFd| read_growing(|buffer| fs::fgetxattr(&copy, ORIGIN, buffer));
            tree::open(before, name, OFlags::RDONLY).and_then(read) == Ok(stamp.origin())
        };
        let link = |before| fs::linkat(before, name, level.to, name, AtFlags::empty()).is_ok();
        if level.before.filter(is_unchanged).is_some_and(link) {
            return Ok(stamp);
        }
        let is_quiet = stamp.is_older_than(self.job.quiet_after);
        let to = File::from(tree::open(
            level.to,
            name,
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
        )?);
        let is_layered = match self.layer.filter(|_| !self.is_in_store()) {
            Some(layer) => layer.stand_in(&stat_of(&to)?, &self.path, stat.stx_size)?,
            None => false,
        };
        if !is_layered {
            let uncached = mount.page_cache.uncached(&from)?.map(File::from);
            mount.page_cache.keeping_direct_mode(&from, || {
                sparse_copy::copy(uncached.as_ref().unwrap_or(&from), &to, &mut |bytes| {
                    (self.go_on)().and_then(|()| take_room(self.progress, &to, bytes))
                })
            })?;
        }
        copy_metadata(&from, &to, &stat, self.is_in_store())?;
        if is_quiet && !self.job.writable {
            // Without it the file is copied again next time.
            _ = fs::fsetxattr(&to, ORIGIN, &stamp.origin(), XattrFlags::empty());
        }
        self.sync(to).map(|()| stamp)
    }
}

pub(super) fn note(flaws: &mut Vec<String>, flaw: &str, path: &str) {
    if flaws.len() < FLAWS_MAX {
        flaws.push(format!("{flaw}: {}", path.escape_debug()));
    }
}

pub(super) fn take_room(progress: &SnapshotProgress, file: &File, bytes: u64) -> Result<()> {
    let room = fs::fstatvfs(file)?;
    let spare = (room.f_blocks.saturating_mul(room.f_frsize) / 20).min(SPARE_BYTES_MAX);
    if room.f_blocks > 0 && room.f_bavail.saturating_mul(room.f_frsize) < spare + bytes {
        return Err(Errno::NOSPC);
    }
    progress.bytes.fetch_add(bytes, Relaxed);
    if progress.is_cancelled.load(Relaxed) {
        Err(Errno::CANCELED)
    } else {
        Ok(())
    }
}

pub(super) fn stat_of(file: impl AsFd) -> Result<Statx> {
    fs::statx(
        file,
        "",
        AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC,
        STATX,
    )
}

/// The names of the attributes that a copy gets. Other attributes belong to the file system, or
/// give programs privileges.
fn kept_attributes(file: impl AsFd) -> Result<Vec<Vec<u8>>> {
    let list = match read_growing(|buffer| fs::flistxattr(&file, buffer)) {
        Err(Errno::OPNOTSUPP) => Vec::new(),
        list => list?,
    };
    let kept = [
        "user.",
        "security.NTACL",
        ORIGINAL_OWNER,
        "system.posix_acl_",
    ];
    let is_kept = |name: &&[u8]| {
        kept.iter().any(|start| name.starts_with(start.as_bytes())) && *name != ORIGIN.as_bytes()
    };
    let names = list.split(|byte| *byte == 0).filter(is_kept);
    Ok(names.map(<[u8]>::to_vec).collect())
}

/// Takes back [`copy_metadata`], so that the copy of a directory can be changed again.
fn clear_metadata(copy: &OwnedFd) -> Result<()> {
    // Where that is refused, the copy was not given away either.
    _ = fs::fchown(copy, Some(rustix::process::geteuid()), None);
    fs::fchmod(copy, Mode::RWXU)?;
    for name in kept_attributes(copy)? {
        match fs::fremovexattr(copy, &name[..]) {
            Err(Errno::NODATA) => {}
            done => done?,
        }
    }
    Ok(())
}

pub(super) fn copy_metadata(
    from: impl AsFd,
    to: impl AsFd,
    stat: &Statx,
    is_in_store: bool,
) -> Result<()> {
    let mut has_descriptor = false;
    for name in kept_attributes(&from)?.iter().map(Vec::as_slice) {
        let value = match read_growing(|buffer| fs::fgetxattr(&from, name, buffer)) {
            Err(Errno::NODATA) => continue,
            value => value?,
        };
        let set = |name: &[u8], flags| fs::fsetxattr(&to, name, &value, flags);
        let (done, is_protected) = (set(name, XattrFlags::empty()), name == b"security.NTACL");
        has_descriptor |= is_protected && done.is_ok();
        let done = match done {
            // Without CAP_SYS_ADMIN the ACL goes to the other attribute, unless that hides it.
            Err(Errno::PERM) if is_protected => set(b"user.NTACL", XattrFlags::CREATE),
            done => done,
        };
        match done {
            Err(Errno::EXIST) => {}
            Err(Errno::PERM) if name == ORIGINAL_OWNER.as_bytes() => {}
            // In another order they may not fit; that costs this file, and not the snapshot.
            Err(Errno::NOSPC) => return Err(Errno::ACCESS),
            done => done?,
        }
    }
    // Where a descriptor has the rights, the copy need not count towards its owner's quota.
    let uid = stat.stx_uid.to_le_bytes();
    let stays_roots = has_descriptor
        && (stat.stx_uid == 0
            || fs::fsetxattr(&to, ORIGINAL_OWNER, &uid, XattrFlags::empty()).is_ok());
    let owner = (!stays_roots && !is_in_store).then(|| Uid::from_raw(stat.stx_uid));
    let bits = match fs::fchown(&to, owner, Some(Gid::from_raw(stat.stx_gid))) {
        Ok(()) => 0o1777,
        // It stays the server's, and closed to users.
        Err(Errno::PERM | Errno::INVAL | Errno::DQUOT) => 0o1700,
        Err(error) => return Err(error),
    };
    fs::fchmod(&to, Mode::from_raw_mode(u32::from(stat.stx_mode) & bits))?;
    let time = |time: StatxTimestamp| Timespec {
        tv_sec: time.tv_sec,
        tv_nsec: time.tv_nsec.into(),
    };
    fs::futimens(
        &to,
        &Timestamps {
            last_access: time(stat.stx_atime),
            last_modification: time(stat.stx_mtime),
        },
    )
}
