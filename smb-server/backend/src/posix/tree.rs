//! Directories of the server's own, and whole trees. Follows no link: users may have put one
//! anywhere.

use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{self, AtFlags, Dir, Mode, OFlags, ResolveFlags};
use rustix::io::{Errno, Result};
use rustix::path::Arg;

use super::own::{GateError, OwnPath};
use crate::own_file::OwnFile;

/// Deepest directory that is entered: each level holds descriptors and a frame of the stack.
pub(super) const DEPTH_MAX: usize = 512;

/// Opens something below a directory. A name of the server's passes the gate.
pub(super) fn open(below: impl AsFd, path: impl Arg, flags: OFlags) -> Result<OwnedFd> {
    let mode = if flags.contains(OFlags::CREATE) {
        Mode::RUSR | Mode::WUSR
    } else {
        Mode::empty()
    };
    path.into_with_c_str(|path| match OwnPath::of(path.to_bytes()) {
        Some(own) => Ok(own.open(below, flags, mode)?),
        None => open_unchecked(below, path, flags, mode),
    })
}

fn open_unchecked(below: impl AsFd, path: &CStr, flags: OFlags, mode: Mode) -> Result<OwnedFd> {
    let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    fs::openat2(below, path, flags, mode, resolve)
}

pub(super) fn directory(below: impl AsFd, path: impl Arg) -> Result<OwnedFd> {
    open(below, path, OFlags::RDONLY | OFlags::DIRECTORY)
}

/// Opens a directory that only the server enters, and makes it if it is missing.
pub(super) fn own_directory(below: impl AsFd, name: &str) -> Result<OwnedFd> {
    match fs::mkdirat(&below, name, Mode::RWXU) {
        Err(Errno::EXIST) => return directory(below, name),
        made => made?,
    }
    let made = directory(&below, name)?;
    // Mostly it has inherited none.
    _ = fs::fremovexattr(&made, "system.posix_acl_default");
    sync(below)?;
    Ok(made)
}

/// [`own_directory`] in the root of a share, with the cause of a refusal.
pub(super) fn own_top(root: &OwnedFd, kind: OwnFile) -> std::result::Result<OwnedFd, GateError> {
    own_directory(root, kind.name()).map_err(|errno| {
        let refusal = OwnPath::from(kind).refusal(root);
        refusal.map_or(GateError::Os(errno), GateError::Refused)
    })
}

/// Puts the names of a directory on disk, as far as the file system does that.
pub(super) fn sync(directory: impl AsFd) -> Result<()> {
    match fs::fsync(directory) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(()),
        done => done,
    }
}

/// None for a name that does not exist.
pub(super) fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Errno::NOENT) => Ok(None),
        other => other.map(Some),
    }
}

pub(super) fn names(directory: impl AsFd) -> Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = entry?.file_name().to_owned();
        if !matches!(name.as_bytes(), b"." | b"..") {
            names.push(name);
        }
    }
    Ok(names)
}

/// Removes a file or a tree, if it is there.
pub(super) fn remove(below: &OwnedFd, name: impl Arg + Copy) -> Result<()> {
    remove_within(below, &name.as_cow_c_str()?, 2 * DEPTH_MAX)
}

fn remove_within(below: &OwnedFd, name: &CStr, depth: usize) -> Result<()> {
    match found(fs::unlinkat(below, name, AtFlags::empty())) {
        Err(Errno::ISDIR) => {}
        done => return done.map(drop),
    }
    let depth = depth.checked_sub(1).ok_or(Errno::LOOP)?;
    // The tree has passed the gate as a whole. A snapshot may hold a copy of a refused directory.
    let inner = open_unchecked(below, name, OFlags::DIRECTORY, Mode::empty());
    let Some(inner) = found(inner)? else {
        return Ok(());
    };
    // A server that is not root cannot empty a read-only directory; any error shows below.
    _ = fs::fchmod(&inner, Mode::RWXU);
    for name in names(&inner)? {
        remove_within(&inner, &name, depth)?;
    }
    found(fs::unlinkat(below, name, AtFlags::REMOVEDIR)).map(drop)
}
