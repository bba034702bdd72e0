//! Which mount a directory is on, and the caches of that mount. Decides nothing.

use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    os::{
        fd::{AsRawFd as _, FromRawFd as _, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    sync::LazyLock,
};

use rustix::{fs, io::Errno, path::Arg as _};

use super::{
    errno::error,
    gluster::Graph,
    mount_rules::{Reach, Rules},
    mounts,
    root_id::RootId,
    visibility::open_root,
};
use crate::{Result, key::fnv1a};

/// The kernel never reuses a mount id from this number on (STATX_MNT_ID_UNIQUE).
const UNIQUE_FROM: u64 = 1 << 31;

/// Stands in for what the kernel does not tell, so that such a mount is new to each process.
static OF_PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

/// The mount of a share's directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountIdentity {
    /// Its type in the mount table.
    pub kind: String,
    /// Where it is mounted.
    pub point: PathBuf,
    /// It is an NFS mount that gives up requests after a timeout.
    pub is_soft: bool,
    of_kernel: u64,
    graph: Option<Graph>,
}

impl MountIdentity {
    /// Examines the mount of a directory.
    ///
    /// # Errors
    /// The directory is not `root` any more, or the mount table cannot be read.
    pub fn of(directory: &Path, root: RootId) -> Result<Self> {
        let mount = mounts::try_of(open_root(directory, root)?);
        let mount = mount.map_err(|_| error("read", "/proc/self/mountinfo", Errno::IO))?;
        let is_soft = mount.as_ref().is_some_and(mounts::Mount::is_soft);
        let (kind, point) = mount.map(|it| (it.kind, it.point)).unwrap_or_default();
        Ok(Self {
            of_kernel: kernel_id(&kind, root),
            graph: Graph::at(&kind, &point),
            kind,
            point,
            is_soft,
        })
    }

    /// Equal for all processes that use the same caches with the same options, and for no others.
    /// It may also differ between two processes that do.
    #[must_use]
    pub fn id(&self) -> u64 {
        let graph = self.graph.iter().flat_map(|graph| graph.name.bytes());
        fnv1a(self.of_kernel.to_le_bytes().into_iter().chain(graph))
    }

    /// Tells whether its options can change while it stays mounted.
    #[must_use]
    pub const fn may_change(&self) -> bool {
        self.graph.is_some()
    }

    /// Tells whether its options have changed. Asks the file system's client.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        (self.graph.as_ref()).is_some_and(|graph| graph.is_replaced(&self.point))
    }

    /// Tells whether the mount itself reports caches that are not coherent.
    #[must_use]
    pub fn reports_caches(&self) -> bool {
        self.graph.as_ref().is_some_and(|graph| graph.has_caches)
    }

    /// Tells whether mounts of its kind can keep stale names and attributes until a timeout.
    #[must_use]
    pub fn has_timed_caches(&self) -> bool {
        Rules::has_timed_caches(&self.kind)
    }

    /// Makes the kernel forget the mount's files that are not in use, and with them their data. It
    /// does that at each reconfiguration, also at one that changes no option.
    ///
    /// # Errors
    /// The process lacks CAP_SYS_ADMIN, or the file system fails.
    #[expect(unsafe_code, reason = "the libraries have no wrapper for these calls")]
    pub fn drop_caches(&self) -> io::Result<()> {
        const FSPICK_CLOEXEC: libc::c_uint = 1;
        const FSCONFIG_CMD_RECONFIGURE: libc::c_uint = 7;
        let checked = |result: libc::c_long| match i32::try_from(result) {
            Ok(number) if number >= 0 => Ok(number),
            _ => Err(io::Error::last_os_error()),
        };
        let (point, none) = (self.point.as_cow_c_str()?, std::ptr::null::<u8>());
        let (from, path) = (fs::CWD.as_raw_fd(), point.as_ptr());
        // SAFETY: the path ends with a zero byte, and outlives the call.
        let raw = checked(unsafe { libc::syscall(libc::SYS_fspick, from, path, FSPICK_CLOEXEC) })?;
        // SAFETY: the call has returned a new descriptor.
        let _context = unsafe { OwnedFd::from_raw_fd(raw) };
        let command = FSCONFIG_CMD_RECONFIGURE;
        // SAFETY: the descriptor is open, and this command takes no key and no value.
        checked(unsafe { libc::syscall(libc::SYS_fsconfig, raw, command, none, none, 0) }).map(drop)
    }
}

/// Identifies the kernel's instance of a file system. The kernel reuses device numbers, and gives
/// each mount namespace its own mount ids. But NFS and FUSE have an entry in sysfs for each
/// instance, whose inode number is not reused.
fn kernel_id(kind: &str, root: RootId) -> u64 {
    let (major, minor) = root.device;
    let entry = || std::fs::metadata(format!("/sys/class/bdi/0:{minor}")).ok();
    let instance = if Rules::of(kind).reach == Reach::Local {
        "local".to_owned()
    } else if let Some(entry) = (major == 0).then(entry).flatten() {
        format!("sysfs {}", entry.ino())
    } else if root.mount >= UNIQUE_FROM {
        format!("mount {}", root.mount)
    } else {
        format!("process {} {}", *OF_PROCESS, root.mount)
    };
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot = boot.unwrap_or_else(|_| OF_PROCESS.to_string());
    fnv1a(format!("{boot} {major}:{minor} {instance}").into_bytes())
}
