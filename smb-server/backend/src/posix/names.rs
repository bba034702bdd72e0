//! Which names large directories have: lookups in any spelling and listings need not read them.
//!
//! Never knows where a name leads, nor that it still exists. Other nodes and programs change the
//! same directories, so what is known counts for the directory as it was when it was read, told by
//! its times, and as the nodes say that they have changed it since; for a limited time
//! (docs/design/files.md, Names in large directories).

mod reading;
mod stamp;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard, RecursiveRwLockReadGuard};
use rustix::fs::{self, AtFlags, Statx, StatxFlags};

pub(super) use self::reading::Reading;
use self::stamp::Stamp;
use super::mapped_names::{has_stand_ins, shown};
use super::name_cache::{self, Contents, Directory, Identity, NameCache};
use super::name_changes::{self, NameChange, NamePeers};
use crate::key::fnv1a;
use crate::name::{eq_ignore_case, fold, has_short_name};
use crate::name_list::NameList;
use crate::{ListStage, SortedNames};

/// What statx is asked for.
pub(super) const STAMP: StatxFlags = StatxFlags::INO
    .union(StatxFlags::CTIME)
    .union(StatxFlags::MTIME)
    .union(StatxFlags::BTIME);
/// Smaller local directories are read: that takes less than a tenth of a millisecond.
const NAMES_MIN: usize = 256;
/// How long what is known of a settled directory counts; and of one that this process goes on
/// changing, whose times another may hide behind.
const TRUST: Duration = Duration::from_secs(10);
const TRUST_CHANGING: Duration = Duration::from_secs(1);
/// A directory that is slow to read counts for so many times that long, up to a limit: reading it
/// again then takes a small part of the time, whatever its size.
const TRUST_PER_READ: u32 = 32;
const TRUST_MAX: Duration = Duration::from_mins(10);
/// What is read in less time is read again instead of asking the other nodes.
const WORTH_ASKING: Duration = Duration::from_millis(1);
/// Locks of directories: who reads one, or changes one that is known, does it alone in this
/// process.
const STRIPES: usize = 256;

/// One backend's use of the cache.
#[derive(Debug)]
pub(super) struct KnownNames {
    cache: Arc<Mutex<NameCache>>,
    backend: u64,
    /// Read without the cache's lock, because many shares have no large directory.
    has_cached: AtomicBool,
    stripes: [Mutex<()>; STRIPES],
    trust: Duration,
    trust_changing: Duration,
    peers: Option<Peers>,
    /// On `ceph-fuse`, a name can be missing on disk while it is being replaced.
    pub(super) mounts: Option<Arc<super::share_mounts::ShareMounts>>,
    /// How often a directory was read.
    #[cfg(test)]
    learned: std::sync::atomic::AtomicUsize,
}

#[derive(Debug)]
struct Peers {
    nodes: Arc<dyn NamePeers>,
    /// They share the file system over a network. There any directory is slow to read, and a
    /// change takes so long that another node's may hide behind it: they are always asked.
    are_remote: bool,
}

/// What is known of a name.
enum Finding {
    /// It exists in none but these spellings.
    Spellings(Spellings),
    /// Other nodes must be asked for their changes since then.
    AskSince(Instant),
}

/// The names that a name may mean.
struct Spellings {
    found: BTreeSet<String>,
    /// For an 8.3 name: the list that is still to be searched, without the cache's lock.
    long_names: Option<Arc<NameList>>,
}

impl Spellings {
    fn complete(mut self, name: &str) -> Vec<String> {
        if let Some((list, fits)) = self.long_names.zip(has_short_name(name)) {
            (self.found).extend(list.iter().filter(|it| fits(it)).map(str::to_owned));
        }
        self.found.into_iter().collect()
    }
}

/// The number of a name in any spelling.
fn hash(name: &str) -> u64 {
    if name.is_ascii() {
        fnv1a(name.bytes().map(|b| b.to_ascii_uppercase()))
    } else {
        fnv1a(fold(name).bytes())
    }
}

/// No trust stays none.
fn lengthened(trust: Duration, read_in: Duration) -> Duration {
    if trust.is_zero() {
        return trust;
    }
    trust.max((read_in * TRUST_PER_READ).min(TRUST_MAX))
}

fn statx(directory: &OwnedFd) -> Option<Statx> {
    fs::statx(directory, "", AtFlags::EMPTY_PATH, STAMP).ok()
}

