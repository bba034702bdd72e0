//! Changes that other programs of this machine make below a share's root, by path.
//!
//! The kernel marks single directories, so a watched tree has a mark on each of its own. Keeps no
//! file open: the file system can be unmounted.

mod fanotify;
mod inotify;
mod queue;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    os::fd::{AsFd as _, AsRawFd, OwnedFd, RawFd},
    sync::{Arc, Weak},
};

use rustix::fs::{FileType, OFlags};

use self::{
    inotify::Inotify,
    queue::{Event, Located, MarkId, Queue},
};
use super::{PosixBackend, mapped_names::shown, resolve::for_each_raw, shared::Shared};
use crate::RelPath;

/// Marks of one share, beyond which trees are not followed further down. Each keeps an inode in the
/// kernel's memory.
const MARKS_MAX: usize = if cfg!(test) { 16 } else { 16_384 };
/// Reads of the queue at one time.
const READS_MAX: usize = 32;

/// A change by another program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideChange {
    /// The name; after a rename the new one.
    pub path: RelPath,
    /// It is a directory's.
    pub is_directory: bool,
    /// The change.
    pub kind: OutsideKind,
}

/// Kinds of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutsideKind {
    /// Made, or moved here from a directory that is not watched.
    Added,
    /// Removed, or moved to such a directory.
    Removed,
    /// Its data or size.
    Written,
    /// Its times, owner, mode or extended attributes.
    Attributes,
    /// Renamed from there.
    MovedFrom(RelPath),
}

/// The result of [`Observer::read`].
#[derive(Debug, Default)]
pub struct Observed {
    /// In the kernel's order.
    pub changes: Vec<OutsideChange>,
    /// The kernel has dropped some.
    pub has_lost: bool,
    /// The queue is not empty yet.
    pub has_more: bool,
}

/// Observes directories of one share. Its descriptor is readable when there are events; all calls
/// block.
#[derive(Debug)]
pub struct Observer {
    shared: Weak<Shared>,
    queue: Box<dyn Queue>,
    has_echoes: bool,
    mount: u64,
    /// Folded paths, each with whether the tree below is watched.
    watched: BTreeSet<(String, bool)>,
    /// By folded path.
    marks: BTreeMap<String, MarkId>,
    /// Links give a directory several.
    paths: BTreeMap<MarkId, Vec<RelPath>>,
    has_warned: bool,
}

impl AsRawFd for Observer {
    fn as_raw_fd(&self) -> RawFd {
        self.queue.as_fd().as_raw_fd()
    }
}

impl Observer {
    pub(super) fn new(backend: &PosixBackend, try_fanotify: bool) -> Option<Self> {
        let root = backend.shared.root.as_fd();
        let fanotify = try_fanotify.then(|| fanotify::open(root).ok()).flatten();
        let has_echoes = fanotify.is_none();
        let queue: Box<dyn Queue> = match fanotify.ok_or_else(Inotify::new) {
            Ok(queue) => Box::new(queue),
            Err(Ok(queue)) => Box::new(queue),
            Err(Err(error)) => {
                tracing::warn!(%error, "change notifications miss changes made outside SMB: raise fs.inotify.max_user_instances");
                return None;
            }
        };
        let boot = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
        Some(Self {
            shared: Arc::downgrade(&backend.shared),
            queue,
            has_echoes,
            mount: u64::from(crc32fast::hash(&boot)) << 32 ^ rustix::fs::fstat(root).ok()?.st_dev,
            watched: BTreeSet::new(),
            marks: BTreeMap::new(),
            paths: BTreeMap::new(),
            has_warned: false,
        })
    }

    /// Names this machine's mount of the file system: observers with one name see the same changes.
    #[must_use]
    pub const fn mount(&self) -> u64 {
        self.mount
    }

    /// Tells whether the changes of nodes are reported as well.
    #[must_use]
    pub const fn has_echoes(&self) -> bool {
        self.has_echoes
    }

