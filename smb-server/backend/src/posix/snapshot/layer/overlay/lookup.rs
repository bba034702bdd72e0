//! Finds names in the merged tree, and follows symbolic links there. Changes nothing.
//!
//! A name of the snapshot is valid until its `name` entry has left its directory in `changed`. From
//! then on, only the copy of the parent directory decides what has that name.

use std::{
    collections::BTreeSet,
    os::fd::{AsFd as _, OwnedFd},
    sync::Arc,
};

use aws_lc_rs::digest::{SHA256, digest};
use rustix::{
    fs::{self, AtFlags, FileType, Mode, OFlags, Statx},
    io::Errno,
};

use super::{CHANGED, COPY, NAME, ORIGIN, Overlay};
use crate::{
    BackendError, FileKey, FileKind, Metadata, RelPath, Result, Security,
    name::{self, SET_ASIDE},
    posix::{
        PosixBackend,
        errno::error,
        mapped_names::shown,
        node::Node,
        resolve::{find_in, for_each_name, open_beneath},
        stat::kind_of,
        tree,
    },
};

/// Most symbolic links on one path, as in Linux.
const LINKS_MAX: usize = 40;

/// A file, directory or symbolic link, as it was at one moment.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) key: FileKey,
    /// Its path in the snapshot; None if it was created in the layer.
    pub(super) origin: Option<RelPath>,
    /// The path of `node` in the layer's directory; None while it is unchanged.
    pub(super) at: Option<RelPath>,
    pub(super) node: Node,
    pub(super) stat: Statx,
}

/// An entry of a directory.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) name: String,
    pub(super) item: Arc<Item>,
    /// The name is still that of the snapshot.
    pub(super) is_inherited: bool,
}

/// Where a path leads, without following its last name.
#[derive(Debug)]
pub(super) struct Place {
    /// The path as spelled on disk.
    pub(super) path: RelPath,
    /// The directories that the path names, the root first.
    pub(super) directories: Vec<Arc<Item>>,
    /// The directories above the entry after links are followed, the root first.
    pub(super) parents: Vec<Step>,
    pub(super) entry: Option<Step>,
    pub(super) has_link: bool,
    /// How many of `parents` no link can leave: they end at the root of resolution.
    pub(super) floor: usize,
}

impl Item {
    pub(super) fn kind(&self) -> FileKind {
        kind_of(&self.stat)
    }

    pub(super) fn is_link(&self) -> bool {
        FileType::from_raw_mode(self.stat.stx_mode.into()) == FileType::Symlink
    }

    /// The path and the key by which the layer's backend knows a changed item.
    pub(super) fn in_layer(&self) -> (RelPath, FileKey) {
        let at = self.at.clone().expect("the item was copied up");
        (at, self.node.key_of(&self.stat))
    }

    pub(super) fn metadata(&self) -> Result<Metadata> {
        let mut metadata = self.node.metadata_of(&self.stat, self.node.dosattrib())?;
        metadata.key = self.key;
        metadata.links = self.links(metadata.links, self.at.is_some());
        Ok(metadata)
    }

    /// The number of names that clients see. A copy has one more, and each name of a hard link in
    /// the snapshot is a separate file.
    pub(super) fn links(&self, on_disk: u32, is_copy: bool) -> u32 {
        match (&self.origin, self.kind()) {
            (Some(_), FileKind::File) if is_copy => on_disk.saturating_sub(1),
            (Some(_), _) => 1,
            (None, _) => on_disk,
        }
    }
}

/// Identifies an entry of the snapshot by its path: ceph-fuse gives the files of a snapshot other
/// inode numbers on each mount.
fn id_of(origin: &RelPath) -> u128 {
    let hash = digest(&SHA256, origin.as_str().as_bytes());
    u128::from_be_bytes(*hash.as_ref().first_chunk().expect("32 bytes"))
}

/// The name of an entry's directory in `changed`.
pub(super) fn directory_of(origin: &RelPath) -> String {
    format!("{:032x}", id_of(origin))
}

fn copy_path(origin: &RelPath) -> RelPath {
    let path = RelPath::from_components([CHANGED, &directory_of(origin), COPY]);
    path.expect("plain names").exact(true)
}

