//! Opening what has a name, and making what has none: between a look and a creation other nodes may
//! do the same.

use std::{
    os::fd::{AsFd, OwnedFd},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, Statx},
    io::Errno,
};
use smb_types::{CreateAction, CreateDisposition};

use super::{
    PosixBackend,
    errno::{error, walk_error},
    file::PosixFile,
    mapped_names::{has_stand_ins, on_disk},
    node::Node,
    node::POSIX_ACL,
    owner_write::readable_by_node,
    permissions::record_of,
    resolve::{Resolved, open_beneath, respell, spell},
    shared::apply_rules,
    stat::cached_statx,
    stat::{creation_of, kind_of},
};
use crate::{
    BackendError, BackendFile, CreateArgs, FileKind, NewPermissions, OpenHow, Opened, Overwrite,
    RelPath, Result, Stability, UNFINISHED_MODE, Want,
    disposition::{Decision, when_found, when_missing},
    dosattrib::DosAttrib,
    meta::STORED_ATTRIBUTES,
    security::SET_GROUP_ID,
};

/// How often an open starts over because the name came or went in between.
const OPEN_TRIES: usize = 16;
/// Permission bits of what is being made. The server may write it even where it is no superuser.
const UNFINISHED: Mode = Mode::from_raw_mode(UNFINISHED_MODE);

impl PosixBackend {
    /// Opens what has this name in whatever spelling, or makes it.
    pub(super) fn open_or_create(&self, path: &RelPath, how: &OpenHow) -> Result<Opened> {
        let (root, names) = (self.shared.root.as_fd(), &self.shared.names);
        // The usual case first: it exists in this very spelling, or in none if it is to be new.
        let is_new = how.disposition == CreateDisposition::Create;
        // O_EXCL does not meet a name that is only shown like this one.
        // A journal has one spelling, so its directory is not searched.
        let journals = (is_new && path.is_journal())
            .then(|| path.parent())
            .flatten();
        let mut place = if let Some(parent) = journals {
            Resolved::Missing(parent)
        } else if is_new && !has_stand_ins(path.as_str()) {
            respell(root, names, path)?
        } else {
            Resolved::Found(path.clone())
        };
        for _ in 0..OPEN_TRIES {
            let attempt = match &place {
                Resolved::Found(found) => match self.open_found(found, how) {
                    Ok(opened) => return Ok(opened),
                    Err(OpenFailure::Refused(e)) => return Err(e),
                    Err(OpenFailure::Gone) => None,
                },
                Resolved::Missing(parent) => Some(parent),
            };
            if let Some(parent) = attempt {
                let kind = when_missing(how, path.as_str())?;
                let name = path.file_name().ok_or_else(|| BackendError::NotFound {
                    path: path.as_str().to_owned(),
                })?;
                let new = parent
                    .join_again(name)
                    .map_err(|e| BackendError::from_path(e, path.as_str()))?;
                match self.create(&new, kind, how) {
                    Err(BackendError::Exists { .. }) => {}
                    done => return done,
                }
            }
            place = spell(root, names, path)?;
        }
        // The name comes and goes, or is a link to nowhere.
        Err(BackendError::AccessDenied {
            path: path.as_str().to_owned(),
        })
    }

