//! Which names large directories have, in any spelling: a name that is not there is known to be
//! missing without reading all of it.
//!
//! Knows hashes only, never where a name leads: a name that may be there is looked for on disk as
//! before. Other nodes and programs change the same directories, so what is known counts for the
//! directory as it was when it was read, told by its times, and as the nodes say that they have
//! changed it since; for a limited time (docs/design/files.md, Names in large directories).

use std::collections::{HashMap, HashSet};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, MutexGuard, RwLockReadGuard};
use rustix::fs::{self, AtFlags, Statx, StatxFlags, StatxTimestamp};

use super::name_changes::{self, NameChange, NamePeers};
use crate::key::fnv1a;
use crate::name::fold;

/// What statx is asked for.
pub(super) const STAMP: StatxFlags = StatxFlags::INO
    .union(StatxFlags::CTIME)
    .union(StatxFlags::MTIME)
    .union(StatxFlags::BTIME);
/// Smaller local directories are read: that takes less than a tenth of a millisecond.
const NAMES_MIN: usize = 256;
/// Names of all directories together; about 18 bytes each.
const NAMES_MAX: usize = 1 << 20;
const DIRECTORIES_MAX: usize = NAMES_MAX / NAMES_MIN;
/// A directory that had not changed for so long when it was read shows every later change in its
/// times.
const SETTLED_AFTER: Duration = Duration::from_millis(50);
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

/// Directories by identity, and what was read in them.
#[derive(Debug)]
pub(super) struct KnownNames {
    known: Mutex<Known>,
    /// Directories known: read without the lock, because mostly there are none.
    count: AtomicUsize,
    stripes: [Mutex<()>; STRIPES],
    trust: Duration,
    trust_changing: Duration,
    peers: Option<Peers>,
    /// On `ceph-fuse`, a name can be missing on disk while it is being replaced.
    pub(super) mounts: Option<Arc<super::share_mounts::ShareMounts>>,
    /// How often a directory was read.
    #[cfg(test)]
    learned: AtomicUsize,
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
    Missing,
    Unknown,
    /// Missing, unless another node has changed the directory since then.
    MissingAt(Instant),
}

#[derive(Debug, Default)]
struct Known {
    directories: HashMap<Identity, Directory>,
    names: usize,
    uses: u64,
}

#[derive(Debug)]
struct Directory {
    /// Its times when it was read, and after each known change since.
    stamps: HashSet<u64>,
    hashes: HashSet<u64>,
    read_in: Duration,
    /// A node has changed it since it was read.
    is_changed: bool,
    /// The changes of other nodes are known up to here.
    asked: Instant,
    until: Instant,
    last_used: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Identity {
    device: (u32, u32),
    inode: u64,
}

/// The times of a directory: equal as long as nothing in it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    changed: (i64, u32),
    modified: (i64, u32),
    born: (i64, u32),
}

impl Identity {
    fn of(stat: &Statx) -> Self {
        Self {
            device: (stat.stx_dev_major, stat.stx_dev_minor),
            inode: stat.stx_ino,
        }
    }
}

impl Stamp {
    fn of(stat: &Statx) -> Self {
        let time = |t: &StatxTimestamp| (t.tv_sec, t.tv_nsec);
        Self {
            changed: time(&stat.stx_ctime),
            modified: time(&stat.stx_mtime),
            born: time(&stat.stx_btime),
        }
    }

    /// The same number at every node.
    fn digest(&self) -> u64 {
        let bytes = |(seconds, nanoseconds): (i64, u32)| {
            (seconds.to_le_bytes().into_iter()).chain(nanoseconds.to_le_bytes())
        };
        fnv1a(
            [self.changed, self.modified, self.born]
                .into_iter()
                .flat_map(bytes),
        )
    }