    /// Begins or ends to observe a directory, named as by [`RelPath::folded`], or its whole tree.
    pub fn set(&mut self, folded: &str, recursive: bool, on: bool) {
        let key = (folded.to_owned(), recursive);
        if !on {
            self.watched.remove(&key);
            let marked = if recursive {
                self.marked_below(folded)
            } else {
                vec![key.0]
            };
            for path in marked {
                if !self.is_watched(&path) {
                    self.unmark(&path);
                }
            }
            return;
        }
        let is_covered = self.is_in_tree(folded) && self.marks.contains_key(folded);
        self.watched.insert(key);
        let path = RelPath::from_components(folded.split_terminator('/')).ok();
        if !is_covered && let Some(path) = path.and_then(|path| self.backend()?.spelled(&path).ok())
        {
            self.mark_tree(path, &mut |_| ());
        }
    }

    /// Takes the events that are there.
    pub fn read(&mut self) -> Observed {
        let mut found = Observed::default();
        for _ in 0..READS_MAX {
            let events = self.queue.read();
            found.has_more = !events.is_empty();
            if !found.has_more {
                break;
            }
            for event in events {
                found.has_lost |= event.has(libc::IN_Q_OVERFLOW);
                // Changes of nodes count for the marks only.
                if !event.is_of_node || event.has(libc::IN_ISDIR) {
                    self.follow(&event, &mut |change| {
                        found.changes.extend((!event.is_of_node).then_some(change))
                    });
                }
            }
        }
        if found.has_lost {
            // Directories may have come and gone unseen.
            self.marked_below("")
                .iter()
                .for_each(|path| self.unmark(path));
            for (path, recursive) in std::mem::take(&mut self.watched) {
                self.set(&path, recursive, true);
            }
        }
        found
    }

    /// Reports the changes of an event, and keeps the marks on the directories that it moves.
    fn follow(&mut self, event: &Event, report: &mut dyn FnMut(OutsideChange)) {
        let is_directory = event.has(libc::IN_ISDIR);
        let mut old_paths = self.paths_of(event.from.as_ref());
        let mut changes = Vec::new();
        for path in self.paths_of(event.at.as_ref()).into_iter().rev() {
            let kinds = match old_paths.pop() {
                Some(from) => vec![OutsideKind::MovedFrom(from)],
                None => self.kinds(event, &path),
            };
            changes.extend(kinds.into_iter().map(|kind| (path.clone(), kind)));
        }
        changes.extend(
            old_paths
                .into_iter()
                .map(|path| (path, OutsideKind::Removed)),
        );
        for (path, kind) in changes {
            report(OutsideChange {
                path: path.clone(),
                is_directory,
                kind: kind.clone(),
            });
            match kind {
                _ if !is_directory => {}
                OutsideKind::Removed => self.unmark_tree(&path),
                // Its first entries may have come before its mark.
                OutsideKind::Added if event.has(libc::IN_CREATE) => self.mark_tree(path, report),
                OutsideKind::Added => self.mark_tree(path, &mut |_| ()),
                OutsideKind::MovedFrom(from) => {
                    self.unmark_tree(&from);
                    self.mark_tree(path, &mut |_| ());
                }
                OutsideKind::Written | OutsideKind::Attributes => {}
            }
        }
    }

    /// The changes that were joined into an event, in an order that ends as the name is now.
    fn kinds(&self, event: &Event, path: &RelPath) -> Vec<OutsideKind> {
        let all = [
            (libc::IN_CREATE | libc::IN_MOVE, OutsideKind::Added),
            (libc::IN_MODIFY, OutsideKind::Written),
            (libc::IN_ATTRIB, OutsideKind::Attributes),
            (libc::IN_DELETE, OutsideKind::Removed),
        ];
        let mut kinds: Vec<_> = all
            .into_iter()
            .filter_map(|(bits, kind)| event.has(bits).then_some(kind))
            .collect();
        if event.has(libc::IN_CREATE)
            && event.has(libc::IN_DELETE)
            && self.open(path, OFlags::PATH).is_some()
        {
            kinds.rotate_right(1);
        }
        kinds
    }

    /// Leaves out names that clients do not see.
    fn paths_of(&self, located: Option<&Located>) -> Vec<RelPath> {
        let Some((id, name)) = located else {
            return Vec::new();
        };
        let entry = |directory: &RelPath| match &*shown(name) {
            "." => Some(directory.clone()),
            name => directory.join(name).ok(),
        };
        self.paths
            .get(id)
            .into_iter()
            .flatten()
            .filter_map(entry)
            .collect()
    }