    fn open_found(&self, path: &RelPath, how: &OpenHow) -> Result<Opened, OpenFailure> {
        let (node, stat) = if path.is_root() {
            let root = self.shared.root_node(how.want.read || how.want.write);
            root.statx().map(|stat| (root, stat))?
        } else {
            let (fd, readable, writable) = self.open_for(path, how)?;
            (self.shared).existing_node(fd, path.as_str(), readable, writable)?
        };
        let decision = when_found(kind_of(&stat), path.is_root(), how, path.as_str())?;
        let special = !matches!(
            FileType::from_raw_mode(stat.stx_mode.into()),
            FileType::RegularFile | FileType::Directory | FileType::Symlink
        );
        if special && how.want != Want::PATH_ONLY {
            return Err(BackendError::NotSupported {
                op: "opening a special file",
                path: path.as_str().to_owned(),
            }
            .into());
        }
        let action = match decision {
            Decision::Open => return Ok(self.opened(node, &stat, path)?),
            Decision::Overwrite(action) => action,
        };
        let file = PosixFile::new(self.shared.clone(), node, &stat)?;
        let with = Overwrite {
            attributes: how.create.attributes,
            eas: how.create.eas.clone(),
            allocation: how.create.allocation,
        };
        file.overwrite(&with, how.stability)?;
        let metadata = file.metadata()?;
        Ok(Opened {
            file: Arc::new(file),
            action,
            metadata,
            path: path.clone(),
        })
    }

    /// What is open and was not changed.
    pub(super) fn opened(&self, node: Node, stat: &Statx, path: &RelPath) -> Result<Opened> {
        let metadata = node.metadata_of(stat, node.dosattrib_at(stat).unwrap_or_default())?;
        Ok(Opened {
            file: Arc::new(PosixFile::new(self.shared.clone(), node, stat)?),
            action: CreateAction::Opened,
            metadata,
            path: path.clone(),
        })
    }

    /// The descriptor for a file that exists; a directory that is wanted for writing is opened for
    /// listing.
    fn open_for(
        &self,
        path: &RelPath,
        how: &OpenHow,
    ) -> Result<(OwnedFd, bool, bool), OpenFailure> {
        // An exclusive create only has to know that the name is taken: it breaks no kernel lease.
        let want = if how.disposition == CreateDisposition::Create {
            Want::PATH_ONLY
        } else {
            how.want
        };
        let errno = match self.open_path(path, flags_for(want)) {
            Ok(fd) => return Ok((fd, want.read, want.write)),
            Err(e) => e,
        };
        match errno {
            Errno::NOENT => Err(OpenFailure::Gone),
            Errno::ISDIR => match self.open_path(path, OFlags::RDONLY | OFlags::DIRECTORY) {
                Ok(fd) => Ok((fd, true, false)),
                Err(Errno::ACCESS) => {
                    match self.open_path(path, OFlags::PATH | OFlags::DIRECTORY) {
                        Ok(fd) => Ok((fd, false, false)),
                        Err(e) => Err(walk_error("openat2", path.as_str(), e).into()),
                    }
                }
                Err(e) => Err(walk_error("openat2", path.as_str(), e).into()),
            },
            // A symbolic link has no data.
            Errno::LOOP if path.is_no_follow() => match self.open_path(path, OFlags::PATH) {
                Ok(fd) => Ok((fd, false, false)),
                Err(e) => Err(walk_error("openat2", path.as_str(), e).into()),
            },
            // A socket or a device without driver.
            Errno::NXIO => Err(BackendError::NotSupported {
                op: "opening a special file",
                path: path.as_str().to_owned(),
            }
            .into()),
            e => Err(walk_error("openat2", path.as_str(), e).into()),
        }
    }