    /// Whether the last change was long ago by the clock of this machine.
    fn is_settled(&self) -> bool {
        let (seconds, nanoseconds) = self.changed;
        let Ok(seconds) = u64::try_from(seconds) else {
            return false;
        };
        let changed = UNIX_EPOCH + Duration::new(seconds, nanoseconds);
        SystemTime::now()
            .duration_since(changed)
            .is_ok_and(|since| since >= SETTLED_AFTER)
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

/// The names of a directory, while it is read.
#[derive(Debug)]
pub(super) struct Names(Vec<u64>, Instant);

impl Names {
    /// Before the directory's times are taken.
    pub(super) fn begin() -> Self {
        Self(Vec::new(), Instant::now())
    }

    /// One of them as it is on disk.
    pub(super) fn add(&mut self, raw: &[u8]) {
        // A name that is no text is never asked for; of too many none is kept.
        if self.0.len() <= NAMES_MAX
            && let Ok(name) = std::str::from_utf8(raw)
        {
            self.0.push(hash(name));
        }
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

impl KnownNames {
    pub(super) fn new() -> Self {
        Self::trusting(TRUST, TRUST_CHANGING)
    }

    fn trusting(trust: Duration, trust_changing: Duration) -> Self {
        let stripes = std::array::from_fn(|_| Mutex::new(()));
        Self {
            known: Mutex::default(),
            count: AtomicUsize::new(0),
            stripes,
            trust,
            trust_changing,
            peers: None,
            mounts: None,
            #[cfg(test)]
            learned: AtomicUsize::new(0),
        }
    }

    /// Tells other nodes of its changes, and asks for theirs.
    pub(super) fn share_with(&mut self, nodes: Arc<dyn NamePeers>, are_remote: bool) {
        self.peers = Some(Peers { nodes, are_remote });
    }

    pub(super) fn is_remote(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.are_remote)
    }

    /// Whether a directory is known to have this name in no spelling. `stat` is what statx says of
    /// it now. May ask the other nodes: the caller must not be [`Self::alone`].
    pub(super) fn lacks(&self, stat: &Statx, name: &str) -> bool {
        match self.find(stat, name) {
            Finding::Missing => true,
            Finding::Unknown => false,
            Finding::MissingAt(asked) => self.lacks_after_asking(stat, name, asked) == Some(true),
        }
    }

    /// The same without asking.
    pub(super) fn is_known_to_lack(&self, stat: &Statx, name: &str) -> bool {
        matches!(self.find(stat, name), Finding::Missing)
    }

    fn find(&self, stat: &Statx, name: &str) -> Finding {
        if self.count.load(Ordering::Acquire) == 0 {
            return Finding::Unknown;
        }
        let mut known = self.known.lock();
        let uses = known.uses + 1;
        known.uses = uses;
        let Some(directory) = known.directories.get_mut(&Identity::of(stat)) else {
            return Finding::Unknown;
        };
        if Instant::now() >= directory.until || directory.hashes.contains(&hash(name)) {
            return Finding::Unknown;
        }
        directory.last_used = uses;
        let is_current = directory.stamps.contains(&Stamp::of(stat).digest());
        let must_ask = self.peers.as_ref().is_some_and(|peers| {
            peers.are_remote || (!is_current && directory.read_in >= WORTH_ASKING)
        });
        match (must_ask, is_current) {
            (true, _) => Finding::MissingAt(directory.asked),
            (false, true) => Finding::Missing,
            (false, false) => Finding::Unknown,
        }
    }

    fn lacks_after_asking(&self, stat: &Statx, name: &str, since: Instant) -> Option<bool> {
        let (identity, asked) = (Identity::of(stat), Instant::now());
        let mut changes = (self.peers.as_ref()?.nodes).changes(identity.inode, asked - since)?;
        changes.extend(name_changes::recorded(identity.inode, since.elapsed())?);
        let mut known = self.known.lock();
        let directory = self.enter(&mut known, identity, &changes)?;
        if directory.asked >= since {
            directory.asked = directory.asked.max(asked);
        }
        let is_current = directory.stamps.contains(&Stamp::of(stat).digest());
        Some(is_current && !directory.hashes.contains(&hash(name)))
    }

    /// Enters changes. The times after one count if those before it do.
    fn enter<'a>(
        &self,
        known: &'a mut Known,
        identity: Identity,
        changes: &[NameChange],
    ) -> Option<&'a mut Directory> {
        let directory = known.directories.get_mut(&identity)?;
        for added in changes.iter().filter_map(|change| change.added) {
            known.names += usize::from(directory.hashes.insert(added));
        }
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
        Some(directory)
    }

    /// Takes note of all names of a directory. `before` is what statx said of it before it was
    /// read.
    pub(super) fn learn(&self, before: &Statx, Names(names, began): Names) {
        #[cfg(test)]
        self.learned.fetch_add(1, Ordering::Relaxed);
        let least = if self.is_remote() { 0 } else { NAMES_MIN };
        let worth_it = (least..=NAMES_MAX).contains(&names.len());
        let hashes: HashSet<u64> = if worth_it {
            names.into_iter().collect()
        } else {
            HashSet::new()
        };
        let identity = Identity::of(before);
        let mut known = self.known.lock();
        known.forget(identity);
        let count = hashes.len();
        if worth_it {
            while known.names + count > NAMES_MAX || known.directories.len() >= DIRECTORIES_MAX {
                let Some(oldest) = known
                    .directories
                    .iter()
                    .min_by_key(|(_, d)| d.last_used)
                    .map(|(i, _)| *i)
                else {
                    break;
                };
                known.forget(oldest);
            }
            let (stamp, read_in) = (Stamp::of(before), began.elapsed());
            let until = Instant::now()
                + if stamp.is_settled() {
                    lengthened(self.trust, read_in)
                } else {
                    lengthened(self.trust_changing, read_in)
                };
            let last_used = known.uses;
            known.directories.insert(
                identity,
                Directory {
                    stamps: [stamp.digest()].into(),
                    hashes,
                    read_in,
                    is_changed: false,
                    asked: began,
                    until,
                    last_used,
                },
            );
            known.names += count;
        }
        self.count.store(known.directories.len(), Ordering::Release);
    }

    /// Keeps this process's other readers and changers of a directory waiting.
    pub(super) fn alone(&self, stat: &Statx) -> MutexGuard<'_, ()> {
        self.stripe(stat).lock()
    }

