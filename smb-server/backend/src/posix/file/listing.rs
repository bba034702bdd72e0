//! What a directory has: names, and an entry for each.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::Instant;

use rustix::{
    fs::{self, AtFlags, Mode, OFlags},
    io::Errno,
};

use super::{
    super::{
        blocked_files,
        large::POINTER,
        mapped_names::{on_disk, shown_path},
        names::STAMP,
        node::Node,
        replace::{for_each_entry, open_again, open_entry},
        resolve::{DIRECTORY_NAMES_MAX, for_each_name, is_special, open_beneath},
    },
    PosixFile,
};
use crate::{
    BackendError, BackendFile as _, DirEntry, ListStage, Result, SortedNames,
    dosattrib::{self, DosAttrib},
    posix::stat::{STATX, is_symlink, read_growing},
    xname,
};

impl PosixFile {
    /// Its own descriptor: the position of the shared one must not be moved.
    fn open_for_listing(&self) -> Result<OwnedFd> {
        self.check_directory()?;
        if !self.node.readable {
            return Err(self.denied());
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        fs::openat(&self.node.fd, ".", flags, Mode::empty()).map_err(|e| self.node.error("open", e))
    }

    fn too_many_names(&self) -> BackendError {
        BackendError::TooLarge {
            path: self.node.path.clone(),
            what: "directory",
        }
    }

    /// The names for a listing, from the cache if they are new enough there.
    pub(super) fn list_sorted(&self, stage: ListStage) -> Result<SortedNames> {
        let (fd, known, began) = (self.open_for_listing()?, &self.shared.names, Instant::now());
        let stat = fs::statx(&fd, "", AtFlags::EMPTY_PATH, STAMP)
            .map_err(|e| self.node.error("statx", e))?;
        let is_shared = self.shared.capabilities.shared || self.inner_mount().is_some();
        if let Some(names) = known.list(&stat, stage, is_shared) {
            return Ok(names);
        }
        let mut reading = known.reading(began, stat);
        for_each_entry(fd.as_fd(), &self.node.path, |raw, kind| {
            reading.add(fd.as_fd(), raw, kind)
        })?;
        (known.learn_list(reading, is_shared)).ok_or_else(|| self.too_many_names())
    }

    /// The names in a directory, without those of special files.
    pub(super) fn list_names(&self) -> Result<Vec<String>> {
        let (fd, mut names) = (self.open_for_listing()?, Vec::new());
        let has_duplicates = for_each_name(fd.as_fd(), &self.node.path, |name, file_type| {
            if !is_special(file_type) {
                names.push(name.to_owned());
            }
            names.len() <= DIRECTORY_NAMES_MAX
        })?;
        if names.len() > DIRECTORY_NAMES_MAX {
            return Err(self.too_many_names());
        }
        if has_duplicates {
            names.sort_unstable();
            names.dedup();
        }
        Ok(names)
    }

    /// One entry, or the target of a symbolic link under the link's name.
    pub(super) fn followed_entry(&self, name: &str, everything: bool) -> Result<Option<DirEntry>> {
        match self.look_at_entry(name, everything)? {
            Some(entry) if entry.metadata.is_symlink() => {
                let metadata = self.follow(name)?.map(|node| node.metadata()).transpose()?;
                Ok(metadata.map(|metadata| DirEntry { metadata, ..entry }))
            }
            other => Ok(other),
        }
    }

    /// One entry. `everything`: also what its file keeps of attributes and creation, which is one
    /// more question to the file system.
    pub(super) fn look_at_entry(&self, name: &str, everything: bool) -> Result<Option<DirEntry>> {
        self.check_directory()?;
        if !crate::name::is_speakable(name) || self.shared.is_reserved(name) {
            return Ok(None);
        }
        blocked_files::wait_for_entry(self.node.fd.as_fd(), name);
        let (directory, raw) = (self.node.fd.as_fd(), on_disk(&self.node.fd, name));
        let opened = match open_entry(directory, &raw) {
            Err(Errno::NOENT) if self.mount.page_cache.is_ceph_fuse() => {
                open_again(directory, &raw)
            }
            opened => opened,
        };
        let fd = match opened {
            Ok(fd) => fd,
            Err(Errno::NOENT | Errno::STALE) => return Ok(None),
            Err(e) => return Err(self.node.error("open", e)),
        };
        // The lookup of a moment ago brought the attributes along: a network file system need not
        // be asked for them again.
        let stat = match fs::statx(
            &fd,
            "",
            AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC,
            STATX,
        ) {
            Ok(stat) => stat,
            Err(Errno::NOENT | Errno::STALE) => return Ok(None),
            Err(e) => return Err(self.node.error("statx", e)),
        };
        let entry = self.shared.node(fd, name, false);
        // One list shows whether there are DOS attributes and EAs. Each call is a round trip.
        let xattrs = (everything && !is_symlink(&stat)).then(|| entry.xattrs().ok());
        let xattrs = xattrs.flatten();
        let may_have = |name| (xattrs.as_ref()).is_none_or(|all| all.iter().any(|it| it == name));
        let dosattrib = if everything && may_have(dosattrib::XATTR_NAME) {
            entry.dosattrib()
        } else {
            DosAttrib::default()
        };
        let is_ea = |xattr: &String| xattr == POINTER || xname::ea_of(xattr).is_some();
        let has_no_eas = xattrs.is_some_and(|all| !all.iter().any(is_ea));
        Ok(Some(DirEntry {
            name: name.to_owned(),
            metadata: entry.metadata_of(&stat, dosattrib)?,
            ea_lengths: has_no_eas.then(Vec::new),
        }))
    }

    /// The extended attributes of one entry. Most have none: one question to the file system then.
    pub(super) fn look_at_eas(&self, name: &str) -> Result<Vec<(usize, usize)>> {
        self.check_directory()?;
        if !crate::name::is_speakable(name) {
            return Ok(Vec::new());
        }
        let mut path = format!("/proc/self/fd/{}/", self.node.fd.as_raw_fd()).into_bytes();
        path.extend_from_slice(&on_disk(&self.node.fd, name));
        let list = match read_growing(|buffer| fs::llistxattr(&path[..], buffer)) {
            Ok(list) => list,
            Err(Errno::NOENT | Errno::STALE | Errno::OPNOTSUPP | Errno::ACCESS | Errno::PERM) => {
                return Ok(Vec::new());
            }
            Err(e) => return Err(self.node.error("listxattr", e)),
        };
        let names = list.split(|byte| *byte == 0);
        if names.clone().any(|xattr| xattr == POINTER.as_bytes()) {
            let eas = self
                .follow(name)?
                .map(|node| node.eas())
                .transpose()?
                .unwrap_or_default();
            return Ok(eas
                .iter()
                .map(|ea| (ea.name.len(), ea.value.len()))
                .collect());
        }
        let lengths = names.filter_map(|xattr| {
            let xattr = std::str::from_utf8(xattr).ok()?;
            let ea = xname::ea_of(xattr)?;
            // It may be gone since the list was made.
            let value = fs::lgetxattr_query(&path[..], xattr).ok()?;
            Some((ea.len(), value))
        });
        Ok(lengths.collect())
    }

    /// Where an entry or link of this directory leads, if it stays in the share.
    pub(super) fn follow(&self, name: &str) -> Result<Option<Node>> {
        let shown = |fd: &OwnedFd| {
            fs::readlinkat(
                fs::CWD,
                format!("/proc/self/fd/{}", fd.as_raw_fd()),
                Vec::new(),
            )
        };
        let (Ok(root), Ok(here)) = (shown(&self.shared.root), shown(&self.node.fd)) else {
            return Ok(None);
        };
        let root = root.to_bytes();
        let above: &[u8] = if root == b"/" { b"" } else { root };
        let Some(below) = here.to_bytes().strip_prefix(above) else {
            return Ok(None);
        };
        let below = shown_path(below);
        if !below.is_empty() && !below.starts_with('/') {
            return Ok(None);
        }
        let path = format!("{}/{name}", below.trim_start_matches('/'));
        let path = path.trim_start_matches('/');
        match open_beneath(self.shared.root.as_fd(), path, OFlags::PATH, Mode::empty()) {
            Ok(fd) => Ok(Some(self.shared.node(fd, path, false))),
            // Links to nowhere, out of the share or in circles do not exist for clients.
            Err(Errno::NOENT | Errno::XDEV | Errno::LOOP | Errno::NOTDIR | Errno::ACCESS) => {
                Ok(None)
            }
            Err(e) => Err(self.node.error("openat2", e)),
        }
    }
}