/// The spellings that a name may have. None: another has added one that is not known.
fn spellings_in(directory: &Directory, name: &str) -> Option<Spellings> {
    let has_short_name = has_short_name(name);
    // Other nodes hash the name that their client has sent, which may be mapped on disk.
    if directory.foreign.contains(&hash(name))
        || ((has_stand_ins(name) || has_short_name.is_some()) && !directory.foreign.is_empty())
    {
        return None;
    }
    let name = shown(name.as_bytes());
    let (number, contents) = (hash(&name), &directory.contents);
    let own = (directory.own.range((number, Box::default())..))
        .take_while(|(of, _)| *of == number)
        .map(|(_, own)| &**own)
        .filter(|own| eq_ignore_case(own, &name));
    let read = (contents.listed.spellings(&name)).chain(contents.special.spellings(&name));
    let mut found: BTreeSet<String> = read.chain(own).map(str::to_owned).collect();
    let long_names = has_short_name.map(|fits| {
        let others = (directory.own.iter().map(|(_, own)| &**own)).chain(contents.special.iter());
        found.extend(others.filter(|it| fits(it)).map(str::to_owned));
        Arc::clone(&contents.listed)
    });
    Some(Spellings { found, long_names })
}

impl KnownNames {
    pub(super) fn new() -> Self {
        Self::trusting(Arc::clone(&name_cache::OF_PROCESS), TRUST, TRUST_CHANGING)
    }

    fn trusting(cache: Arc<Mutex<NameCache>>, trust: Duration, trust_changing: Duration) -> Self {
        static BACKENDS: AtomicU64 = AtomicU64::new(0);
        Self {
            cache,
            backend: BACKENDS.fetch_add(1, Ordering::Relaxed),
            has_cached: AtomicBool::new(false),
            stripes: std::array::from_fn(|_| Mutex::new(())),
            trust,
            trust_changing,
            peers: None,
            mounts: None,
            #[cfg(test)]
            learned: 0.into(),
        }
    }

    /// Tells other nodes of its changes, and asks for theirs.
    pub(super) fn share_with(&mut self, nodes: Arc<dyn NamePeers>, are_remote: bool) {
        self.peers = Some(Peers { nodes, are_remote });
    }

