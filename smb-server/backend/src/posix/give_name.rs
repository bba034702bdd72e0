//! Gives a file another name that must not exist yet: by the one call of Linux for it, or without
//! that call, where no other file can be replaced either.
//!
//! That no other client gives the same name is the records' business
//! (docs/design/files.md, New names); this room keeps local programs' files safe. A node that dies
//! in the middle leaves both names; who concludes the rename removes the old one.

use std::os::fd::OwnedFd;

use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, RenameFlags},
    io::Errno,
};

use super::stat::STATX;

/// A name in an open directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameInDirectory<'a> {
    pub(super) parent: &'a OwnedFd,
    pub(super) name: &'a [u8],
}

/// Renames; EEXIST when the new name is taken. `in_one_call`: the file system is known to do that.
pub(super) fn rename_to_free(
    from: NameInDirectory<'_>,
    to: NameInDirectory<'_>,
    in_one_call: bool,
) -> Result<(), Errno> {
    if in_one_call {
        match fs::renameat_with(
            from.parent,
            from.name,
            to.parent,
            to.name,
            RenameFlags::NOREPLACE,
        ) {
            // Another file system that is mounted below the root; or a directory that moves below
            // itself, which is found out again.
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {}
            done => return done,
        }
    }
    let stat = fs::statx(from.parent, from.name, AtFlags::SYMLINK_NOFOLLOW, STATX)?;
    if FileType::from_raw_mode(stat.stx_mode.into()) == FileType::Directory {
        return move_directory(from, to);
    }
    match fs::linkat(from.parent, from.name, to.parent, to.name, AtFlags::empty()) {
        Ok(()) => remove_old(from, to),
        Err(Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS | Errno::MLINK | Errno::INVAL) => {
            move_over_own(from, to)
        }
        Err(errno) => Err(errno),
    }
}

/// A directory replaces nothing but an empty directory, by its nature; a look before avoids even
/// that.
fn move_directory(from: NameInDirectory<'_>, to: NameInDirectory<'_>) -> Result<(), Errno> {
    match fs::statx(to.parent, to.name, AtFlags::SYMLINK_NOFOLLOW, STATX) {
        Err(Errno::NOENT) => {}
        Ok(_) => return Err(Errno::EXIST),
        Err(errno) => return Err(errno),
    }
    match fs::renameat(from.parent, from.name, to.parent, to.name) {
        // Another process was faster.
        Err(Errno::NOTDIR | Errno::NOTEMPTY) => Err(Errno::EXIST),
        done => done,
    }
}

fn remove_old(from: NameInDirectory<'_>, to: NameInDirectory<'_>) -> Result<(), Errno> {
    match fs::unlinkat(from.parent, from.name, AtFlags::empty()) {
        // Another process removed it: the file has the new name only.
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => {
            if let Err(again) = fs::unlinkat(to.parent, to.name, AtFlags::empty()) {
                tracing::warn!(%errno, %again, "rename incomplete, the file has both its old and \
                    its new name: remove one of them on disk");
            }
            Err(errno)
        }
    }
}

/// Without links: takes the name with an empty file, and replaces that.
fn move_over_own(from: NameInDirectory<'_>, to: NameInDirectory<'_>) -> Result<(), Errno> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    drop(fs::openat(to.parent, to.name, flags, Mode::empty())?);
    fs::renameat(from.parent, from.name, to.parent, to.name).inspect_err(|_| {
        let _ = fs::unlinkat(to.parent, to.name, AtFlags::empty());
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn rename(dir: &Path, from: &str, to: &str, in_one_call: bool) -> Result<(), Errno> {
        let parent = &fs::open(dir, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty()).unwrap();
        rename_to_free(
            NameInDirectory {
                parent,
                name: from.as_bytes(),
            },
            NameInDirectory {
                parent,
                name: to.as_bytes(),
            },
            in_one_call,
        )
    }

    #[test]
    fn with_and_without_the_call_nothing_is_replaced() {
        for in_one_call in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let at = |name: &str| dir.path().join(name);
            let go = |from, to| rename(dir.path(), from, to, in_one_call);
            std::fs::write(at("file"), b"file").unwrap();
            std::fs::write(at("other"), b"other").unwrap();
            std::fs::create_dir_all(at("dir/below")).unwrap();
            std::fs::create_dir(at("empty")).unwrap();
            for taken in ["other", "dir", "empty"] {
                assert_eq!(go("file", taken), Err(Errno::EXIST), "{taken}");
            }
            for taken in ["other", "file", "empty"] {
                assert_eq!(go("dir", taken), Err(Errno::EXIST), "{taken}");
            }
            assert_eq!(go("none", "new"), Err(Errno::NOENT));
            assert_eq!(
                go("dir", "dir/below/new"),
                Err(Errno::INVAL),
                "below itself"
            );
            go("file", "FILE").unwrap();
            go("dir", "DIR").unwrap();
            let mut names: Vec<_> = std::fs::read_dir(dir.path())
                .unwrap()
                .map(|e| e.unwrap().file_name().into_string().unwrap())
                .collect();
            names.sort();
            assert_eq!(names, ["DIR", "FILE", "empty", "other"]);
            assert_eq!(std::fs::read(at("FILE")).unwrap(), b"file");
            assert!(at("DIR/below").exists());
        }
    }

    #[test]
    fn without_links_an_empty_file_takes_the_name_first() {
        let dir = tempfile::tempdir().unwrap();
        let parent = &fs::open(
            dir.path(),
            OFlags::RDONLY | OFlags::DIRECTORY,
            Mode::empty(),
        )
        .unwrap();
        let place = |name: &'static str| NameInDirectory {
            parent,
            name: name.as_bytes(),
        };
        std::fs::write(dir.path().join("a"), b"a").unwrap();
        std::fs::write(dir.path().join("b"), b"b").unwrap();
        assert_eq!(move_over_own(place("a"), place("b")), Err(Errno::EXIST));
        assert_eq!(move_over_own(place("none"), place("c")), Err(Errno::NOENT));
        assert!(!dir.path().join("c").exists());
        move_over_own(place("a"), place("c")).unwrap();
        assert_eq!(std::fs::read(dir.path().join("c")).unwrap(), b"a");
        assert_eq!(std::fs::read(dir.path().join("b")).unwrap(), b"b");
    }
}