    fn is_watched(&self, folded: &str) -> bool {
        self.watched.contains(&(folded.to_owned(), false)) || self.is_in_tree(folded)
    }

    fn is_in_tree(&self, folded: &str) -> bool {
        let above = folded.match_indices('/').map(|(end, _)| &folded[..end]);
        above
            .chain(["", folded])
            .any(|top| self.watched.contains(&(top.to_owned(), true)))
    }

    /// Marks a directory if it is watched, and its tree level by level if that is; `report` gets
    /// the entries of the tree.
    fn mark_tree(&mut self, top: RelPath, report: &mut dyn FnMut(OutsideChange)) {
        let folded = top.folded();
        if !self.is_watched(&folded) {
            return;
        }
        let is_tree = self.is_in_tree(&folded);
        let is_named = [false, true]
            .iter()
            .any(|tree| self.watched.contains(&(folded.clone(), *tree)));
        let mut waiting = VecDeque::from([(top, is_named)]);
        while let Some((path, is_named)) = waiting.pop_front() {
            if !is_named && self.marks.len() >= MARKS_MAX {
                return self.warn(&format_args!(
                    "the watched trees have more than {MARKS_MAX} directories"
                ));
            }
            let Some(directory) = self.mark(&path).filter(|_| is_tree) else {
                continue;
            };
            // One that cannot be listed has gone, as a later event says.
            _ = for_each_raw(directory.as_fd(), path.as_str(), |name, kind| {
                if let Ok(path) = path.join(&shown(name)) {
                    let is_directory = kind == FileType::Directory
                        || (kind == FileType::Unknown
                            && self
                                .open(&path, OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW)
                                .is_some());
                    if is_directory && waiting.len() <= MARKS_MAX {
                        waiting.push_back((path.clone(), false));
                    }
                    report(OutsideChange {
                        path,
                        is_directory,
                        kind: OutsideKind::Added,
                    });
                }
                true
            });
        }
    }

    fn mark(&mut self, path: &RelPath) -> Option<OwnedFd> {
        let directory = self.open(path, OFlags::RDONLY | OFlags::DIRECTORY)?;
        let id = self
            .queue
            .mark(directory.as_fd())
            .inspect_err(|error| self.warn(error))
            .ok()?;
        let folded = path.folded();
        if self.marks.get(&folded) != Some(&id) {
            self.unmark(&folded);
            self.paths.entry(id.clone()).or_default().push(path.clone());
            self.marks.insert(folded, id);
        }
        Some(directory)
    }

    fn unmark_tree(&mut self, top: &RelPath) {
        self.marked_below(&top.folded())
            .iter()
            .for_each(|path| self.unmark(path));
    }

    fn unmark(&mut self, folded: &str) {
        let Some(id) = self.marks.remove(folded) else {
            return;
        };
        let mut paths = self.paths.remove(&id).unwrap_or_default();
        let gone = paths.extract_if(.., |path| path.folded() == folded).last();
        if paths.is_empty() {
            let directory = gone.and_then(|path| self.open(&path, OFlags::PATH));
            self.queue
                .unmark(&id, directory.as_ref().map(OwnedFd::as_fd));
        } else {
            self.paths.insert(id, paths);
        }
    }

    /// A directory, and those below it that are marked.
    fn marked_below(&self, folded: &str) -> Vec<String> {
        let prefix = if folded.is_empty() {
            String::new()
        } else {
            format!("{folded}/")
        };
        let below = self.marks.range(prefix.clone()..).map(|(path, _)| path);
        below
            .take_while(|path| path.starts_with(&prefix))
            .cloned()
            .chain([folded.to_owned()])
            .collect()
    }

    fn backend(&self) -> Option<PosixBackend> {
        self.shared.upgrade().map(|shared| PosixBackend { shared })
    }

    fn open(&self, path: &RelPath, flags: OFlags) -> Option<OwnedFd> {
        self.backend()?.open_path(path, flags).ok()
    }

    fn warn(&mut self, because: &dyn std::fmt::Display) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(%because, "change notifications miss changes made outside SMB in some \
                directories: see docs/operations/shares.md");
        }
    }
}

#[cfg(test)]
mod tests;