    pub(super) fn is_remote(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.are_remote)
    }

    fn identity(&self, stat: &Statx) -> Identity {
        Identity {
            backend: self.backend,
            device: (stat.stx_dev_major, stat.stx_dev_minor),
            inode: stat.stx_ino,
        }
    }

    fn with<T>(&self, of: Identity, work: impl FnOnce(&mut Directory) -> Option<T>) -> Option<T> {
        if !self.has_cached.load(Ordering::Acquire) {
            return None;
        }
        self.cache.lock().with(of, work).flatten()
    }

    /// The only spellings in which a directory can have a name, as clients see them. None: it must
    /// be read. `stat` is what statx says of it now. May ask the other nodes: the caller must not
    /// be [`Self::alone`].
    pub(super) fn spellings(&self, stat: &Statx, name: &str) -> Option<Vec<String>> {
        let all = match self.find(stat, name)? {
            Finding::Spellings(all) => all,
            Finding::AskSince(since) => self.spellings_after_asking(stat, name, since)?,
        };
        Some(all.complete(name))
    }

    /// The same without asking.
    pub(super) fn known_spellings(&self, stat: &Statx, name: &str) -> Option<Vec<String>> {
        match self.find(stat, name)? {
            Finding::Spellings(all) => Some(all.complete(name)),
            Finding::AskSince(_) => None,
        }
    }

    fn find(&self, stat: &Statx, name: &str) -> Option<Finding> {
        self.with(self.identity(stat), |directory| {
            if Instant::now() >= directory.until {
                return None;
            }
            let spellings = spellings_in(directory, name)?;
            let is_current = directory.stamps.contains(&Stamp::of(stat).digest());
            let must_ask = self.peers.as_ref().is_some_and(|peers| {
                peers.are_remote || (!is_current && directory.read_in >= WORTH_ASKING)
            });
            if must_ask {
                return Some(Finding::AskSince(directory.asked));
            }
            is_current.then_some(Finding::Spellings(spellings))
        })
    }

    fn spellings_after_asking(
        &self,
        stat: &Statx,
        name: &str,
        since: Instant,
    ) -> Option<Spellings> {
        let (identity, asked) = (self.identity(stat), Instant::now());
        let mut changes = (self.peers.as_ref()?.nodes).changes(identity.inode, asked - since)?;
        let here = name_changes::recorded(identity.inode, since.elapsed(), Some(self.backend));
        changes.extend(here?);
        self.with(identity, |directory| {
            (directory.foreign).extend(changes.iter().filter_map(|change| change.added));
            self.follow(directory, &changes);
            if directory.asked >= since {
                directory.asked = directory.asked.max(asked);
            }
            let is_current = directory.stamps.contains(&Stamp::of(stat).digest());
            spellings_in(directory, name).filter(|_| is_current)
        })
    }

    /// The times after a change count if those before it do.
    fn follow(&self, directory: &mut Directory, changes: &[NameChange]) {
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for change in changes {
                if directory.stamps.contains(&change.before) {
                    has_grown |= directory.stamps.insert(change.after);
                    directory.is_changed = true;
                }
            }
        }
        if directory.is_changed {
            let trust = lengthened(self.trust_changing, directory.read_in);
            directory.until = directory.until.min(Instant::now() + trust);
        }
    }

    /// Begins a read. `before` is what statx said of the directory after `began`.
    pub(super) fn reading(&self, began: Instant, before: Statx) -> Reading {
        Reading::new(began, before, self.cache.lock().limit_bytes())
    }

    /// Takes note of a read by one who is [`Self::alone`].
    pub(super) fn learn(&self, reading: Reading) {
        #[cfg(test)]
        self.learned.fetch_add(1, Ordering::Relaxed);
        let identity = self.identity(&reading.before);
        if reading.is_complete() && (self.is_remote() || reading.len() >= NAMES_MIN) {
            let stamp = Stamp::of(&reading.before).digest();
            self.keep(identity, reading.sorted(), Some(stamp));
        } else if self.has_cached.load(Ordering::Acquire) {
            self.cache.lock().remove(identity);
        }
    }

    /// The cached names of a directory, if they are new enough for a listing. `stat` is what statx
    /// says of it now. A `shared` file system's times do not prove that nothing has changed.
    pub(super) fn list(&self, stat: &Statx, stage: ListStage, shared: bool) -> Option<SortedNames> {
        self.with(self.identity(stat), |directory| {
            let contents = &directory.contents;
            let is_new_enough = match stage {
                ListStage::Continue(since) => contents.began >= since,
                ListStage::Start => {
                    let is_unchanged = contents.exact_for == Some(Stamp::of(stat).digest());
                    is_unchanged && !shared && Instant::now() < directory.until
                }
            };
            is_new_enough.then(|| SortedNames {
                list: Arc::clone(&contents.listed),
                cached_at: Some(contents.began),
            })
        })
    }

    /// Takes note of a read for a listing, which has kept nobody waiting. None: the directory is
    /// too large.
    pub(super) fn learn_list(&self, reading: Reading, shared: bool) -> Option<SortedNames> {
        #[cfg(test)]
        self.learned.fetch_add(1, Ordering::Relaxed);
        let (identity, is_large) = (self.identity(&reading.before), reading.len() >= NAMES_MIN);
        let contents = reading.is_complete().then(|| reading.sorted())?;
        let names = SortedNames {
            list: Arc::clone(&contents.listed),
            cached_at: is_large.then_some(contents.began),
        };
        if is_large {
            let stamp = contents.exact_for.filter(|_| !shared);
            self.keep(identity, contents, stamp);
        }
        Some(names)
    }

    /// Caches a read. `stamp`: the times at which it lacks no name. Without them, it only replaces
    /// an earlier read: a name that this one lacks was added or removed since that one.
    fn keep(&self, identity: Identity, mut contents: Contents, stamp: Option<u64>) {
        let (began, read_in) = (contents.began, contents.began.elapsed());
        let trust = match (stamp, contents.exact_for) {
            (None, _) => Duration::ZERO,
            (Some(_), None) => self.trust_changing,
            (Some(_), Some(_)) => self.trust,
        };
        let mut cache = self.cache.lock();
        self.has_cached.store(true, Ordering::Release);
        let was_cached = cache.with(identity, |earlier| {
            // The entry that stays gets the later read.
            if (earlier.contents.began < began) == stamp.is_none() {
                std::mem::swap(&mut earlier.contents, &mut contents);
            }
        });
        if stamp.is_some() || was_cached.is_none() {
            let directory = Directory {
                contents,
                stamps: stamp.into_iter().collect(),
                own: BTreeSet::new(),
                foreign: HashSet::new(),
                read_in,
                is_changed: false,
                asked: began,
                until: Instant::now() + lengthened(trust, read_in),
            };
            cache.insert(identity, directory);
        }
    }

    /// Keeps this process's other readers and changers of a directory waiting.
    pub(super) fn alone(&self, stat: &Statx) -> MutexGuard<'_, ()> {
        self.stripe(stat.stx_ino).lock()
    }

    /// The same if that takes no waiting.
    pub(super) fn alone_at_once(&self, stat: &Statx) -> Option<MutexGuard<'_, ()>> {
        self.stripe(stat.stx_ino).try_lock()
    }

    /// Whether a directory has been read, however long ago.
    pub(super) fn has(&self, stat: &Statx) -> bool {
        self.with(self.identity(stat), |_| Some(())).is_some()
    }

    fn stripe(&self, inode: u64) -> &Mutex<()> {
        &self.stripes[usize::try_from(inode % STRIPES as u64).expect("less than STRIPES")]
    }

    /// Before this process adds or removes a name in a directory; after it, tell what was done.
    /// Dropped, it says nothing.
    pub(super) fn changing(&self, directory: &OwnedFd) -> Option<DirectoryChange<'_>> {
        let stat = statx(directory)?;
        self.change_of(directory, &stat, Some(self.alone(&stat)))
    }

    /// `alone`: None if the caller has the directory's lock already.
    fn change_of<'a>(
        &'a self,
        directory: &OwnedFd,
        stat: &Statx,
        alone: Option<MutexGuard<'a, ()>>,
    ) -> Option<DirectoryChange<'a>> {
        let identity = self.identity(stat);
        let is_known = self.has(stat);
        // Anew: it may have changed while others were waited for.
        let before = if is_known {
            Some(Stamp::of(&statx(directory)?))
        } else {
            self.is_remote().then(|| Stamp::of(stat))
        };
        let is_told = before.is_some() && self.peers.is_some();
        Some(DirectoryChange {
            names: self,
            identity,
            before,
            told: is_told.then(|| name_changes::begin(identity.inode)),
            _alone: alone,
        })
    }
}

