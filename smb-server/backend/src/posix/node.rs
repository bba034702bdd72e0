//! A descriptor with what can be learnt and changed through it alone: metadata and extended
//! attributes.
//!
//! Most descriptors are opened with O_PATH, for which the kernel refuses the `f…` calls; these go
//! through `/proc/self/fd`, which costs several times as much.

use std::{
    os::fd::{AsRawFd, OwnedFd},
    sync::{Arc, OnceLock},
};

use rustix::{
    fs::{
        self, AtFlags, Gid, Mode, OFlags, Statx, StatxFlags, StatxTimestamp, Timespec, Timestamps,
        Uid, XattrFlags,
    },
    io::Errno,
};
use smb_types::{FileAttributes, FileTime};

use super::{
    attribute_cache::AttributeCache,
    errno::error,
    large::LargeStore,
    lease,
    owner_write::readable_by_node,
    share_mounts::{ShareMount, ShareMounts},
    snapshot::{Layer, LayeredFile},
    stat::{STATX, cached_statx, creation_of, is_symlink, key_of, kind_of, read_growing},
};
use crate::{
    BackendError, Ea, FileKey, FileKind, Metadata, PosixEntry, Result, Security, StoredDescriptor,
    StreamInfo,
    dosattrib::{self, DosAttrib},
    meta::{SYMLINK_MODE, cluster_of, shown_allocation, visible_attributes},
    name, ntacl,
    security::decode_posix_acl,
    xname::{self, VALUE_BYTES_MAX},
};

/// The kernel's names of POSIX access lists.
pub(super) const POSIX_ACL: &str = "system.posix_acl_access";
const POSIX_DEFAULT_ACL: &str = "system.posix_acl_default";

/// A descriptor, and what it is good for.
#[derive(Clone, Debug)]
pub(super) struct Node {
    /// The root's is shared by all that look at it.
    pub(super) fd: Arc<OwnedFd>,
    /// Opened with O_PATH.
    pub(super) is_path_only: bool,
    /// The share-relative path it was opened by, for messages only.
    pub(super) path: String,
    pub(super) readable: bool,
    pub(super) writable: bool,
    pub(super) home: Arc<Home>,
    /// Found at its first use.
    pub(super) mount: OnceLock<Arc<ShareMount>>,
    pub(super) is_renewed: super::large::IsRenewed,
}

/// Common to all files below one root.
#[derive(Debug)]
pub(super) struct Home {
    /// What the file system counts among a file's blocks for its attributes, in bytes.
    pub(super) attribute_bytes: u64,
    pub(super) large: LargeStore,
    pub(super) attributes: AttributeCache,
    pub(super) mounts: Arc<ShareMounts>,
    /// The volume id of a snapshot: its files may have device and inode of their origins.
    pub(super) snapshot: Option<u64>,
    /// Of a snapshot that is a writable layer over another one.
    pub(super) layer: Option<Layer>,
}

impl Node {
    /// The mount that the file is on.
    pub(super) fn mount(&self) -> Result<&Arc<ShareMount>> {
        match self.mount.get() {
            Some(mount) => Ok(mount),
            None => self.mount_at(&cached_statx(&self.fd).map_err(|e| self.error("statx", e))?),
        }
    }

    /// The mount that the file is on, from the result of a statx.
    pub(super) fn mount_at(&self, stat: &Statx) -> Result<&Arc<ShareMount>> {
        if let Some(mount) = self.mount.get() {
            return Ok(mount);
        }
        let found = self.home.mounts.of(&self.fd, stat)?;
        Ok(self.mount.get_or_init(|| found))
    }