    /// The same if that takes no waiting.
    pub(super) fn alone_at_once(&self, stat: &Statx) -> Option<MutexGuard<'_, ()>> {
        self.stripe(stat).try_lock()
    }

    /// Whether a directory has been read, however long ago.
    pub(super) fn has(&self, stat: &Statx) -> bool {
        self.count.load(Ordering::Acquire) > 0
            && self
                .known
                .lock()
                .directories
                .contains_key(&Identity::of(stat))
    }

    fn stripe(&self, stat: &Statx) -> &Mutex<()> {
        &self.stripes[usize::try_from(stat.stx_ino % STRIPES as u64).expect("less than STRIPES")]
    }

    /// Before this process adds or removes a name in a directory; after it, tell what was done.
    /// Dropped, it says nothing.
    pub(super) fn changing(&self, directory: &OwnedFd) -> Option<DirectoryChange<'_>> {
        let stat = statx(directory)?;
        let alone = self.alone(&stat);
        let identity = Identity::of(&stat);
        let is_known = self.has(&stat);
        // Anew: it may have changed while others were waited for.
        let before = if is_known {
            Some(Stamp::of(&statx(directory)?))
        } else {
            self.is_remote().then(|| Stamp::of(&stat))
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

impl Known {
    fn forget(&mut self, identity: Identity) {
        if let Some(directory) = self.directories.remove(&identity) {
            self.names -= directory.hashes.len();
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
    told: Option<RwLockReadGuard<'static, ()>>,
    _alone: MutexGuard<'a, ()>,
}

impl DirectoryChange<'_> {
    /// A name was added or removed: what is known of the directory goes on counting, if it counted
    /// before. What was removed is looked for on disk until the directory is read again.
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
            name_changes::record(self.identity.inode, change);
        }
        self.names
            .enter(&mut self.names.known.lock(), self.identity, &[change]);
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;
    use std::path::Path;

    use rustix::fs::{Mode, OFlags};

    use super::*;
    use crate::RelPath;
    use crate::posix::resolve::{Resolved, spell};

    /// A directory, and what this process knows of it.
    struct Rig {
        dir: tempfile::TempDir,
        root: OwnedFd,
        known: KnownNames,
    }

    impl Rig {
        fn new(known: KnownNames, files: usize) -> Self {
            let dir = tempfile::tempdir().unwrap();
            (0..files).for_each(|n| {
                drop(std::fs::File::create(dir.path().join(format!("File {n}"))).unwrap())
            });
            let root = fs::open(
                dir.path(),
                OFlags::RDONLY | OFlags::DIRECTORY,
                Mode::empty(),
            )
            .unwrap();
            Self { dir, root, known }
        }

        fn path(&self, name: &str) -> std::path::PathBuf {
            self.dir.path().join(name)
        }

        fn finds(&self, name: &str) -> Option<String> {
            match spell(
                self.root.as_fd(),
                &self.known,
                &RelPath::parse_smb(name).unwrap(),
            )
            .unwrap()
            {
                Resolved::Found(found) => Some(found.as_str().to_owned()),
                Resolved::Missing(_) => None,
            }
        }

        /// How often the directory is read meanwhile.
        fn reads(&self, work: impl FnOnce()) -> usize {
            let before = self.known.learned.load(Ordering::Relaxed);
            work();
            self.known.learned.load(Ordering::Relaxed) - before
        }

        /// As this process creates and removes.
        fn own(&self, change: impl FnOnce(&Path), added: Option<&str>) {
            let begun = self.known.changing(&self.root);
            change(self.dir.path());
            begun.unwrap().made(&self.root, added);
        }

        fn create(&self, name: &str) {
            self.own(
                |dir| drop(std::fs::File::create_new(dir.join(name)).unwrap()),
                Some(name),
            );
        }

        /// A change by another process. Where the clock of the file system is coarse it is repeated
        /// until the times show it.
        fn foreign(&self, change: impl Fn()) {
            let before = Stamp::of(&statx(&self.root).unwrap());
            loop {
                change();
                if Stamp::of(&statx(&self.root).unwrap()) != before {
                    return;
                }
            }
        }
    }

    const LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn a_large_directory_is_read_once_for_names_that_it_lacks() {
        let rig = Rig::new(KnownNames::trusting(LONG, LONG), 1000);
        assert_eq!(rig.reads(|| assert_eq!(rig.finds("missing"), None)), 1);
        assert_eq!(
            rig.reads(
                || (0..100).for_each(|n| assert_eq!(rig.finds(&format!("missing {n}")), None))
            ),
            0
        );
        assert_eq!(
            rig.finds("fILE 7").as_deref(),
            Some("File 7"),
            "another spelling"
        );
        // While this process goes on changing it.
        let reads = rig.reads(|| {
            for n in 0..100 {
                let name = format!("Neü {n}");
                assert_eq!(rig.finds(&name), None);
                rig.create(&name);
            }
        });
        assert_eq!(reads, 0);
        for n in 0..100 {
            assert_eq!(rig.finds(&format!("nEÜ {n}")), Some(format!("Neü {n}")));
        }
        rig.own(|dir| std::fs::remove_file(dir.join("Neü 5")).unwrap(), None);
        assert_eq!(rig.reads(|| assert_eq!(rig.finds("missing"), None)), 0);
        assert_eq!(rig.finds("neü 5"), None, "looked for on disk");
    }

    #[test]
    fn threads_that_create_at_once_do_not_make_each_other_read() {
        let rig = Rig::new(KnownNames::trusting(LONG, LONG), 1000);
        let reads = rig.reads(|| {
            std::thread::scope(|scope| {
                for thread in 0..8 {
                    let rig = &rig;
                    scope.spawn(move || {
                        for n in 0..50 {
                            let name = format!("of {thread} {n}");
                            assert_eq!(rig.finds(&name), None);
                            rig.create(&name);
                        }
                    });
                }
            });
        });
        assert_eq!(reads, 1);
        for (thread, n) in (0..8).flat_map(|thread| (0..50).map(move |n| (thread, n))) {
            assert_eq!(
                rig.finds(&format!("OF {thread} {n}")),
                Some(format!("of {thread} {n}"))
            );
        }
    }

    #[test]
    fn what_others_change_is_seen_at_once() {
        let rig = Rig::new(KnownNames::trusting(LONG, LONG), 1000);
        assert_eq!(rig.finds("missing"), None);
        for n in 0..20 {
            let (theirs, own) = (format!("Theirs {n}"), format!("Own {n}"));
            rig.create(&own);
            rig.foreign(|| {
                std::fs::write(rig.path("passing"), b"").unwrap();
                std::fs::remove_file(rig.path("passing")).unwrap();
                std::fs::write(rig.path(&theirs), b"").unwrap();
            });
            rig.create(&format!("{own} more"));
            assert_eq!(rig.finds(&theirs.to_uppercase()), Some(theirs.clone()));
            rig.foreign(|| {
                std::fs::rename(rig.path(&theirs), rig.path("renamed"))
                    .or_else(|_| std::fs::rename(rig.path("renamed"), rig.path(&theirs)))
                    .unwrap();
            });
            let now = if rig.path("renamed").exists() {
                "renamed".to_owned()
            } else {
                theirs
            };
            assert_eq!(rig.finds(&now.to_uppercase()), Some(now.clone()));
            std::fs::remove_file(rig.path(&now)).unwrap();
        }
    }

    /// The other nodes of this test are in this process, and may be silent.
    #[derive(Debug, Default)]
    struct Nodes(std::sync::atomic::AtomicBool);

    impl NamePeers for Nodes {
        fn changes(&self, inode: u64, within: Duration) -> Option<Vec<NameChange>> {
            let answers = !self.0.load(Ordering::Relaxed);
            name_changes::recent_name_changes(inode, within + LONG).filter(|_| answers)
        }
    }

    /// A node that has read a directory, and a second one that creates names in it.
    fn two_nodes(nodes: &Arc<Nodes>) -> (Rig, impl Fn(&Rig, &str) + use<>) {
        let node = || KnownNames {
            peers: Some(Peers {
                nodes: nodes.clone(),
                are_remote: true,
            }),
            ..KnownNames::trusting(LONG, LONG)
        };
        let (rig, other) = (Rig::new(node(), 1000), node());
        assert_eq!(rig.finds("missing"), None);
        let create = move |rig: &Rig, name: &str| {
            spell(rig.root.as_fd(), &other, &RelPath::parse_smb(name).unwrap()).unwrap();
            let begun = other.changing(&rig.root).unwrap();
            rig.foreign(|| {
                drop(std::fs::remove_file(rig.path(name)));
                std::fs::write(rig.path(name), b"").unwrap();
            });
            begun.made(&rig.root, Some(name));
        };
        (rig, create)
    }

    #[test]
    fn names_that_two_nodes_create_in_turn_cost_no_reading() {
        let nodes = Arc::default();
        let (rig, other_creates) = two_nodes(&nodes);
        let reads = rig.reads(|| {
            for n in 0..20 {
                other_creates(&rig, &format!("theirs {n}"));
                assert_eq!(rig.finds(&format!("own {n}")), None);
                rig.create(&format!("own {n}"));
            }
        });
        assert_eq!(reads, 0);
        other_creates(&rig, "last");
        assert_eq!(rig.finds("LAST").as_deref(), Some("last"));
        // A program's change is explained by no node, not even by a later change of one.
        rig.foreign(|| {
            drop(std::fs::remove_file(rig.path("local")));
            std::fs::write(rig.path("local"), b"").unwrap();
        });
        other_creates(&rig, "later");
        assert_eq!(rig.finds("LOCAL").as_deref(), Some("local"));
        other_creates(&rig, "untold");
        nodes.0.store(true, Ordering::Relaxed);
        assert_eq!(rig.finds("UNTOLD").as_deref(), Some("untold"));
    }

    #[test]
    fn a_name_that_another_node_creates_during_an_own_change_is_found() {
        let (rig, other_creates) = two_nodes(&Arc::default());
        let change = |dir: &Path| {
            other_creates(&rig, "theirs");
            std::fs::write(dir.join("own"), b"").unwrap();
        };
        rig.own(change, Some("own"));
        assert_eq!(rig.finds("THEIRS").as_deref(), Some("theirs"));
    }

    #[test]
    fn nothing_counts_for_ever_and_small_directories_are_not_remembered() {
        let rig = Rig::new(KnownNames::trusting(Duration::ZERO, Duration::ZERO), 1000);
        assert_eq!(
            rig.reads(|| (0..3).for_each(|_| assert_eq!(rig.finds("missing"), None))),
            3
        );
        let rig = Rig::new(KnownNames::trusting(LONG, LONG), NAMES_MIN - 1);
        assert_eq!(
            rig.reads(|| (0..3).for_each(|_| assert_eq!(rig.finds("missing"), None))),
            3
        );
        assert_eq!(rig.known.count.load(Ordering::Relaxed), 0);
        // One that this process goes on changing counts no longer than such a one does.
        let rig = Rig::new(KnownNames::trusting(LONG, Duration::ZERO), 1000);
        rig.known
            .known
            .lock()
            .directories
            .values_mut()
            .for_each(|directory| directory.until = Instant::now() + LONG);
        rig.create("new");
        assert_eq!(rig.reads(|| assert_eq!(rig.finds("missing"), None)), 1);
    }

    #[test]
    fn the_number_of_names_is_bounded_and_the_directory_used_last_stays() {
        let known = KnownNames::trusting(LONG, LONG);
        let directory = |inode: u64| {
            let mut stat = statx(&fs::open("/", OFlags::PATH, Mode::empty()).unwrap()).unwrap();
            stat.stx_ino = inode;
            stat
        };
        let names = |count: usize| Names((0..count as u64).collect(), Instant::now());
        known.learn(&directory(1), names(NAMES_MAX / 2));
        known.learn(&directory(2), names(NAMES_MAX / 2));
        assert!(
            known.lacks(&directory(1), "a")
                && known.lacks(&directory(2), "a")
                && known.lacks(&directory(1), "a")
        );
        known.learn(&directory(3), names(NAMES_MAX / 2));
        assert!(
            known.lacks(&directory(1), "a")
                && !known.lacks(&directory(2), "a")
                && known.lacks(&directory(3), "a")
        );
        known.learn(&directory(3), names(NAMES_MAX + 1));
        assert!(!known.lacks(&directory(3), "a"));
        assert_eq!(known.known.lock().names, NAMES_MAX / 2);
    }
}
