//! The tables of watches: opens of this node, subscriptions of others, and which source of changes
//! has yet to learn of which directory. Calls neither the records nor a file system.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use persistence_model::{FileKey, NodeId, OpenId, ShareId};
use smb_types::Sid;
use tokio::{sync::Notify, time::Instant};

use super::{
    directories::{Directories, Listener},
    message::{Directory, FIXED_BYTES, MESSAGE_BYTES, News},
    outbox::Outbox,
    recent_names::RecentNames,
};
use crate::{
    permits::Permit,
    state::{Open, junction::watched_path},
};

/// Where changes come from, beside this node's handlers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// Another node; it knows the directories that opens of this one watch.
    Node(NodeId),
    /// This machine's kernel; it knows the directories of a share that any node watches.
    Kernel(ShareId),
}

impl Source {
    /// A new watch waits so long for a source. If that is later, its client has to list again.
    const fn patience(self) -> Duration {
        match self {
            Self::Kernel(_) => Duration::from_secs(1),
            // It waits for its own kernel.
            Self::Node(_) => Duration::from_secs(2),
        }
    }
}

/// Directories that a source has to take up or drop, each with the end of the patience.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    waiting: BTreeMap<Directory, Instant>,
    under_way: BTreeMap<Directory, Instant>,
    pub(super) wake: Arc<Notify>,
}

/// The paths of a directory by share, and whether it is marked for deletion.
pub(super) type Whereabouts = (BTreeMap<ShareId, Arc<str>>, bool);

/// The watches of a node.
#[derive(Debug, Default)]
pub struct NotifyRegistry {
    is_used: AtomicBool,
    tables: Mutex<Tables>,
    /// A source has worked off a part of its backlog.
    progress: Notify,
}

#[derive(Debug, Default)]
pub(super) struct Tables {
    watchers: BTreeMap<OpenId, Watcher>,
    by_file: BTreeSet<(FileKey, OpenId)>,
    pub(super) directories: Directories,
    pub(super) outboxes: BTreeMap<NodeId, Outbox>,
    pub(super) sources: BTreeMap<Source, Backlog>,
    /// Wakes [`super::run`]; without that there are no sources.
    pub(super) supervisor: Option<Arc<Notify>>,
    /// Watchers of directories that may have another path now.
    pub(super) moved: BTreeSet<OpenId>,
    /// Directories with many watchers whose records have changed.
    pub(super) changed_crowds: BTreeSet<FileKey>,
    /// What their watchers were last woken for.
    pub(super) seen_crowds: BTreeMap<FileKey, Whereabouts>,
    pub(super) recent: RecentNames,
    /// Nodes on one machine see the same mount: the one that reported first is believed.
    pub(super) reporters: BTreeMap<(ShareId, u64), NodeId>,
    /// Opens that are to list their directory, as soon as the tables are unlocked.
    overflowed: Vec<Arc<Open>>,
}

#[derive(Debug)]
struct Watcher {
    open: Weak<Open>,
    file: FileKey,
    directory: Directory,
    /// Among the directories that its user watches.
    _place: Permit<Sid>,
}

impl NotifyRegistry {
    /// Adds an open that begins to watch.
    pub(crate) fn add(&self, open: &Arc<Open>, recursive: bool, place: Permit<Sid>) {
        let directory = Directory {
            share: open.tree.share.share_id,
            recursive,
            path: watched_path(open).folded(),
        };
        self.remove(open.open_id);
        self.with(|tables| {
            tables.listen(&directory, Listener::Open(open.open_id), true);
            tables.by_file.insert((open.file, open.open_id));
            let watcher = Watcher {
                open: Arc::downgrade(open),
                file: open.file,
                directory,
                _place: place,
            };
            tables.watchers.insert(open.open_id, watcher);
        });
    }