    /// Creates; `Exists` when another process was faster.
    fn create(&self, path: &RelPath, kind: FileKind, how: &OpenHow) -> Result<Opened> {
        let (parent, name) = self.parent_of(path)?;
        // Journals have one spelling. On CephFS, reading their directory's times would make each
        // creation wait for the commit of the one before.
        let change = (!path.is_journal())
            .then(|| self.shared.names.changing(&parent))
            .flatten();
        let node = match kind {
            FileKind::File => {
                let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
                let fd = open_beneath(parent.as_fd(), &name, flags, UNFINISHED)
                    .map_err(|e| walk_error("create", path.as_str(), e))?;
                self.shared.new_node(fd, path.as_str())
            }
            FileKind::Directory => {
                fs::mkdirat(&parent, &*on_disk(&parent, &name), UNFINISHED)
                    .map_err(|e| error("mkdir", path.as_str(), e))?;
                let fd = self
                    .open_path(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)
                    .map_err(|e| {
                        remove_unfurnished(&parent, &name, kind);
                        walk_error("openat2", path.as_str(), e)
                    })?;
                self.shared.existing_node(fd, path.as_str(), true, false)
            }
        };
        if let Some(change) = change {
            change.made(&parent, Some(&name));
        }
        let (node, stat) = node.inspect_err(|_| remove_unfurnished(&parent, &name, kind))?;
        let file = PosixFile::new(self.shared.clone(), node, &stat)?;
        let made = self
            .furnish(&file, &stat, &how.create)
            .and_then(|()| match how.stability {
                Stability::Cached => Ok(()),
                Stability::Stable => {
                    file.flush()?;
                    // CephFS has committed the name with the file. A sync of the directory would
                    // wait behind the creation of all other journals.
                    if path.is_journal() && file.node.mount()?.page_cache.is_ceph() {
                        return Ok(());
                    }
                    self.shared.sync_directory(&parent, path.as_str())
                }
            });
        if let Err(e) = made {
            remove_unfurnished(&parent, &name, kind);
            return Err(e);
        }
        let metadata = file.metadata()?;
        Ok(Opened {
            file: Arc::new(file),
            action: CreateAction::Created,
            metadata,
            path: path.clone(),
        })
    }

    /// Gives a new file its attributes, EAs, descriptor, space and owner, and then the bits that
    /// let others in.
    pub(super) fn furnish(&self, file: &PosixFile, stat: &Statx, with: &CreateArgs) -> Result<()> {
        file.leave_stripes()?;
        let mut owner = with.owner;
        // Values in the store count towards the quota of the owner that their file has then.
        if let Some(early) = owner.take_if(|_| may_need_store(with)) {
            file.node.set_owner(Some(early.uid), early.gid, None)?;
        }
        let creation = creation_of(stat);
        let dos = DosAttrib {
            attributes: Some(with.attributes & STORED_ATTRIBUTES),
            creation: Some(creation),
            change: None,
            creator: with.creator,
        };
        match file.node.set_dosattrib(dos) {
            // A file system without user attributes can still serve files with default attributes.
            Ok(()) | Err(BackendError::NotSupported { .. }) => {}
            Err(e) => return Err(e),
        }
        if !with.eas.is_empty() {
            file.node.set_eas(&with.eas)?;
        }
        let is_file = file.kind() == FileKind::File;
        let all = if is_file { 0o666 } else { 0o777 };
        let gid = with.owner.and_then(|owner| owner.gid);
        let limit =
            (with.mode_limit).map_or(u32::MAX, |it| it.for_group(gid.unwrap_or(stat.stx_gid)));
        // What is in a directory of a group stays in the group.
        let mode = with.mode.unwrap_or(all & !self.shared.umask) & limit
            | (u32::from(stat.stx_mode) & SET_GROUP_ID);
        let xattr = self.shared.descriptors.xattr();
        let mut stored = None;
        if let Some(descriptor) = &with.security_descriptor {
            let acl = file.node.posix_acl(stat, POSIX_ACL)?;
            let uid = with.owner.map(|owner| owner.uid);
            let expected = record_of(stat, &acl).with(uid, gid, Some(readable_by_node(mode)));
            (file.node).store_descriptor(xattr, descriptor, Some(&[expected]))?;
            stored = Some((descriptor, acl, expected));
        }
        if with.allocation > 0 && is_file {
            file.allocate(with.allocation)?;
        }
        file.node.set_owner(
            owner.map(|owner| owner.uid),
            owner.and_then(|owner| owner.gid),
            Some(mode),
        )?;
        let Some((descriptor, acl, expected)) = stored else {
            return Ok(());
        };
        // Some file systems choose the owner or the mode themselves.
        let cached = cached_statx(&file.node.fd).map_err(|e| file.node.error("statx", e))?;
        if record_of(&cached, &acl) == expected {
            return Ok(());
        }
        (file.node).set_permissions(xattr, &NewPermissions::of(descriptor))
    }
}