/// Opens an entry itself, even a link. None: it is missing or a special file.
fn open_entry(
    backend: &PosixBackend,
    below: &OwnedFd,
    path: &str,
    shown_as: &str,
) -> Result<Option<(Node, Statx)>> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW;
    let node = match open_beneath(below.as_fd(), path, flags, Mode::empty()) {
        Ok(fd) => backend.shared.node(fd, shown_as, false),
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(error("openat2", shown_as, errno)),
    };
    let stat = node.statx()?;
    let is_shown = matches!(
        FileType::from_raw_mode(stat.stx_mode.into()),
        FileType::RegularFile | FileType::Directory | FileType::Symlink
    );
    Ok(is_shown.then_some((node, stat)))
}

fn listable(below: &OwnedFd, path: &str) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    open_beneath(below.as_fd(), path, flags, Mode::empty()).map_err(|e| error("open", path, e))
}

fn names_in(directory: &OwnedFd, path: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let has_duplicates = for_each_name(directory.as_fd(), path, |name, kind| {
        use FileType::{Directory, RegularFile, Symlink, Unknown};
        if matches!(kind, RegularFile | Directory | Symlink | Unknown) {
            names.push(name.to_owned());
        }
        true
    })?;
    if has_duplicates {
        names.sort_unstable();
        names.dedup();
    }
    Ok(names)
}

impl Overlay {
    /// An entry of the snapshot: in the snapshot itself, or its copy at `at`.
    fn open_inherited(&self, origin: &RelPath, at: Option<RelPath>) -> Result<Option<Arc<Item>>> {
        let (backend, path) = at
            .as_ref()
            .map_or((&self.lower, origin), |at| (&self.upper, at));
        let found = open_entry(
            backend,
            &backend.shared.root,
            path.as_str(),
            origin.as_str(),
        )?;
        let id = id_of(origin);
        let half = |bits| u64::try_from(bits & u128::from(u64::MAX)).expect("64 bits");
        Ok(found.map(|(node, stat)| {
            Arc::new(Item {
                key: FileKey::new(self.volume, half(id >> 64), half(id)),
                origin: Some(origin.clone()),
                at,
                node,
                stat,
            })
        }))
    }

    /// The copy of an entry of the snapshot, if it has one.
    pub(super) fn copy_of(&self, origin: &RelPath) -> Result<Option<Arc<Item>>> {
        self.open_inherited(origin, Some(copy_path(origin)))
    }

    /// The present state of an entry of the snapshot, whatever its name is now.
    fn inherited(&self, origin: &RelPath) -> Result<Option<Arc<Item>>> {
        match self.copy_of(origin)? {
            None => self.open_inherited(origin, None),
            copy => Ok(copy),
        }
    }

    /// An entry that the snapshot must have. Its absence is corruption, not a deleted file.
    fn required(&self, origin: &RelPath) -> Result<Arc<Item>> {
        let lost = || error("finding a file in the snapshot", origin.as_str(), Errno::IO);
        self.inherited(origin)?.ok_or_else(lost)
    }

    /// The directory in the layer with the changed names of a directory, if it has one by now.
    fn changes_of(&self, directory: &Arc<Item>) -> Result<Option<Arc<Item>>> {
        match (&directory.at, &directory.origin) {
            (None, Some(origin)) => self.copy_of(origin),
            _ => Ok(Some(Arc::clone(directory))),
        }
    }

    fn has_inherited_name(&self, origin: &RelPath) -> Result<bool> {
        let name = format!("{CHANGED}/{}/{NAME}", directory_of(origin));
        let stat = fs::statat(&self.upper.shared.root, name, AtFlags::SYMLINK_NOFOLLOW);
        let found = tree::found(stat).map_err(|e| error("stat", origin.as_str(), e))?;
        Ok(found.is_some())
    }

    /// The entry with exactly this name.
    pub(super) fn look(&self, directory: &Arc<Item>, name: &str) -> Result<Option<Step>> {
        if name == SET_ASIDE && directory.origin.as_ref().is_some_and(RelPath::is_root) {
            return self.look_in_layer(&self.upper.shared.root, RelPath::of_set_aside());
        }
        if !name::is_speakable(name) || self.upper.shared.is_reserved(name) {
            return Ok(None);
        }
        if let Some(origin) = directory
            .origin
            .as_ref()
            .and_then(|above| above.join(name).ok())
            && let Some(item) = self.inherited(&origin)?
            && (item.at.is_none() || self.has_inherited_name(&origin)?)
        {
            return Ok(Some(Step {
                name: name.to_owned(),
                item,
                is_inherited: true,
            }));
        }
        let Some(changes) = self.changes_of(directory)? else {
            return Ok(None);
        };
        let at = changes.in_layer().0.join(name);
        let at = at.map_err(|error| BackendError::from_path(error, name))?;
        self.look_in_layer(&changes.node.fd, at)
    }

