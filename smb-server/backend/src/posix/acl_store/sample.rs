//! Finds out which attributes the files at the top of a directory have their ACLs in.

use std::{
    collections::VecDeque,
    ffi::OsStr,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{self, Dir, FileType},
    io::Errno,
};

use super::{
    super::{errno::error, marker, tree},
    PROTECTED, UNPROTECTED,
};
use crate::{Result, name::MARKER};

/// Files and directories that are examined. A share waits for this when it is first served.
const ENTRIES_MAX: usize = 1000;

/// What the top of a directory shows. Files further down may differ.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AclSample {
    /// A file has `security.NTACL`.
    pub has_protected: bool,
    /// The first file with `user.NTACL`.
    pub unprotected: Option<PathBuf>,
    /// The directory belongs to the user of this process, which is not root.
    pub is_given_away: bool,
}

/// Examines a directory breadth first, and follows no link. `is_enough` ends the search early.
///
/// # Errors
/// The file system fails.
pub fn sample_acls(directory: &Path, is_enough: impl Fn(&AclSample) -> bool) -> Result<AclSample> {
    let root = marker::open(directory)?;
    let top = PathBuf::from(format!("/proc/self/fd/{}", root.as_raw_fd()));
    let (mut sample, mut room) = (AclSample::default(), ENTRIES_MAX);
    let (owner, user) = (marker::stat(&root)?.stx_uid, rustix::process::geteuid());
    sample.is_given_away = !user.is_root() && owner == user.as_raw();
    let mut waiting = VecDeque::from([(PathBuf::from("."), true)]);
    while let Some((path, may_have_entries)) = waiting.pop_front() {
        let has = |name| match fs::lgetxattr(top.join(&path), name, &mut [0; 0]) {
            Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            read => read.map(|_| true),
        };
        let mut examine = || {
            sample.has_protected |= has(PROTECTED)?;
            if sample.unprotected.is_none() && has(UNPROTECTED)? {
                sample.unprotected = Some(directory.join(&path).components().collect());
            }
            if is_enough(&sample) {
                waiting.clear();
            } else if may_have_entries && room > 0 {
                let entries = entries(tree::directory(&root, &path)?, room)?;
                room -= entries.len();
                waiting.extend(entries.into_iter().map(|it| (path.join(it.0), it.1)));
            }
            Ok(())
        };
        match examine() {
            // The entry has changed meanwhile, or this process cannot serve it in any case.
            Ok(()) | Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => {}
            Err(errno) => return Err(error("getxattr", &path.to_string_lossy(), errno)),
        }
    }
    Ok(sample)
}

/// The first names in a directory, and whether each may be a directory.
fn entries(directory: OwnedFd, most: usize) -> Result<Vec<(PathBuf, bool)>, Errno> {
    let mut found = Vec::new();
    for entry in Dir::new(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if found.len() == most {
            break;
        }
        if !matches!(name, b"." | b"..") && !name.starts_with(MARKER.as_bytes()) {
            let may_be = matches!(entry.file_type(), FileType::Directory | FileType::Unknown);
            found.push((OsStr::from_bytes(name).into(), may_be));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_top_of_a_tree_is_examined_and_no_more() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        std::fs::create_dir_all(&deep).unwrap();
        let found = || sample_acls(dir.path(), |_| false).unwrap();
        assert_eq!(found().unprotected, None);
        xattr::set(&deep, UNPROTECTED, b"x").unwrap();
        assert_eq!(found().unprotected, Some(deep));
        for n in 0..ENTRIES_MAX {
            std::fs::write(dir.path().join(n.to_string()), "").unwrap();
        }
        assert_eq!(found().unprotected, None);
    }
}