impl PosixFile {
    /// Opens the same regular file with a descriptor of its own, whatever its name is by now.
    pub(super) fn open_data(&self, want: Want) -> Result<Self> {
        let (flags, path) = (flags_for(want) | OFlags::CLOEXEC, &self.node.path);
        let fd = fs::open(self.node.proc_path(), flags, Mode::empty());
        let fd = fd.map_err(|e| self.node.error("open", e))?;
        let node = Node {
            readable: want.read,
            writable: want.write,
            ..self.shared.node(fd, path, true)
        };
        // The identity cannot have changed, and the size was asked for a moment ago.
        let cached = apply_rules(&node, true)?;
        let file = Self::new(self.shared.clone(), node, &cached)?;
        (file.has_recalled).store(self.has_recalled.load(Relaxed), Relaxed);
        Ok(file)
    }
}

fn flags_for(want: Want) -> OFlags {
    match (want.read, want.write) {
        (false, false) => OFlags::PATH,
        (true, false) => OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY,
        (false, true) => OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY,
        (true, true) => OFlags::RDWR | OFlags::NONBLOCK | OFlags::NOCTTY,
    }
}

/// Tells whether the attributes of a new file may lack room for its descriptor and EAs.
fn may_need_store(with: &CreateArgs) -> bool {
    /// Fit on ext4 with its smallest blocks.
    const FITTING_BYTES: usize = 768;
    /// Of an attribute, beside its name and value.
    const OVERHEAD_BYTES: usize = 24;
    let eas = with.eas.iter();
    let ea_bytes: usize = eas
        .map(|ea| OVERHEAD_BYTES + ea.name.len() + ea.value.len())
        .sum();
    ea_bytes + with.security_descriptor.as_ref().map_or(0, Vec::len) > FITTING_BYTES
}

/// Takes away what could not get what it was to have, or is not on disk: its client hears that
/// nothing was made.
fn remove_unfurnished(parent: &OwnedFd, name: &str, kind: FileKind) {
    let flags = if kind == FileKind::Directory {
        AtFlags::REMOVEDIR
    } else {
        AtFlags::empty()
    };
    if let Err(error) = fs::unlinkat(parent, &*on_disk(parent, name), flags) {
        tracing::warn!(%error, "a new file did not get its attributes and could not be removed: remove it on disk");
    }
}

/// Why an open did not work: for good, or because the name is not there (any more).
enum OpenFailure {
    Gone,
    Refused(BackendError),
}

impl From<BackendError> for OpenFailure {
    fn from(e: BackendError) -> Self {
        Self::Refused(e)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Backend as _, posix::resolve::LOOKUPS};

    #[test]
    fn a_file_that_was_walked_to_is_opened_without_a_lookup_and_only_for_what_is_wanted() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("f"), "abc").unwrap();
        let backend = PosixBackend::open_root(dir.path()).unwrap();
        let path = RelPath::parse_smb("f").unwrap();
        let met = backend.walk(&path).unwrap().end.unwrap().file;
        std::fs::rename(dir.path().join("f"), dir.path().join("moved")).unwrap();
        std::fs::write(dir.path().join("f"), "another file").unwrap();
        LOOKUPS.set(0);
        let file = met.as_any().downcast_ref::<PosixFile>().unwrap();
        let reader = file.open_data(Want::READ).unwrap();
        assert_eq!((LOOKUPS.get(), reader.key()), (0, met.key()));
        assert!(reader.write_at(0, b"x", Stability::Cached).is_err());
        let writer = file.open_data(Want::READ_WRITE).unwrap();
        writer.write_at(0, b"x", Stability::Cached).unwrap();
        let mut data = Vec::new();
        reader.read_onto(0, 100, &mut data).unwrap();
        assert_eq!(data, b"xbc");
        // The CREATE checks this before it responds.
        assert!(backend.seen_again(&path, &reader).is_none());
    }
}