    fn look_in_layer(&self, directory: &OwnedFd, at: RelPath) -> Result<Option<Step>> {
        let name = at.file_name().unwrap_or_default().to_owned();
        let read = || match open_entry(&self.upper, directory, &name, &name)? {
            Some((node, stat)) => Ok(Some((node.xattr(ORIGIN)?, node, stat))),
            None => Ok(None),
        };
        let found: Result<_> = read();
        let item = match found {
            // Another node has just removed it.
            Err(error) if error.is_stale() => return Ok(None),
            Err(error) => return Err(error),
            Ok(None) => return Ok(None),
            Ok(Some((Some(origin), node, _))) => {
                let origin = str::from_utf8(&origin).ok();
                let origin = origin.and_then(|path| RelPath::from_components(path.split('/')).ok());
                self.required(&origin.ok_or_else(|| node.error("reading a layer", Errno::IO))?)?
            }
            Ok(Some((None, node, stat))) => Arc::new(Item {
                key: node.key_of(&stat),
                origin: None,
                at: Some(at.exact(true)),
                node,
                stat,
            }),
        };
        Ok(Some(Step {
            name,
            item,
            is_inherited: false,
        }))
    }

    /// The entry with this name in another spelling, or with this short name.
    fn respell(&self, directory: &Arc<Item>, above: &RelPath, name: &str) -> Result<Option<Step>> {
        let mut spellings = Vec::new();
        if let Some(origin) = &directory.origin {
            let (lower, path) = (&self.lower.shared, origin.as_str());
            let fd = listable(&lower.root, path)?;
            spellings.extend(find_in(fd.as_fd(), &lower.names, above, name)?);
        }
        if let Some(changes) = self.changes_of(directory)? {
            let fd = listable(&changes.node.fd, "")?;
            spellings.extend(find_in(fd.as_fd(), &self.upper.shared.names, above, name)?);
        }
        let rank = |other: &String| (!name::eq_ignore_case(other, name), other.clone());
        let Some(first) = spellings.into_iter().min_by_key(rank) else {
            return Ok(None);
        };
        if let Some(step) = self.look(directory, &first)? {
            return Ok(Some(step));
        }
        // That spelling is deleted, and the snapshot may have another.
        let fits = |other: &String| {
            name::eq_ignore_case(other, name)
                || (name::may_be_short(name) && name::short_name(other).eq_ignore_ascii_case(name))
        };
        let other = self
            .names_of(directory)?
            .into_iter()
            .filter(fits)
            .min_by_key(rank);
        other.map_or(Ok(None), |other| self.look(directory, &other))
    }

    /// The names in a directory.
    pub(super) fn names_of(&self, directory: &Arc<Item>) -> Result<Vec<String>> {
        let (path, mut names) = (&directory.node.path, BTreeSet::new());
        let changes = self.changes_of(directory)?;
        if let Some(above) = &directory.origin {
            // Without a copy of the directory, none of its names has changed.
            let mut changed = BTreeSet::new();
            if changes.is_some() {
                changed.extend(names_in(
                    &listable(&self.upper.shared.root, CHANGED)?,
                    path,
                )?);
            }
            for name in names_in(&listable(&self.lower.shared.root, above.as_str())?, path)? {
                let Ok(origin) = above.join(&name) else {
                    continue;
                };
                if !changed.contains(&directory_of(&origin)) || self.has_inherited_name(&origin)? {
                    names.insert(name);
                }
            }
        }
        // Last, so that a name that moves here in the meantime is not missed.
        if let Some(changes) = changes {
            names.extend(names_in(&listable(&changes.node.fd, "")?, path)?);
        }
        names.retain(|name| !self.upper.shared.is_reserved(name));
        Ok(names.into_iter().collect())
    }

