//! The cache against real directories, which this process and others change.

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

fn trusting(trust: Duration, trust_changing: Duration) -> KnownNames {
    let cache = Arc::new(Mutex::new(NameCache::new(1 << 20)));
    KnownNames::trusting(cache, trust, trust_changing)
}

#[test]
fn a_large_directory_is_read_once_for_names_that_it_lacks() {
    let rig = Rig::new(trusting(LONG, LONG), 1000);
    assert_eq!(rig.reads(|| assert_eq!(rig.finds("missing"), None)), 1);
    assert_eq!(
        rig.reads(|| (0..100).for_each(|n| assert_eq!(rig.finds(&format!("missing {n}")), None))),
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
fn short_names_are_found_without_another_read() {
    let rig = Rig::new(trusting(LONG, LONG), 1000);
    let finds = |long: &str| rig.finds(&crate::name::short_name(long).to_lowercase());
    assert_eq!(rig.reads(|| assert_eq!(finds("File 1000"), None)), 1);
    let reads = rig.reads(|| {
        assert_eq!(finds("Übersicht.xlsx"), None);
        rig.create("Übersicht.xlsx");
        for name in ["File 7", "Übersicht.xlsx"] {
            assert_eq!(finds(name).as_deref(), Some(name));
        }
        rig.own(
            |dir| std::fs::remove_file(dir.join("File 7")).unwrap(),
            None,
        );
        assert_eq!(finds("File 7"), None);
    });
    assert_eq!(reads, 0);
    rig.foreign(|| {
        _ = std::fs::remove_file(rig.path("File 1000"));
        std::fs::write(rig.path("File 1000"), "").unwrap();
    });
    assert_eq!(finds("File 1000").as_deref(), Some("File 1000"));
}

#[test]
fn threads_that_create_at_once_do_not_make_each_other_read() {
    let rig = Rig::new(trusting(LONG, LONG), 1000);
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
    let rig = Rig::new(trusting(LONG, LONG), 1000);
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
    let node = || {
        let mut known = trusting(LONG, LONG);
        known.share_with(nodes.clone(), true);
        known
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
    let rig = Rig::new(trusting(Duration::ZERO, Duration::ZERO), 1000);
    assert_eq!(
        rig.reads(|| (0..3).for_each(|_| assert_eq!(rig.finds("missing"), None))),
        3
    );
    let rig = Rig::new(trusting(LONG, LONG), NAMES_MIN - 1);
    assert_eq!(
        rig.reads(|| (0..3).for_each(|_| assert_eq!(rig.finds("missing"), None))),
        3
    );
    assert!(!rig.known.has_cached.load(Ordering::Relaxed));
    // One that this process goes on changing counts no longer than such a one does.
    let rig = Rig::new(trusting(LONG, Duration::ZERO), 1000);
    rig.create("new");
    assert_eq!(rig.reads(|| assert_eq!(rig.finds("missing"), None)), 1);
}

#[test]
fn other_spellings_and_saves_cost_no_reading() {
    let rig = Rig::new(trusting(LONG, LONG), 1000);
    let rename = |from: &str, to: &str| {
        assert_eq!(rig.finds(to), None);
        let change = |dir: &Path| std::fs::rename(dir.join(from), dir.join(to)).unwrap();
        rig.own(change, Some(to));
    };
    let reads = rig.reads(|| {
        for n in 0..20 {
            let name = format!("File {n}");
            assert_eq!(rig.finds(&name.to_uppercase()), Some(name.clone()));
            rig.create("new.tmp");
            rename(&name, "old.tmp");
            rename("new.tmp", &name.to_lowercase());
            rig.own(
                |dir| std::fs::remove_file(dir.join("old.tmp")).unwrap(),
                None,
            );
            assert_eq!(rig.finds(&name), Some(name.to_lowercase()));
        }
    });
    assert_eq!(reads, 1);
}

/// A read of a directory with names of ten bytes, which has not changed since 1970.
fn reading(known: &KnownNames, inode: u64, names: std::ops::Range<usize>) -> Reading {
    let fd = fs::open("/", OFlags::PATH, Mode::empty()).unwrap();
    let mut stat = statx(&fd).unwrap();
    (stat.stx_ino, stat.stx_ctime.tv_sec) = (inode, 1);
    let mut reading = known.reading(Instant::now(), stat);
    for name in names.map(|n| format!("{n:010}")) {
        reading.add(fd.as_fd(), name.as_bytes(), fs::FileType::RegularFile);
    }
    reading
}

#[test]
fn all_backends_share_one_limit_and_the_directory_used_last_stays() {
    let one = trusting(LONG, LONG);
    let other = KnownNames::trusting(Arc::clone(&one.cache), LONG, LONG);
    let has = |known: &KnownNames, inode| known.has(&reading(known, inode, 0..0).before);
    one.learn(reading(&one, 1, 0..30_000));
    one.learn(reading(&one, 2, 0..30_000));
    assert!(has(&one, 2) && has(&one, 1));
    other.learn(reading(&other, 3, 0..30_000));
    assert!(has(&one, 1) && !has(&one, 2) && has(&other, 3) && !has(&other, 1));
    one.learn(reading(&one, 4, 0..100_000));
    assert!(has(&one, 4) && !has(&one, 1) && !has(&other, 3));
}

#[test]
fn a_listing_starts_from_the_cache_only_if_the_times_prove_it_current() {
    let known = trusting(LONG, LONG);
    let starts = |stat: &Statx, shared| known.list(stat, ListStage::Start, shared).is_some();
    let mut stat = reading(&known, 1, 0..0).before;
    known.learn_list(reading(&known, 1, 0..1000), false);
    assert!(starts(&stat, false) && !starts(&stat, true));
    assert_eq!(known.spellings(&stat, "missing"), Some(Vec::new()));
    stat.stx_ctime.tv_sec += 1;
    assert!(!starts(&stat, false));
    let mut changing = reading(&known, 2, 0..1000);
    changing.is_settled = false;
    let stat = changing.before;
    let at = known.learn_list(changing, false).unwrap().cached_at;
    assert!(!starts(&stat, false));
    assert_eq!(known.spellings(&stat, "missing"), None);
    let stage = ListStage::Continue(at.unwrap());
    assert!(known.list(&stat, stage, true).is_some());
}

#[test]
fn a_listing_never_continues_in_an_earlier_read() {
    for shared in [false, true] {
        let known = trusting(LONG, LONG);
        let mut earlier = reading(&known, 1, 0..1000);
        earlier.began -= Duration::from_millis(1);
        let stat = earlier.before;
        let later = known.learn_list(reading(&known, 1, 0..1001), shared);
        known.learn_list(earlier, shared);
        let stage = ListStage::Continue(later.unwrap().cached_at.unwrap());
        assert_eq!(known.list(&stat, stage, shared).unwrap().list.len(), 1001);
    }
}

#[test]
fn a_file_that_leaves_a_large_directory_does_not_have_it_read_again() {
    use crate::{Backend as _, PosixBackend, Stability};
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("large")).unwrap();
    for number in 0..2 * NAMES_MIN {
        std::fs::File::create(dir.path().join(format!("large/{number}.txt"))).unwrap();
    }
    let backend = PosixBackend::open_root(dir.path()).unwrap();
    let (known, path) = (&backend.shared.names, |text: &str| {
        RelPath::parse_smb(text).unwrap()
    });
    let large = std::fs::File::open(dir.path().join("large"))
        .unwrap()
        .into();
    // On a busy machine, what is known can expire during a try.
    let is_kept = (0..NAMES_MIN).any(|number| {
        backend.lookup(&path("large\\missing")).unwrap_err();
        let (from, to) = (path(&format!("large\\{number}.txt")), path("moved"));
        let before = Stamp::of(&statx(&large).unwrap()).digest();
        backend.rename(&from, &to, true, Stability::Cached).unwrap();
        let after = statx(&large).unwrap();
        Stamp::of(&after).digest() != before && known.known_spellings(&after, "missing").is_some()
    });
    assert!(is_kept);
    backend.lookup(&path("large\\0.TXT")).unwrap_err();
}