    /// Removes an open.
    pub fn remove(&self, open: OpenId) {
        if self.is_idle() {
            return;
        }
        self.with(|tables| {
            if let Some(watcher) = tables.watchers.remove(&open) {
                tables.by_file.remove(&(watcher.file, open));
                tables.listen(&watcher.directory, Listener::Open(open), false);
            }
        });
    }

    /// Tells whether no node watches anything: one atomic read.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self.is_used.load(Ordering::Acquire)
    }

    /// Nodes have come or gone, or a share's file system is another.
    pub(crate) fn cluster_changed(&self) {
        self.with(|tables| {
            let sources = tables.sources.values().map(|backlog| &backlog.wake);
            sources
                .chain(&tables.supervisor)
                .for_each(|wake| wake.notify_one());
        });
    }

    /// Returns when no further change can escape an open's watch unannounced.
    pub(crate) async fn armed(&self, open: OpenId) {
        if let Some(directory) =
            self.with(|tables| Some(tables.watchers.get(&open)?.directory.clone()))
        {
            self.taken_up(&directory, |_| true).await;
        }
    }

    /// Waits until these sources know a directory, or the patience with them has ended.
    pub(super) async fn taken_up(&self, directory: &Directory, by: fn(Source) -> bool) {
        loop {
            let progress = self.progress.notified();
            let until = self.with(|tables| {
                let backlogs = tables.sources.iter().filter(|(source, _)| by(**source));
                let lists =
                    backlogs.flat_map(|(_, backlog)| [&backlog.waiting, &backlog.under_way]);
                lists.filter_map(|list| list.get(directory).copied()).max()
            });
            let Some(until) = until.filter(|until| *until > Instant::now()) else {
                return;
            };
            _ = tokio::time::timeout_at(until, progress).await;
        }
    }

    /// A source has dealt with the directories of [`Tables::next_for`], or has failed to.
    pub(super) fn worked_off(&self, source: Source) {
        self.with(|tables| {
            let backlog = tables.sources.get_mut(&source);
            let done = backlog.map(|backlog| std::mem::take(&mut backlog.under_way));
            let now = Instant::now();
            for (directory, until) in done.into_iter().flatten() {
                if until <= now {
                    tables.lose(&directory, source);
                }
            }
        });
        self.progress.notify_waiters();
    }

    pub(super) fn with<R>(&self, work: impl FnOnce(&mut Tables) -> R) -> R {
        let mut tables = self.tables.lock();
        let result = work(&mut tables);
        self.is_used
            .store(!tables.directories.is_empty(), Ordering::Release);
        let overflowed = std::mem::take(&mut tables.overflowed);
        drop(tables);
        for open in overflowed {
            open.notify.lock().forget_names();
            open.notify_wake.notify_waiters();
        }
        result
    }
}

impl Tables {
    pub(super) fn open(&self, id: OpenId) -> Option<Arc<Open>> {
        self.watchers.get(&id)?.open.upgrade()
    }

    pub(super) fn has_watchers(&self) -> bool {
        !self.watchers.is_empty()
    }

    pub(super) fn watchers_of(&self, file: FileKey) -> impl Iterator<Item = Arc<Open>> {
        let ids = self
            .by_file
            .range((file, OpenId(0))..=(file, OpenId(u64::MAX)));
        ids.filter_map(|(_, id)| self.open(*id))
    }

    /// Adds or removes a listener; sources learn of a directory's first and last one.
    pub(super) fn listen(&mut self, directory: &Directory, listener: Listener, on: bool) {
        let kernel = Source::Kernel(directory.share);
        if on
            && !self.sources.contains_key(&kernel)
            && let Some(supervisor) = &self.supervisor
        {
            self.sources.insert(kernel, Backlog::default());
            supervisor.notify_one();
        }
        let before = self.directories.listeners(directory).next();
        self.directories.set(directory, listener, on);
        let after = self.directories.listeners(directory).next();
        for (source, backlog) in &mut self.sources {
            if concerns(*source, directory, before) != concerns(*source, directory, after) {
                let until = Instant::now() + source.patience();
                backlog.waiting.insert(directory.clone(), until);
                backlog.wake.notify_one();
            }
        }
    }

