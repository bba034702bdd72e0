//! A snapshot as a copy of each file: a hard link to the copy before if the file is unchanged, else
//! shared blocks, else its data. Never a link to the file itself, which is changed in place.

use std::{
    ffi::{CStr, CString},
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::atomic::Ordering::Relaxed,
    time::{Duration, UNIX_EPOCH},
};

use rustix::{
    fs::{
        self, AtFlags, FileType, Gid, Mode, OFlags, Statx, StatxTimestamp, Timespec, Timestamps,
        Uid, XattrFlags,
    },
    io::{Errno, Result},
};

use super::{
    super::{large::STORE, lease, share_mounts::ShareMounts, sparse_copy, tree},
    Layer, SnapshotJob, SnapshotMade, SnapshotProgress,
};
use crate::{
    name::MARKER,
    posix::{
        permissions::ORIGINAL_OWNER,
        stat::{STATX, read_growing},
    },
};

/// At a copy: the file and its last change.
const ORIGIN: &str = "user.holdfast.origin";
/// Copies of a file that keeps changing.
const TRIES: usize = 3;
const FLAWS_MAX: usize = 10;
/// Room that is left to users: a twentieth of the file system, and this at most.
const SPARE_BYTES_MAX: u64 = 10 << 30;

struct Copier<'a> {
    job: &'a SnapshotJob,
    progress: &'a SnapshotProgress,
    flaws: &'a mut Vec<String>,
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

pub(super) fn make(
    root: &OwnedFd,
    all: &OwnedFd,
    job: &SnapshotJob,
    progress: &SnapshotProgress,
    made: &mut SnapshotMade,
) -> io::Result<()> {
    let to = tree::own_directory(all, &job.name)?;
    let before = job
        .previous
        .as_ref()
        .filter(|_| !job.writable)
        .and_then(|at| tree::directory(root, at).ok());
    let level = Level {
        from: root,
        to: &to,
        before: before.as_ref(),
    };
    copy_tree(level, None, job, progress, made)
}

/// Copies a tree, and puts the copy on disk.
pub(super) fn copy_tree(
    level: Level<'_>,
    layer: Option<&Layer>,
    job: &SnapshotJob,
    progress: &SnapshotProgress,
    made: &mut SnapshotMade,
) -> io::Result<()> {
    let mut copier = Copier {
        job,
        progress,
        flaws: &mut made.flaws,
        path: Vec::new(),
        layer,
        mounts: ShareMounts::new(&level.from.try_clone()?.into()),
        syncs_each: nix::sys::statfs::fstatfs(level.to)?.filesystem_type()
            == nix::sys::statfs::FUSE_SUPER_MAGIC,
    };
    let done = copier.directory(level);
    done.map_err(|error| io::Error::other(format!("copying /{}: {error}", copier.shown_path())))?;
    made.bytes = Some(progress.bytes.load(Relaxed));
    Ok(fs::syncfs(level.to)?)
}

