//! The way to a path: what is kept about the rights to each directory on it, where links lead, and
//! what is at its end.

use std::{
    os::fd::{AsFd, AsRawFd, OwnedFd},
    sync::Arc,
};

use rustix::{
    fs::{self, AtFlags, OFlags, Statx},
    io::Errno,
};

use super::{
    PosixBackend,
    file::PosixFile,
    mapped_names::shown_path,
    node::Node,
    resolve::{Resolved, find_in, open_entry, open_listable_straight, open_straight},
    stat::{STATX, is_symlink},
};
use crate::{BackendError, BackendFile, FileKind, Metadata, RelPath, Result, Security, Walk};

/// How often a path is followed while its file keeps being replaced.
const LOOKUPS_MAX: usize = 32;

/// The directories on the way to a path, the root first.
fn above(path: &RelPath) -> Vec<RelPath> {
    let mut directories: Vec<_> = std::iter::successors(path.parent(), RelPath::parent).collect();
    directories.reverse();
    directories
}

/// The directory that no symbolic link on a path can leave.
fn root_of_resolution(path: &RelPath) -> Result<RelPath> {
    let mut names = path.components().take(path.root_depth());
    let top = names.try_fold(RelPath::root(), |above, name| above.join_again(name));
    top.map_err(|error| BackendError::from_path(error, path.as_str()))
}

impl PosixBackend {
    /// What is kept about the rights to the directories on the way to a path.
    pub(super) fn directories_on_the_way(&self, path: &RelPath) -> Result<Vec<Security>> {
        Ok(self.walk_with_links(path)?.on_the_way)
    }

    fn walk_with_links(&self, path: &RelPath) -> Result<Walk> {
        self.shared.check_not_reserved(path)?;
        // A link leads there by another way: the directories on that one count, too.
        // What is not there yet is going to be where its directory is.
        let mut real = self.real_path(path)?;
        if let (None, Some(parent), Some(name)) = (&real, path.parent(), path.file_name()) {
            real = (self.real_path(&parent)?).and_then(|parent| parent.join_again(name).ok());
        }
        let mut directories = if real.as_ref() == Some(path) {
            above(path)
        } else {
            self.spelled_above(path)?
        };
        let parent = directories.last().cloned();
        if let Some(real) = real.filter(|real| real != path) {
            self.shared.check_not_reserved(&real)?;
            directories.extend(
                above(&real)
                    .into_iter()
                    .filter(|directory| !path.starts_with(directory)),
            );
        }
        self.walk_through(path, parent.as_ref(), &directories)
    }

    /// The directories on the way to a path as they are spelled on disk, the root first.
    fn spelled_above(&self, path: &RelPath) -> Result<Vec<RelPath>> {
        match path.parent().map(|parent| self.spelled(&parent)) {
            Some(Ok(parent)) => Ok([above(&parent), vec![parent]].concat()),
            Some(Err(BackendError::NotFound { .. })) => Err(BackendError::ParentNotFound {
                path: path.as_str().to_owned(),
            }),
            Some(Err(error)) => Err(error),
            None => Ok(Vec::new()),
        }
    }

    /// The walk along a path that is spelled otherwise than on disk, or has a link.
    fn walk_slowly(&self, path: &RelPath) -> Result<Walk> {
        if !path.is_no_follow() {
            return self.walk_with_links(path);
        }
        let (end, spelled) = match (self.node(path), path.parent()) {
            (Err(BackendError::NotFound { .. }), Some(parent)) => (None, self.spelled(&parent)?),
            (found, _) => found.map(|(node, spelled)| (Some(node), spelled))?,
        };
        self.shared.check_not_reserved(&spelled)?;
        let mut directories = above(&spelled);
        directories.extend(end.is_none().then(|| spelled.clone()));
        let parent = directories.last().cloned();
        directories.extend(self.above_linked_root(&spelled)?);
        let mut walk = self.walk_through(path, parent.as_ref(), &directories)?;
        walk.is_missing = end.is_none();
        if let Some(node) = end {
            let stat = node.statx()?;
            (walk.end, walk.directory) = (Some(self.opened(node, &stat, &spelled)?), None);
        }
        Ok(walk)
    }

    /// If the root of resolution of a path is a link: the directories above its target.
    fn above_linked_root(&self, path: &RelPath) -> Result<Vec<RelPath>> {
        let top = root_of_resolution(path)?;
        let real = self.real_path(&top)?.filter(|real| *real != top);
        let Some(real) = real else {
            return Ok(Vec::new());
        };
        self.shared.check_not_reserved(&real)?;
        Ok(above(&real))
    }