    /// Files a watcher under the present path of its directory.
    pub(super) fn relocate(&mut self, id: OpenId, path: String) {
        let Some(watcher) = self
            .watchers
            .get_mut(&id)
            .filter(|w| w.directory.path != path)
        else {
            return;
        };
        let new = Directory {
            path,
            ..watcher.directory
        };
        let old = std::mem::replace(&mut watcher.directory, new.clone());
        self.listen(&new, Listener::Open(id), true);
        self.listen(&old, Listener::Open(id), false);
        // Its client waits already: every source is late.
        for backlog in self.sources.values_mut() {
            backlog
                .waiting
                .entry(new.clone())
                .and_modify(|until| *until = Instant::now());
        }
    }

    fn is_for(&self, source: Source, directory: &Directory) -> bool {
        concerns(
            source,
            directory,
            self.directories.listeners(directory).next(),
        )
    }

    fn all_for(&self, source: Source) -> Vec<Directory> {
        self.directories
            .all()
            .filter(|directory| self.is_for(source, directory))
            .collect()
    }

    /// A source begins anew: it has all directories to take up, and is late for each.
    pub(super) fn restart(&mut self, source: Source) -> Arc<Notify> {
        let (all, now) = (self.all_for(source), Instant::now());
        let backlog = self.sources.entry(source).or_default();
        backlog.under_way.clear();
        backlog.waiting = all.into_iter().map(|directory| (directory, now)).collect();
        Arc::clone(&backlog.wake)
    }

    /// A message's worth of a source's backlog: each directory with whether it is watched.
    pub(super) fn next_for(&mut self, source: Source) -> Vec<(Directory, bool)> {
        let (mut next, mut bytes) = (Vec::new(), 0);
        while bytes < MESSAGE_BYTES
            && let Some(backlog) = self.sources.get_mut(&source)
            && let Some((directory, until)) = backlog.waiting.pop_first()
        {
            bytes += FIXED_BYTES + directory.path.len();
            backlog.under_way.insert(directory.clone(), until);
            let is_watched = self.is_for(source, &directory);
            next.push((directory, is_watched));
        }
        next
    }

    /// A source may have missed changes anywhere.
    pub(super) fn lose_all(&mut self, source: Source) {
        for directory in self.all_for(source) {
            self.lose(&directory, source);
        }
    }

    /// A source may have missed changes in a directory: the clients that depend on it list again.
    pub(super) fn lose(&mut self, directory: &Directory, source: Source) {
        self.reporters.clear();
        let listeners: Vec<Listener> = self.directories.listeners(directory).collect();
        for listener in listeners {
            match (listener, source) {
                (Listener::Open(open), _) => self.overflow(open),
                (Listener::Node(node), Source::Kernel(_)) => {
                    self.send(node, News::Lost(directory.clone()))
                }
                (Listener::Node(_), Source::Node(_)) => {}
            }
        }
    }

    /// Has an open's client list its directory.
    pub(super) fn overflow(&mut self, open: OpenId) {
        self.overflowed.extend(self.open(open));
    }

    pub(super) fn send(&mut self, node: NodeId, news: News) {
        let outbox = self.outboxes.get_mut(&node);
        if outbox.is_some_and(|outbox| !outbox.push(Instant::now(), news)) {
            self.unsubscribe(node);
        }
    }

    pub(super) fn unsubscribe(&mut self, node: NodeId) {
        if self.outboxes.remove(&node).is_some() {
            let all: Vec<Directory> = self.directories.all().collect();
            for directory in all {
                self.listen(&directory, Listener::Node(node), false);
            }
        }
    }
}

/// Whether a source has to know a directory with this first listener.
fn concerns(source: Source, directory: &Directory, first: Option<Listener>) -> bool {
    match source {
        Source::Node(_) => matches!(first, Some(Listener::Open(_))),
        Source::Kernel(share) => first.is_some() && share == directory.share,
    }
}
