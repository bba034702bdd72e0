//! The owner of the server's files, as a file system shows it.

use std::{
    collections::BTreeMap,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use rustix::{
    fs::{self, AtFlags, Mode, OFlags, Statx, StatxFlags},
    io::Errno,
};

use crate::{own_file::OwnFile, posix::mounts};

/// The system account that the package creates for a service without root.
const ACCOUNT: &str = "holdfast";
/// Higher ids belong to people.
const SYSTEM_UID_MAX: u32 = 999;
/// What an NFS server makes of root, by default.
const NOBODY: u32 = 65534;
/// How long the result of a probe is used. The kernel reuses the numbers of a mount.
const PROBE_AGE_MAX: Duration = Duration::from_mins(1);

/// Tells whether a user is root, this process's user, or the package's account. The last one counts
/// while a cluster changes to or from a service without root, and for commands under `sudo`.
#[must_use]
pub fn is_server_user(uid: u32) -> bool {
    static OF_PACKAGE: OnceLock<Option<u32>> = OnceLock::new();
    let of_package = || {
        // Not through NSS, which may wait for a directory service.
        let accounts = std::fs::read_to_string("/etc/passwd").ok()?;
        let mut lines = accounts.lines();
        let fields = lines.find_map(|line| line.strip_prefix(ACCOUNT)?.strip_prefix(':'))?;
        fields.split(':').nth(1)?.parse().ok()
    };
    uid == 0
        || uid == rustix::process::geteuid().as_raw()
        || (uid <= SYSTEM_UID_MAX && *OF_PACKAGE.get_or_init(of_package) == Some(uid))
}

/// What a file looks like that the server has created with mode 0600. NFS with `root_squash` shows
/// another owner, and some FUSE file systems another mode.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewFile {
    pub(super) uid: u32,
    pub(super) mode: u16,
}

impl NewFile {
    /// Creates a file to find out, once a minute for each mount. None: nothing is known.
    pub(super) fn in_directory(directory: BorrowedFd<'_>) -> Result<Option<Self>, Errno> {
        type Mount = (u32, u32, u64);
        static KNOWN: Mutex<BTreeMap<Mount, (NewFile, Instant)>> = Mutex::new(BTreeMap::new());
        let at = stat(directory, AtFlags::STATX_DONT_SYNC)?;
        let mount = (at.stx_dev_major, at.stx_dev_minor, at.stx_mnt_id);
        let known = KNOWN.lock().get(&mount).copied();
        if let Some((new, _)) = known.filter(|(_, since)| since.elapsed() < PROBE_AGE_MAX) {
            return Ok(Some(new));
        }
        match unnamed_file(directory).and_then(|file| stat(file, AtFlags::empty())) {
            Ok(found) => {
                let (uid, mode) = (found.stx_uid, found.stx_mode);
                let new = Self { uid, mode };
                KNOWN.lock().insert(mount, (new, Instant::now()));
                Ok(Some(new))
            }
            // A full disk must not make the server's files look like a user's.
            Err(_) if known.is_some() => Ok(known.map(|(new, _)| new)),
            Err(Errno::NOSPC | Errno::DQUOT) => Ok(None),
            Err(Errno::ROFS | Errno::ACCESS | Errno::PERM) => {
                let may_be_squashed = rustix::process::geteuid().is_root()
                    && mounts::is_shared(&fs::fstatfs(directory)?);
                let (uid, mode) = (NOBODY, 0o600);
                Ok(may_be_squashed.then_some(Self { uid, mode }))
            }
            Err(errno) => Err(errno),
        }
    }
}

/// Asks for neither size nor times, for which CephFS would wait for a dead machine.
pub(super) fn stat(file: impl AsFd, how: AtFlags) -> Result<Statx, Errno> {
    let wanted = StatxFlags::TYPE | StatxFlags::MODE | StatxFlags::UID | StatxFlags::MNT_ID;
    fs::statx(file, "", AtFlags::EMPTY_PATH | how, wanted)
}

/// A name of this kind that no node or thread has used.
pub(in crate::posix) fn temporary_name(kind: OwnFile) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_nanos();
    let next = NEXT.fetch_add(1, Ordering::Relaxed);
    kind.named(format_args!("{:x}.{now:x}.{next:x}", std::process::id()))
}

/// A file without a name; it is gone when the descriptor is closed.
pub(in crate::posix) fn unnamed_file(directory: impl AsFd) -> Result<OwnedFd, Errno> {
    let (flags, mode) = (OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
    fs::openat(&directory, ".", flags | OFlags::TMPFILE, mode).or_else(|_| {
        let name = temporary_name(OwnFile::Temporary);
        let flags = flags | OFlags::CREATE | OFlags::EXCL;
        let file = fs::openat(&directory, &name, flags, mode)?;
        fs::unlinkat(&directory, &name, AtFlags::empty())?;
        Ok(file)
    })
}