    /// Goes from the last directory of `chain` to an entry of it, or to the target of that link.
    /// False: the link leads nowhere. The first `floor` directories of `chain` cannot be left.
    fn enter(
        &self,
        chain: &mut Vec<Step>,
        floor: usize,
        step: Step,
        links: &mut usize,
    ) -> Result<bool> {
        if !step.item.is_link() {
            chain.push(step);
            return Ok(true);
        }
        let node = &step.item.node;
        let escapes = || BackendError::Escapes {
            path: node.path.clone(),
        };
        let target = fs::readlinkat(&node.fd, "", Vec::new());
        let target = target.map_err(|e| node.error("readlink", e))?;
        *links += 1;
        if *links > LINKS_MAX || target.as_bytes().starts_with(b"/") {
            return Err(escapes());
        }
        for raw in target.as_bytes().split(|byte| *byte == b'/') {
            let here = Arc::clone(&chain.last().ok_or_else(escapes)?.item);
            let name = shown(raw);
            match &*name {
                _ if here.kind() != FileKind::Directory || name::is_marker(&name) => {
                    return Ok(false);
                }
                "" | "." => {}
                ".." if chain.len() <= floor => return Err(escapes()),
                ".." => drop(chain.pop()),
                name => {
                    let Some(next) = self.look(&here, name)? else {
                        return Ok(false);
                    };
                    if !self.enter(chain, floor, next, links)? {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Finds the directory of a path, and its last name there.
    pub(super) fn locate(&self, path: &RelPath) -> Result<Place> {
        self.upper.shared.check_not_reserved(path)?;
        let missing = || BackendError::ParentNotFound {
            path: path.as_str().to_owned(),
        };
        let mut place = Place {
            path: RelPath::root().looked_up_like(path),
            directories: Vec::new(),
            parents: Vec::new(),
            entry: Some(Step {
                name: String::new(),
                item: self.required(&RelPath::root())?,
                is_inherited: false,
            }),
            has_link: false,
            floor: 1,
        };
        let mut links = 0;
        for (depth, name) in path.components().enumerate() {
            let step = place.entry.take().ok_or_else(missing)?;
            if step.item.is_link() && place.path.names_link_itself() {
                let path = path.as_str().to_owned();
                return Err(BackendError::Escapes { path });
            }
            let is_there = self.enter(&mut place.parents, place.floor, step, &mut links)?;
            if depth == path.root_depth() {
                place.floor = place.parents.len();
            }
            let directory = place.parents.last().map(|step| Arc::clone(&step.item));
            let directory = directory.filter(|item| is_there && item.kind() == FileKind::Directory);
            let directory = directory.ok_or_else(missing)?;
            place.entry = match self.look(&directory, name)? {
                None if !path.is_exact() => self.respell(&directory, &place.path, name)?,
                found => found,
            };
            let entry = place.entry.as_ref();
            place.has_link |= entry.is_some_and(|step| step.item.is_link());
            let spelled = place.path.join_again(entry.map_or(name, |step| &step.name));
            place.path = spelled.map_err(|error| BackendError::from_path(error, path.as_str()))?;
            place.directories.push(directory);
        }
        Ok(place)
    }

    /// The entries from the root to the target of a place; None if it is missing.
    pub(super) fn follow(&self, place: &Place) -> Result<Option<Vec<Step>>> {
        let Some(step) = place.entry.clone() else {
            return Ok(None);
        };
        let mut chain = place.parents.clone();
        if place.path.names_link_itself() {
            chain.push(step);
            return Ok(Some(chain));
        }
        Ok(self
            .enter(&mut chain, place.floor, step, &mut 0)?
            .then_some(chain))
    }

    /// The file or directory at a place, or behind the link there.
    pub(super) fn target(&self, place: &Place) -> Result<Option<Arc<Item>>> {
        let last = self.follow(place)?.and_then(|mut chain| chain.pop());
        Ok(last.map(|step| step.item))
    }

    /// The entries from the root to the target of a path, which must exist.
    pub(super) fn chain_to(&self, path: &RelPath) -> Result<Vec<Step>> {
        self.follow(&self.locate(path)?)?
            .ok_or_else(|| not_found(path))
    }

    /// The file or directory at a path, and the path as spelled on disk.
    pub(super) fn find(&self, path: &RelPath) -> Result<(Arc<Item>, RelPath)> {
        let place = self.locate(path)?;
        let item = self.target(&place)?.ok_or_else(|| not_found(path))?;
        Ok((item, place.path))
    }

    /// What a listing shows for an entry of the last directory of `chain`: links to nowhere or out
    /// of the share do not exist for clients.
    pub(super) fn listed(&self, mut chain: Vec<Step>, step: Step) -> Result<Option<Arc<Item>>> {
        match self.enter(&mut chain, 1, step, &mut 0) {
            Ok(true) => Ok(chain.pop().map(|step| step.item)),
            Ok(false) | Err(BackendError::Escapes { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn security_of(&self, item: &Item) -> Result<Security> {
        let xattr = self.upper.shared.descriptors.xattr();
        Ok(Security {
            key: item.key,
            ..item.node.security_of(&item.stat, xattr)?
        })
    }
}

pub(super) fn not_found(path: &RelPath) -> BackendError {
    BackendError::NotFound {
        path: path.as_str().to_owned(),
    }
}