impl Copier<'_> {
    fn shown_path(&self) -> String {
        let names = self.path.iter().map(|name| name.to_string_lossy());
        names.collect::<Vec<_>>().join("/")
    }

    fn note(&mut self, flaw: &str) {
        let path = self.shown_path();
        note(self.flaws, flaw, &path);
    }

    /// The entry at hand lies in a store of large values.
    fn is_in_store(&self) -> bool {
        self.path
            .iter()
            .any(|name| name.as_bytes() == STORE.as_bytes())
    }

    fn sync(&self, copy: impl AsFd) -> Result<()> {
        if self.syncs_each {
            tree::sync(copy)
        } else {
            Ok(())
        }
    }

    fn directory(&mut self, level: Level<'_>) -> Result<()> {
        let mut names = tree::names(level.from)?;
        names.retain(|name| {
            !name.as_bytes().starts_with(MARKER.as_bytes()) || name.as_bytes() == STORE.as_bytes()
        });
        // Last, so that it has all that the files point to.
        names.sort_by_key(|name| name.as_bytes() == STORE.as_bytes());
        for name in names {
            if self.progress.is_cancelled.load(Relaxed) {
                return Err(Errno::CANCELED);
            }
            let depth = self.path.len();
            self.path.push(name.clone());
            match self.entry(level, &name) {
                // Deleted or replaced meanwhile.
                Ok(()) | Err(Errno::NOENT | Errno::STALE | Errno::LOOP | Errno::NOTDIR) => {}
                Err(Errno::ACCESS | Errno::AGAIN) => self.note("left out, as it cannot be copied"),
                Err(error) => return Err(error),
            }
            self.path.truncate(depth);
            self.progress.files.fetch_add(1, Relaxed);
        }
        // Last: the entries would inherit a default access list, and change the times.
        copy_metadata(level.from, level.to, &stat_of(level.from)?, false)?;
        self.sync(level.to)
    }

    fn entry(&mut self, level: Level<'_>, name: &CStr) -> Result<()> {
        // The copy of a store belongs to the server, whoever owns the original.
        if name.to_bytes() == STORE.as_bytes() {
            tree::directory(level.from, name)?;
        }
        match FileType::from_raw_mode(
            fs::statat(level.from, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode,
        ) {
            FileType::Directory if self.path.len() > tree::DEPTH_MAX => {
                self.note("left out, because it is nested too deeply")
            }
            FileType::Directory => {
                let from = tree::directory(level.from, name)?;
                fs::mkdirat(level.to, name, Mode::RWXU)?;
                let before = level
                    .before
                    .and_then(|before| tree::directory(before, name).ok());
                self.directory(Level {
                    from: &from,
                    to: &tree::directory(level.to, name)?,
                    before: before.as_ref(),
                })?;
            }
            FileType::RegularFile => self
                .file(level, name)
                .inspect_err(|_| _ = tree::remove(level.to, name))?,
            FileType::Symlink => fs::symlinkat(
                fs::readlinkat(level.from, name, Vec::new())?,
                level.to,
                name,
            )?,
            // Clients do not see these.
            _ => {}
        }
        Ok(())
    }

    fn file(&mut self, level: Level<'_>, name: &CStr) -> Result<()> {
        let from = lease::until_broken(|| tree::open(level.from, name, OFlags::RDONLY))?;
        let mount = self.mounts.of_descriptor(&from).map_err(|_| Errno::NODEV)?;
        let from = File::from(mount.page_cache.prepare_reading(from)?);
        let mut stat = stat_of(&from)?;
        let is_unchanged = |before: &&OwnedFd| {
            let read = |copy: OwnedFd| read_growing(|buffer| fs::fgetxattr(&copy, ORIGIN, buffer));
            tree::open(before, name, OFlags::RDONLY).and_then(read) == Ok(origin(&stat))
        };
        let link = |before| fs::linkat(before, name, level.to, name, AtFlags::empty()).is_ok();
        if level.before.filter(is_unchanged).is_some_and(link) {
            return Ok(());
        }
        let changed = UNIX_EPOCH
            + Duration::new(
                stat.stx_ctime.tv_sec.try_into().unwrap_or(0),
                stat.stx_ctime.tv_nsec,
            );
        let is_quiet = changed
            .elapsed()
            .is_ok_and(|since| since >= self.job.quiet_after);
        let (first, taken) = (origin(&stat), self.progress.bytes.load(Relaxed));
        let to = File::from(tree::open(
            level.to,
            name,
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
        )?);
        let is_layered = match self.layer.filter(|_| !self.is_in_store()) {
            Some(layer) => layer.stand_in(&stat_of(&to)?, &self.path, stat.stx_size)?,
            None => false,
        };
        for left in (0..TRIES).rev().filter(|_| !is_layered) {
            let uncached = mount.page_cache.uncached(&from)?.map(File::from);
            let is_of_a_moment = mount.page_cache.keeping_direct_mode(&from, || {
                sparse_copy::copy(uncached.as_ref().unwrap_or(&from), &to, &mut |bytes| {
                    take_room(self.progress, &to, bytes)
                })
            })?;
            let before = std::mem::replace(&mut stat, stat_of(&from)?);
            if is_of_a_moment || origin(&before) == origin(&stat) {
                break;
            } else if left == 0 {
                self.note("changed while it was copied");
            } else {
                fs::ftruncate(&to, 0)?;
                self.progress.bytes.store(taken, Relaxed);
            }
        }
        copy_metadata(&from, &to, &stat, self.is_in_store())?;
        if is_quiet && !self.job.writable {
            // Without it the file is copied again next time.
            _ = fs::fsetxattr(&to, ORIGIN, &first, XattrFlags::empty());
        }
        self.sync(to)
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

fn origin(stat: &Statx) -> Vec<u8> {
    let StatxTimestamp {
        tv_sec, tv_nsec, ..
    } = stat.stx_ctime;
    format!(
        "{:x}-{:x}-{tv_sec:x}.{tv_nsec:x}",
        stat.stx_ino, stat.stx_size
    )
    .into_bytes()
}

pub(super) fn copy_metadata(
    from: impl AsFd,
    to: impl AsFd,
    stat: &Statx,
    is_in_store: bool,
) -> Result<()> {
    let list = match read_growing(|buffer| fs::flistxattr(&from, buffer)) {
        Err(Errno::OPNOTSUPP) => Vec::new(),
        list => list?,
    };
    // Other attributes belong to the file system, or give programs privileges.
    let kept = [
        "user.",
        "security.NTACL",
        ORIGINAL_OWNER,
        "system.posix_acl_",
    ];
    let is_kept = |name: &&[u8]| {
        kept.iter().any(|start| name.starts_with(start.as_bytes())) && *name != ORIGIN.as_bytes()
    };
    let mut has_descriptor = false;
    for name in list.split(|byte| *byte == 0).filter(is_kept) {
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