    /// The path of a file after every link below the root of resolution is followed.
    pub(super) fn path_behind_links(&self, path: &RelPath) -> Result<RelPath> {
        let top = root_of_resolution(path)?;
        let real = self.follow(&path.clone().no_follow(false))?;
        let real_top = self.real_path(&top)?;
        let below = real.zip(real_top).and_then(|(real, top)| real.within(&top));
        let real = below.and_then(|below| below.looked_up_like(path).below(&top).ok());
        real.ok_or_else(|| BackendError::NameInvalid {
            path: path.as_str().to_owned(),
        })
    }

    /// The same with what is there. The usual path has no link and is spelled as on disk: then each
    /// of its names is looked up once, which is a round trip on network file systems.
    pub(super) fn walk_straight(&self, path: &RelPath) -> Result<Walk> {
        let Some((on_the_way, directory, stat)) = self.descend(path) else {
            return self.walk_slowly(path);
        };
        let mut walk = Walk {
            on_the_way,
            end: None,
            is_missing: false,
            directory: None,
        };
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            walk.end = Some(self.opened(directory, &stat, path)?);
            return Ok(walk);
        };
        let open = if path.names_link_itself() {
            open_entry
        } else {
            open_straight
        };
        match open(directory.fd.as_fd(), name) {
            Ok(fd) => {
                let node = self.shared.node(fd, path.as_str(), false);
                let Ok(stat) = node.statx() else {
                    return self.walk_slowly(path);
                };
                walk.end = Some(self.opened(node, &stat, path)?);
            }
            Err(Errno::NOENT) => match self.respell_in(&directory, &parent, name) {
                Some(Resolved::Missing(_)) => {
                    walk.is_missing = true;
                    walk.directory = Some(Arc::new(PosixFile::new(
                        self.shared.clone(),
                        directory,
                        &stat,
                    )?));
                }
                // In this spelling its directory need not be read again.
                Some(Resolved::Found(found)) => return self.walk_slowly(&found),
                None => return self.walk_slowly(path),
            },
            Err(_) => return self.walk_slowly(path),
        }
        Ok(walk)
    }

    /// Opens each directory on the way from the one before: gives their rights, and the last one.
    /// None if one is a link, spelled otherwise, or in trouble.
    fn descend(&self, path: &RelPath) -> Option<(Vec<Security>, Node, Statx)> {
        let mut node = self.shared.root_node(false);
        let (mut stat, mut on_the_way) = (node.statx().ok()?, Vec::new());
        for directory in above(path) {
            if !directory.is_root() {
                node = self.directory_in(&node, &directory)?;
                stat = node.statx().ok()?;
            }
            let security = node.security_of(&stat, self.shared.descriptors.xattr());
            on_the_way.push(security.ok().filter(|of| of.kind == FileKind::Directory)?);
        }
        Some((on_the_way, node, stat))
    }

    /// Opens a directory from its parent. None if it is a link, spelled otherwise, or in trouble.
    fn directory_in(&self, parent: &Node, path: &RelPath) -> Option<Node> {
        // See `directory`.
        let readable = self.shared.capabilities.silent_close;
        let open = if readable {
            open_listable_straight
        } else {
            open_straight
        };
        let fd = open(parent.fd.as_fd(), path.file_name()?).ok()?;
        Some(self.shared.node(fd, path.as_str(), readable))
    }

    /// Looks for a name that was not found in its directory in this spelling.
    fn respell_in(&self, directory: &Node, parent: &RelPath, name: &str) -> Option<Resolved> {
        let own;
        let listable = if directory.readable {
            directory.fd.as_fd()
        } else {
            own = open_listable_straight(directory.fd.as_fd(), "").ok()?;
            own.as_fd()
        };
        match find_in(listable, &self.shared.names, parent, name).ok()? {
            Some(spelling) => parent.join_again(&spelling).ok().map(Resolved::Found),
            None => Some(Resolved::Missing(parent.clone())),
        }
    }

    /// Reads the rights to directories that lead to a path, its own ones first.
    fn walk_through(
        &self,
        path: &RelPath,
        parent: Option<&RelPath>,
        directories: &[RelPath],
    ) -> Result<Walk> {
        let missing = || BackendError::ParentNotFound {
            path: path.as_str().to_owned(),
        };
        let mut walk = Walk {
            on_the_way: Vec::with_capacity(directories.len()),
            end: None,
            is_missing: false,
            directory: None,
        };
        let mut last: Option<(&RelPath, Node)> = None;
        for directory in directories {
            let above = last.take().filter(|(it, _)| {
                directory
                    .parent()
                    .is_some_and(|own| own.as_str() == it.as_str())
            });
            let near = above.and_then(|(_, node)| self.directory_in(&node, directory));
            let node = match near.map_or_else(|| self.directory(directory), Ok) {
                Err(BackendError::NotFound { .. }) => return Err(missing()),
                node => node?,
            };
            let stat = node.statx()?;
            if is_symlink(&stat) {
                let path = path.as_str().to_owned();
                return Err(BackendError::Escapes { path });
            }
            let security = node.security_of(&stat, self.shared.descriptors.xattr())?;
            if security.kind != FileKind::Directory {
                return Err(missing());
            }
            walk.on_the_way.push(security);
            if parent == Some(directory) {
                walk.directory = Some(Arc::new(PosixFile::new(self.shared.clone(), node, &stat)?));
            } else {
                last = Some((directory, node));
            }
        }
        Ok(walk)
    }

    /// A directory to be asked about. One that is open for reading answers sooner. To open it so is
    /// one more message on file systems of other machines, which hear of each close, too.
    fn directory(&self, path: &RelPath) -> Result<Node> {
        if !path.is_root() && self.shared.capabilities.silent_close {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY;
            if let Ok(fd) = self.open_path(path, flags) {
                return Ok(self.shared.node(fd, path.as_str(), true));
            }
        }
        self.node(path).map(|(node, _)| node)
    }

    /// The metadata of an open file, if this very path leads to it: no descriptor is needed to see
    /// that. Whatever else is there is looked up as any name.
    pub(super) fn seen_again(&self, path: &RelPath, file: &PosixFile) -> Option<Metadata> {
        // A link may lead out of the share by now, where nothing is this file.
        let flags = if path.is_root() {
            AtFlags::EMPTY_PATH
        } else if path.names_link_itself() {
            AtFlags::NO_AUTOMOUNT | AtFlags::SYMLINK_NOFOLLOW
        } else {
            AtFlags::NO_AUTOMOUNT
        };
        let stat = fs::statx(&self.shared.root, path.as_str(), flags, STATX).ok()?;
        if file.node.key_of(&stat) != file.key() {
            return None;
        }
        // A file system that goes by paths, as many of FUSE do, knows a descriptor no longer when
        // the name is gone that it was opened by.
        let attributes = file.node.dosattrib_at(&stat).ok()?;
        file.node.metadata_of(&stat, attributes).ok()
    }

    /// Where a path leads when every link on it is followed; None when it is not there.
    ///
    /// # Errors
    /// It leads to a name that clients cannot use, such as the directory of the snapshots.
    fn real_path(&self, path: &RelPath) -> Result<Option<RelPath>> {
        // Mostly there is no link, which the kernel says at once.
        if path.is_root() || open_straight(self.shared.root.as_fd(), path.as_str()).is_ok() {
            return Ok(Some(path.clone()));
        }
        let Ok(real) = self.follow(path) else {
            return Ok(None);
        };
        real.map(Some).ok_or_else(|| BackendError::NameInvalid {
            path: path.as_str().to_owned(),
        })
    }

    /// The path without links of the file that a path leads to; None if clients cannot use it.
    ///
    /// The kernel tells where an open file is now. If the file was renamed or deleted since it was
    /// opened, that is not where the path leads, so two lookups have to agree.
    fn follow(&self, path: &RelPath) -> Result<Option<RelPath>> {
        let mut last = None;
        for _ in 0..LOOKUPS_MAX {
            let (node, spelled) = self.node(path)?;
            let real = self.path_of(&node);
            if (real.as_ref()).is_some_and(|real| real.as_str() == spelled.as_str()) {
                return Ok(real);
            }
            let seen = (node.key_of(&node.statx()?), real);
            if last.as_ref() == Some(&seen) {
                return Ok(seen.1);
            }
            last = Some(seen);
        }
        // The name has lost its file each time.
        let path = path.as_str().to_owned();
        Err(BackendError::NotFound { path })
    }

    pub(super) fn path_of(&self, node: &Node) -> Option<RelPath> {
        let shown = |fd: &OwnedFd| {
            fs::readlinkat(
                fs::CWD,
                format!("/proc/self/fd/{}", fd.as_raw_fd()),
                Vec::new(),
            )
            .ok()
        };
        let (root, real) = (shown(&self.shared.root)?, shown(&node.fd)?);
        let (root, real) = (shown_path(root.to_bytes()), shown_path(real.to_bytes()));
        if real == root {
            return Some(RelPath::root());
        }
        let below = real
            .strip_prefix(root.trim_end_matches('/'))?
            .strip_prefix('/')?;
        RelPath::from_components(below.split('/')).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::{Backend, OpenHow, Want};

    fn p(path: &str) -> RelPath {
        RelPath::parse_smb(path).unwrap()
    }

    #[test]
    fn lookups_grow_no_faster_than_the_depth_of_a_path() {
        use crate::posix::resolve::LOOKUPS;
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("dir/".repeat(41))).unwrap();
        let backend = PosixBackend::open_root(dir.path()).unwrap();
        for name in ["dir\\", "DIR\\"] {
            for (end, is_reached) in [("dir", true), ("new", true), ("missing\\new", false)] {
                let [short, long] = [10, 40].map(|depth| {
                    let (path, passed) = (
                        p(&(name.repeat(depth) + end)),
                        is_reached.then_some(depth + 1),
                    );
                    LOOKUPS.set(0);
                    assert_eq!(
                        backend.security_on_the_way(&path).ok().map(|it| it.len()),
                        passed
                    );
                    let walk = backend.walk(&path.no_follow(true));
                    assert_eq!(walk.ok().map(|it| it.on_the_way.len()), passed);
                    LOOKUPS.get()
                });
                assert!(long < 5 * short, "{name}{end}: {short} and {long} lookups");
            }
        }
    }

    #[test]
    fn what_is_met_on_a_straight_way_is_open_already() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("d")).unwrap();
        std::fs::write(dir.path().join("d/f"), "abc").unwrap();
        symlink("d", dir.path().join("way in")).unwrap();
        symlink("d/f", dir.path().join("link")).unwrap();
        symlink("/etc", dir.path().join("out")).unwrap();
        let b = PosixBackend::open_root(dir.path()).unwrap();
        for path in ["", "d", "d\\f"] {
            let walk = b.walk(&p(path)).unwrap();
            let (end, entry) = (walk.end.unwrap(), b.lookup(&p(path)).unwrap());
            assert_eq!(end.file.key(), entry.metadata.key);
            assert_eq!((end.metadata, end.path), (entry.metadata, entry.path));
            assert_eq!(walk.on_the_way, b.security_on_the_way(&p(path)).unwrap());
        }
        // These are looked up, with all that this brings.
        for path in ["D\\F", "d\\F", "way in\\f", "link", "LINK", "d\\new", "out"] {
            let walk = b.walk(&p(path)).unwrap();
            assert!(walk.end.is_none(), "{path}");
            assert_eq!(walk.on_the_way, b.security_on_the_way(&p(path)).unwrap());
        }
        assert!(b.walk(&p("out\\passwd")).is_err());
        symlink("nowhere", dir.path().join("d/dangling")).unwrap();
        for (path, is_missing) in [
            ("new", true),
            ("d\\new", true),
            ("d\\F", false),
            ("d\\dangling", false),
            ("D\\new", false),
            ("way in\\new", false),
        ] {
            assert_eq!(b.walk(&p(path)).unwrap().is_missing, is_missing, "{path}");
        }
        for missing in ["d\\new", "D\\new", "way in\\new"] {
            let directory = b.walk(&p(missing)).unwrap().directory.unwrap();
            assert_eq!(directory.key(), b.lookup(&p("d")).unwrap().metadata.key);
        }
    }

    #[test]
    fn a_link_does_not_lead_into_the_snapshots() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = dir.path().join(".holdfast-volume.snapshots/monday");
        std::fs::create_dir_all(&snapshot).unwrap();
        std::fs::write(snapshot.join("f"), "abc").unwrap();
        symlink(".holdfast-volume.snapshots/monday", dir.path().join("link")).unwrap();
        symlink(".", dir.path().join("here")).unwrap();
        let b = PosixBackend::open_root(dir.path()).unwrap();
        for path in ["link", "LINK\\f", "link\\new", "here\\link\\f"] {
            let refused = b.walk(&p(path)).map(drop);
            assert!(
                matches!(refused, Err(BackendError::NameInvalid { .. })),
                "{path}"
            );
        }
        assert!(b.walk(&p("here")).is_ok() && b.walk(&p("here\\new")).is_ok());
    }

    #[test]
    fn a_link_does_not_lead_to_where_its_file_is_moved_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        let (name, aside) = (
            dir.path().join("f"),
            dir.path().join(crate::name::SET_ASIDE),
        );
        std::fs::create_dir(&aside).unwrap();
        symlink(".", dir.path().join("here")).unwrap();
        let b = PosixBackend::open_root(dir.path()).unwrap();
        let deleter = std::thread::spawn(move || {
            for number in 0..2000 {
                std::fs::write(&name, "").unwrap();
                std::fs::rename(&name, aside.join(number.to_string())).unwrap();
            }
        });
        while !deleter.is_finished() {
            match b.path_behind_links(&p("here\\f")) {
                Err(BackendError::NotFound { .. }) => {}
                found => assert_eq!(found.unwrap().as_str(), "f"),
            }
        }
    }

    #[test]
    fn the_root_is_not_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let b = PosixBackend::open_root(dir.path()).unwrap();
        for want in [Want::PATH_ONLY, Want::READ] {
            let root = b.open(&p(""), &OpenHow::existing(want)).unwrap().file;
            let root = root.as_any().downcast_ref::<PosixFile>().unwrap();
            assert!(Arc::ptr_eq(&root.node.fd, &b.shared.root));
            assert_eq!(
                root.names().is_ok(),
                want.read,
                "listed only by who wants it"
            );
        }
    }
}