    pub(super) fn proc_path(&self) -> String {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd())
    }

    pub(super) fn error(&self, op: &'static str, errno: Errno) -> BackendError {
        // An open file has no name to miss: a network file system says by this that another node
        // has removed it.
        let errno = if errno == Errno::NOENT {
            Errno::STALE
        } else {
            errno
        };
        error(op, &self.path, errno)
    }

    /// The same of what the standard library has called.
    pub(super) fn io_error(&self, op: &'static str, error: std::io::Error) -> BackendError {
        self.error(op, Errno::from_io_error(&error).unwrap_or(Errno::IO))
    }

    /// The same file once more, good for reading or writing.
    pub(super) fn reopen(&self, flags: OFlags) -> Result<OwnedFd> {
        let path = self.proc_path();
        let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let opened = lease::until_broken(|| fs::open(&path, flags, Mode::empty()));
        // ELOOP: it is a symbolic link, which has no data.
        opened.map_err(|e| self.error("open", if e == Errno::LOOP { Errno::ACCESS } else { e }))
    }

    pub(super) fn statx(&self) -> Result<Statx> {
        fs::statx(&self.fd, "", AtFlags::EMPTY_PATH, STATX).map_err(|e| self.error("statx", e))
    }

    /// The key that callers know it by.
    pub(super) fn key_of(&self, stat: &Statx) -> FileKey {
        let key = key_of(stat);
        FileKey {
            volume: self.home.snapshot.unwrap_or(key.volume),
            ..key
        }
    }

    pub(super) fn metadata(&self) -> Result<Metadata> {
        let stat = self.statx()?;
        self.metadata_of(&stat, self.dosattrib_at(&stat).unwrap_or_default())
    }

    /// Of a large file in a writable layer: where its data are.
    pub(super) fn layered(&self, stat: &Statx) -> Result<Option<LayeredFile>> {
        let layer = self.home.layer.as_ref();
        let found = layer.map_or(Ok(None), |layer| {
            layer.file(stat, self.home.mounts.root.page_cache)
        });
        found.map_err(|e| self.error("opening a block map", e))
    }

    /// The size of its data.
    pub(super) fn size_of(&self, stat: &Statx) -> Result<u64> {
        let size = self.layered(stat)?.map(|file| file.size());
        size.unwrap_or(Ok(stat.stx_size))
            .map_err(|e| self.error("pread", e))
    }

    /// What statx and `user.DOSATTRIB` saw, as a client wants it.
    pub(super) fn metadata_of(&self, stat: &Statx, dos: DosAttrib) -> Result<Metadata> {
        let kind = kind_of(stat);
        let time = |t: fs::StatxTimestamp| FileTime::from_unix(t.tv_sec, t.tv_nsec);
        let is_file = kind == FileKind::File;
        // windows: a dot file is nothing special; files that were never touched through SMB have no
        // attribute at all.
        let (stored, type_bits) = if is_symlink(stat) {
            (FileAttributes::REPARSE_POINT, SYMLINK_MODE)
        } else {
            (dos.attributes.unwrap_or(FileAttributes::NONE), 0)
        };
        let size = if is_file { self.size_of(stat)? } else { 0 };
        Ok(Metadata {
            key: self.key_of(stat),
            kind,
            size,
            allocation: if is_file {
                let taken = allocation_of(stat, self.home.attribute_bytes);
                shown_allocation(taken, stored, size, stat.stx_blksize.into())
            } else {
                0
            },
            attributes: visible_attributes(stored, kind),
            creation: dos.creation.unwrap_or_else(|| creation_of(stat)),
            last_access: time(stat.stx_atime),
            last_write: time(stat.stx_mtime),
            change: super::change_time::shown(stat, dos),
            links: if is_file { stat.stx_nlink } else { 1 },
            uid: stat.stx_uid,
            gid: stat.stx_gid,
            mode: u32::from(stat.stx_mode) & 0o7777 | type_bits,
            creator: dos.creator,
        })
    }

    pub(super) fn dosattrib(&self) -> DosAttrib {
        // A file system without extended attributes, or a file that may not have them, has default
        // attributes.
        self.try_dosattrib().unwrap_or_default()
    }

    /// For a change of the attribute, which must not replace a value that could not be read.
    pub(super) fn known_dosattrib(&self) -> Result<DosAttrib> {
        match self.try_dosattrib() {
            Err(BackendError::NotSupported { .. }) => Ok(DosAttrib::default()),
            read => read,
        }
    }

    fn try_dosattrib(&self) -> Result<DosAttrib> {
        let value = self.xattr(dosattrib::XATTR_NAME)?;
        Ok(value.map_or_else(DosAttrib::default, |value| DosAttrib::decode(&value)))
    }

    /// An attribute after a statx.
    pub(super) fn xattr_at(&self, stat: &Statx, name: &'static str) -> Result<Option<Vec<u8>>> {
        self.home.attributes.get(stat, name, || self.xattr(name))
    }

    pub(super) fn dosattrib_at(&self, stat: &Statx) -> Result<DosAttrib> {
        let value = self.xattr_at(stat, dosattrib::XATTR_NAME)?;
        Ok(value.map_or_else(DosAttrib::default, |value| DosAttrib::decode(&value)))
    }

    pub(super) fn set_dosattrib(&self, value: DosAttrib) -> Result<()> {
        self.set_fixed_xattr(dosattrib::XATTR_NAME, &value.encode())
    }

    /// `each_alone`: whether the file system sets one of the two times without the other
    /// ([`crate::Capabilities`]).
    pub(super) fn set_times(&self, times: &Timestamps, each_alone: bool) -> Result<()> {
        let is_kept = |time: &Timespec| time.tv_nsec == fs::UTIME_OMIT;
        // inotify reports a write time that is set alone as a change of the data.
        let is_alone_good = each_alone && is_kept(&times.last_modification);
        if is_alone_good || is_kept(&times.last_access) == is_kept(&times.last_modification) {
            return self.utimens(times);
        }
        let stat = fs::statx(
            &self.fd,
            "",
            AtFlags::EMPTY_PATH,
            StatxFlags::ATIME | StatxFlags::MTIME,
        );
        let stat = stat.map_err(|e| self.error("statx", e))?;
        let or_now = |wanted: Timespec, now: StatxTimestamp| {
            if is_kept(&wanted) {
                Timespec {
                    tv_sec: now.tv_sec,
                    tv_nsec: now.tv_nsec.into(),
                }
            } else {
                wanted
            }
        };
        self.utimens(&Timestamps {
            last_access: or_now(times.last_access, stat.stx_atime),
            last_modification: or_now(times.last_modification, stat.stx_mtime),
        })
    }

    fn utimens(&self, times: &Timestamps) -> Result<()> {
        let done = self.keeping_direct_mode(|| {
            if self.is_path_only {
                fs::utimensat(fs::CWD, self.proc_path(), times, AtFlags::empty())
            } else {
                fs::futimens(&self.fd, times)
            }
        });
        done.map_err(|e| self.error("utimensat", e))
    }

    /// What is on disk about the rights to it. `xattr`: where descriptors are kept, if anywhere.
    pub(super) fn security(&self, xattr: Option<&'static str>) -> Result<Security> {
        self.security_of(&self.statx()?, xattr)
    }

    /// The same after a statx.
    pub(super) fn security_of(
        &self,
        stat: &Statx,
        xattr: Option<&'static str>,
    ) -> Result<Security> {
        let present = self.permission_attributes(stat)?;
        let value = match present.descriptor {
            true => self.descriptor_value(stat, xattr)?,
            false => None,
        };
        let posix_acl = |name| match present.posix_acl {
            true => self.posix_acl(stat, name),
            false => Ok(Vec::new()),
        };
        let large = |value| self.home.large.descriptor(value, &self.fd);
        let value = (value.map(large).transpose())
            .map_err(|e| self.error("reading a large descriptor", e))?;
        let (stored, recorded) = match value.as_ref().map(|it| ntacl::decode(it.as_deref()?)) {
            None => (StoredDescriptor::None, None),
            Some(None) => (StoredDescriptor::Damaged, None),
            Some(Some((bytes, recorded))) => (StoredDescriptor::Bytes(bytes), Some(recorded)),
        };
        let (kind, acl) = (kind_of(stat), posix_acl(POSIX_ACL)?);
        let needs_default =
            !acl.is_empty() || recorded.is_none_or(ntacl::Recorded::covers_default_acl);
        let default_acl = match kind {
            FileKind::Directory if needs_default => posix_acl(POSIX_DEFAULT_ACL)?,
            FileKind::Directory | FileKind::File => Vec::new(),
        };
        let uid = self.owner_at(stat)?;
        let now = ntacl::UnixPermissions {
            ids: (uid, stat.stx_gid, stat.stx_mode.into()),
            acl: &acl,
            default_acl: (kind == FileKind::Directory).then_some(&default_acl),
            owner_counts: xattr == Some(ntacl::XATTR_NAME),
        };
        let basis = recorded.map(|it| it.compare(&now)).unwrap_or_default();
        Ok(Security {
            key: self.key_of(stat),
            kind,
            stored,
            basis,
            uid,
            gid: stat.stx_gid,
            // The bits of a symbolic link allow everything, but only its owner changes it.
            mode: u32::from(stat.stx_mode) & if is_symlink(stat) { 0o755 } else { 0o7777 },
            acl,
            default_acl,
        })
    }

    /// A POSIX access list; empty when there is none, or the file system has no such lists.
    pub(super) fn posix_acl(&self, stat: &Statx, xattr: &'static str) -> Result<Vec<PosixEntry>> {
        let read = || match self.xattr(xattr) {
            Err(BackendError::NotSupported { .. }) => self.unreadable_acl(stat, xattr),
            read => read,
        };
        let Some(value) = self.home.attributes.get(stat, xattr, read)? else {
            return Ok(Vec::new());
        };
        // A list that is not understood must not count as none: the bits of the mode alone could
        // give more than it does.
        decode_posix_acl(&value)
            .ok_or_else(|| self.error("reading the POSIX access list", Errno::IO))
    }

    /// Gives it to another owner or group, or sets its permission bits.
    pub(super) fn set_owner(
        &self,
        uid: Option<u32>,
        gid: Option<u32>,
        mode: Option<u32>,
    ) -> Result<()> {
        if uid.is_some() || gid.is_some() {
            let (uid, gid) = (uid.map(Uid::from_raw), gid.map(Gid::from_raw));
            let done = self
                .keeping_direct_mode(|| fs::chownat(&self.fd, "", uid, gid, AtFlags::EMPTY_PATH));
            done.map_err(|e| self.error("chown", e))?;
        }
        if let Some(mode) = mode {
            // After the owner: a change of owner takes bits away.
            let mode = Mode::from_raw_mode(readable_by_node(mode) & 0o7777);
            let done = self.keeping_direct_mode(|| {
                if self.is_path_only {
                    fs::chmod(self.proc_path(), mode)
                } else {
                    fs::fchmod(&self.fd, mode)
                }
            });
            done.map_err(|e| self.error("chmod", e))?;
        }
        Ok(())
    }

    /// One extended attribute; None when absent.
    pub(super) fn xattr(&self, xattr: &str) -> Result<Option<Vec<u8>>> {
        let got = if self.is_path_only {
            let path = self.proc_path();
            read_growing(|b| fs::getxattr(&path, xattr, b))
        } else {
            read_growing(|b| fs::fgetxattr(&self.fd, xattr, b))
        };
        match got {
            Ok(value) => Ok(Some(value)),
            Err(Errno::NODATA) => Ok(None),
            Err(e) => Err(self.error("getxattr", e)),
        }
    }

    pub(super) fn set_xattr(&self, xattr: &str, value: &[u8]) -> Result<()> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(BackendError::TooLarge {
                path: self.path.clone(),
                what: "extended attribute",
            });
        }
        let done = self.with_owner_write(|| {
            if self.is_path_only {
                fs::setxattr(self.proc_path(), xattr, value, XattrFlags::empty())
            } else {
                fs::fsetxattr(&self.fd, xattr, value, XattrFlags::empty())
            }
        })?;
        done.map_err(|e| self.error("setxattr", e))
    }

    /// Removes an extended attribute; tells whether there was one.
    pub(super) fn remove_xattr(&self, xattr: &str) -> Result<bool> {
        let done = self.with_owner_write(|| {
            if self.is_path_only {
                fs::removexattr(self.proc_path(), xattr)
            } else {
                fs::fremovexattr(&self.fd, xattr)
            }
        })?;
        match done {
            Ok(()) => Ok(true),
            Err(Errno::NODATA) => Ok(false),
            Err(e) => Err(self.error("removexattr", e)),
        }
    }

    /// The names of all extended attributes that are text, sorted.
    pub(super) fn xattrs(&self) -> Result<Vec<String>> {
        let got = if self.is_path_only {
            let path = self.proc_path();
            read_growing(|b| fs::listxattr(&path, b))
        } else {
            read_growing(|b| fs::flistxattr(&self.fd, b))
        };
        let list = match got {
            Ok(list) => list,
            Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
            Err(e) => return Err(self.error("listxattr", e)),
        };
        let mut names: Vec<String> = list
            .split(|b| *b == 0)
            .filter(|n| !n.is_empty())
            .filter_map(|n| String::from_utf8(n.to_vec()).ok())
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    pub(super) fn eas(&self) -> Result<Vec<Ea>> {
        let mut eas = Vec::new();
        for xattr in self.value_names()? {
            let Some(ea) = xname::ea_of(&xattr) else {
                continue;
            };
            // It may be gone since the list was made.
            if let Some(value) = self.value(&xattr)? {
                eas.push(Ea {
                    name: ea.to_owned(),
                    value,
                });
            }
        }
        Ok(eas)
    }

    pub(super) fn set_eas(&self, eas: &[Ea]) -> Result<()> {
        for ea in eas {
            xname::of_ea(&ea.name, &self.path)?;
        }
        for ea in eas {
            let there = self
                .value_names()?
                .into_iter()
                .find(|x| xname::ea_of(x).is_some_and(|n| name::eq_ignore_case(n, &ea.name)));
            match (there, ea.value.is_empty()) {
                (Some(x), true) => drop(self.remove_value(&x)?),
                (None, true) => {}
                (Some(x), false) => self.set_value(&x, &ea.value)?,
                (None, false) => self.set_value(&xname::of_ea(&ea.name, &self.path)?, &ea.value)?,
            }
        }
        Ok(())
    }

    pub(super) fn streams(&self) -> Result<Vec<StreamInfo>> {
        let mut streams = Vec::new();
        for xattr in self.value_names()? {
            let Some(name) = self.stream_name(&xattr)? else {
                continue;
            };
            if let Some(size) = self.stream_size(&xattr)? {
                streams.push(StreamInfo {
                    name,
                    size,
                    allocation: stream_allocation(size),
                });
            }
        }
        Ok(streams)
    }

    /// The extended attribute that holds a stream, and its name as stored.
    pub(super) fn find_stream(&self, stream: &str) -> Result<Option<(String, String)>> {
        let exact = xname::of_stream(stream, &self.path)?;
        let mut xattrs = self.value_names()?;
        if !xattrs.contains(&exact) && self.has_new_unattached_annex()? {
            xattrs = self.value_names()?;
        }
        if xattrs.contains(&exact) {
            return Ok(Some((exact, stream.to_owned())));
        }
        for xattr in xattrs {
            let found = self.stream_name(&xattr)?;
            if let Some(found) = found.filter(|found| name::eq_ignore_case(found, stream)) {
                return Ok(Some((xattr, found)));
            }
        }
        Ok(None)
    }

    /// Removes all named streams and EAs, and the reparse point.
    pub(super) fn strip(&self) -> Result<()> {
        for xattr in self.value_names()? {
            if xattr == xname::REPARSE_POINT
                || xname::is_stream(&xattr)
                || xname::ea_of(&xattr).is_some()
            {
                self.remove_value(&xattr)?;
            }
        }
        Ok(())
    }
}

/// What a stream takes: extended attributes are kept in words.
pub(super) fn stream_allocation(size: u64) -> u64 {
    size.next_multiple_of(8)
}

/// The space that a file's data take: its blocks without the one of its attributes, which is among
/// them where the blocks are more than the size needs, and where holes hide it.
fn allocation_of(stat: &Statx, attribute_bytes: u64) -> u64 {
    let blocks = stat.stx_blocks.saturating_mul(512);
    let needed = stat
        .stx_size
        .next_multiple_of(cluster_of(stat.stx_blksize.into()).into());
    let without = blocks.saturating_sub(attribute_bytes);
    if without >= needed || blocks < stat.stx_size {
        without
    } else {
        blocks
    }
}