impl Drop for KnownNames {
    fn drop(&mut self) {
        if *self.has_cached.get_mut() {
            self.cache.lock().remove_backend(self.backend);
        }
    }
}

/// A change that this process makes in a directory, while it makes no other one there.
#[must_use]
pub(super) struct DirectoryChange<'a> {
    names: &'a KnownNames,
    identity: Identity,
    /// Of one that this node or another may know.
    before: Option<Stamp>,
    /// Other nodes may ask for it.
    told: Option<RecursiveRwLockReadGuard<'static, ()>>,
    _alone: Option<MutexGuard<'a, ()>>,
}

impl DirectoryChange<'_> {
    /// The change of the directory from which the new name's file comes. None: it is this
    /// directory, or busy. Waiting for it could deadlock with a move in the other direction.
    pub(super) fn at_source(&self, directory: &OwnedFd) -> Option<DirectoryChange<'_>> {
        let names = self.names;
        let stat = statx(directory).filter(|stat| names.identity(stat) != self.identity)?;
        let alone = match std::ptr::eq(
            names.stripe(stat.stx_ino),
            names.stripe(self.identity.inode),
        ) {
            true => None,
            false => Some(names.alone_at_once(&stat)?),
        };
        names.change_of(directory, &stat, alone)
    }

    /// A name was added or removed: what is known of the directory goes on counting, if it counted
    /// before.
    pub(super) fn made(self, directory: &OwnedFd, added: Option<&str>) {
        let Some((before, after)) = self
            .before
            .and_then(|before| Some((before, statx(directory)?)))
        else {
            return;
        };
        let change = NameChange {
            before: before.digest(),
            after: Stamp::of(&after).digest(),
            added: added.map(hash),
        };
        if self.told.is_some() {
            name_changes::record(self.identity, change);
        }
        self.names.with(self.identity, |directory| {
            let added = added.map(|name| shown(name.as_bytes()));
            (directory.own).extend(added.map(|name| (hash(&name), name.into())));
            self.names.follow(directory, &[change]);
            Some(())
        });
    }
}
