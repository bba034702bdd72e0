//! An ordinary directory in `.snap` plays the read-only snapshot of CephFS.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Barrier;

use rustix::fs::inotify;

use super::super::tests::{BLOCK, job, open, path, read};
use super::*;
use crate::{BackendFile, Ea, SnapshotJob, SnapshotProgress, Stability::Cached, Want};

const LAYER: &str = ".holdfast-volume.snapshots/s.layer";
const LOCATION: &str = ".holdfast-volume.snapshots/s.layer/base";

/// A share with a layer over a snapshot.
struct Share(tempfile::TempDir);

impl Share {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(".snap")).unwrap();
        let share = Self(dir);
        share.commit();
        fill(&share.snapshot());
        share
    }

    fn commit(&self) {
        let job = SnapshotJob {
            directory: self.0.path().display().to_string(),
            ..job()
        };
        let made = self
            .live()
            .make_snapshot(&job, &SnapshotProgress::default());
        assert_eq!(made.unwrap().location, LOCATION);
    }

    fn snapshot(&self) -> PathBuf {
        self.0.path().join(".snap/s")
    }

    fn live(&self) -> PosixBackend {
        PosixBackend::open_root(self.0.path()).unwrap()
    }

    /// The layer as one more node sees it.
    fn node(&self) -> Overlay {
        self.live().open_overlay(LOCATION, 7).unwrap().unwrap()
    }

    fn count(&self, directory: &str) -> usize {
        let directory = self.0.path().join(LAYER).join(directory);
        directory.read_dir().unwrap().count()
    }
}

fn fill(root: &Path) {
    std::fs::create_dir_all(root.join("d/e")).unwrap();
    std::fs::create_dir(root.join("e")).unwrap();
    std::fs::write(root.join("d/disk"), vec![1; 3 * BLOCK]).unwrap();
    for name in ["a", "d/a", "d/e/a", "d/x:y"] {
        std::fs::write(root.join(name), name).unwrap();
    }
    let disk = PosixBackend::open_root(root).unwrap();
    for (file, bytes) in [("a", 5), (r"d\disk", 2 * BLOCK)] {
        let how = OpenHow::create_new(FileKind::File);
        let stream = disk.open_stream(&path(file), "s", &how).unwrap().file;
        stream.write_at(0, &vec![2; bytes], Cached).unwrap();
    }
}

fn open_stream(fs: &dyn Backend, file: &str, stream: &str) -> Arc<dyn BackendFile> {
    let how = OpenHow::existing(Want::READ_WRITE);
    fs.open_stream(&path(file), stream, &how).unwrap().file
}

/// What clients see of all files, by path.
fn contents(fs: &dyn Backend) -> BTreeMap<String, String> {
    let (mut all, mut stack) = (BTreeMap::new(), vec![RelPath::root()]);
    let sum = |file: &dyn BackendFile| crate::key::fnv1a(read(file));
    while let Some(above) = stack.pop() {
        let directory = open(fs, &above.to_smb());
        for name in directory.names().unwrap() {
            let listed = directory.entry(&name).unwrap().unwrap().metadata;
            let at = above.join(&name).unwrap();
            let file = open(fs, &at.to_smb());
            assert_eq!(listed.key, file.key());
            let (size, links, mode) = (listed.size, listed.links, listed.mode);
            let mut seen = format!("{size} {links} {mode:o} {:?}", file.eas().unwrap());
            for stream in file.streams().unwrap() {
                let data = sum(&*open_stream(fs, &at.to_smb(), &stream.name));
                seen += &format!(" {}={data}", stream.name);
            }
            if listed.is_directory() {
                stack.push(at.clone());
            } else {
                seen += &format!(" {}", sum(&*file));
            }
            all.insert(at.to_smb(), seen);
        }
    }
    all
}

#[test]
fn a_commit_touches_no_entry_and_reading_creates_none() {
    let share = Share(tempfile::tempdir().unwrap());
    let root = share.0.path();
    std::fs::create_dir(root.join(".snap")).unwrap();
    std::fs::create_dir(root.join("many")).unwrap();
    for number in 0..=5000 {
        std::fs::write(root.join(format!("many/{number}")), "").unwrap();
    }
    let events = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
    inotify::add_watch(&events, root.join("many"), inotify::WatchFlags::ALL_EVENTS).unwrap();
    share.commit();
    let event = rustix::io::read(&events, &mut [0; 4096]);
    assert_eq!(event, Err(rustix::io::Errno::AGAIN));
    // The commit has not seen these either: the layer depends on nothing in the snapshot.
    std::fs::rename(root.join("many"), share.snapshot().join("many")).unwrap();
    let fs = share.node();
    let names = open(&fs, "many").names().unwrap();
    assert_eq!(names.len(), 5000 + 1);
    assert_eq!(read(&*open(&fs, r"MANY\7")), []);
    assert_eq!(share.count(""), 3);
    assert_eq!([CHANGED, "maps"].map(|part| share.count(part)), [0, 0]);
    open(&fs, r"many\7").write_at(0, b"x", Cached).unwrap();
    assert_eq!(share.count(CHANGED), 1);
}

/// Applies one of the operations, chosen by `draws`.
fn change(fs: &dyn Backend, draws: [usize; 4], step: u8) -> Result<()> {
    const PATHS: [&str; 14] = [
        "a",
        "A",
        "d",
        "e",
        "n",
        r"d\a",
        r"D\DISK",
        r"d\disk",
        r"d\e",
        r"d\e\a",
        r"e\a",
        r"n\a",
        r"e\e",
        "d\\x\u{F022}y",
    ];
    let [at, to] = [draws[1], draws[2]].map(|draw| path(PATHS[draw % PATHS.len()]));
    let (replace, writing) = (
        draws[3].is_multiple_of(2),
        OpenHow::existing(Want::READ_WRITE),
    );
    let file = || fs.open(&at, &writing).map(|opened| opened.file);
    let with = |disposition| OpenHow {
        disposition,
        ..writing.clone()
    };
    match draws[0] % 14 {
        0..3 => fs.rename(&at, &to, replace, Cached),
        3 => fs.link(&at, &to, replace, Cached),
        4 => fs.unlink(&at, None, Cached),
        5 => fs.remove_dir(&at, None, Cached),
        6 => fs
            .open(&at, &OpenHow::create_new(FileKind::Directory))
            .map(drop),
        7 => fs
            .open(&at, &with(CreateDisposition::OverwriteIf))
            .map(drop),
        8 => file()?.write_at(u64::from(step) * 5000, &[step], Cached),
        9 => file()?.set_eas(&[Ea {
            name: "E".to_owned(),
            value: vec![step],
        }]),
        10 => (fs
            .open_stream(&at, "s", &with(CreateDisposition::OpenIf))?
            .file)
            .write_at(1, &[step], Cached),
        11 => fs.rename_stream(&at, "s", "t", replace),
        12 => fs.remove_stream(&at, "s", None, Cached),
        _ => file()?.set_owner(None, None, Some(0o770)),
    }
}

#[test]
fn two_nodes_change_it_as_a_full_copy_would_change() {
    for seed in 0..10_u64 {
        let (share, copy) = (Share::new(), tempfile::tempdir().unwrap());
        fill(copy.path());
        let expected = PosixBackend::open_root(copy.path()).unwrap();
        let (nodes, before) = ([share.node(), share.node()], contents(&expected));
        for step in 0..40_u8 {
            let draws = [0, 1, 2, 3].map(|n| {
                let hash =
                    crate::key::fnv1a([n, u64::from(step), seed, n].map(u64::to_le_bytes).concat());
                usize::try_from(hash >> 33).unwrap()
            });
            let [one, other] = [step, step + 1].map(|n| &nodes[usize::from(n % 2)]);
            let done = [one as &dyn Backend, &expected]
                .map(|fs| change(fs, draws, step).map_err(|error| error.status()));
            assert_eq!(done[0], done[1], "seed {seed}, step {step}: {draws:?}");
            assert_eq!(
                contents(other),
                contents(&expected),
                "seed {seed}, step {step}"
            );
        }
        assert_eq!(
            contents(&share.node().lower),
            before,
            "the snapshot is unchanged"
        );
    }
}

#[test]
fn open_handles_and_keys_follow_the_changes_of_another_node() {
    let share = Share::new();
    let (one, other) = (share.node(), share.node());
    let (disk, folder) = (open(&one, r"d\disk"), open(&one, "d"));
    let (stream, before) = (open_stream(&one, r"d\disk", "s"), disk.metadata().unwrap());
    open(&other, r"d\disk").write_at(0, &[9], Cached).unwrap();
    open_stream(&other, r"d\disk", "s").set_len(1).unwrap();
    other
        .rename(&path("d"), &path(r"e\moved"), false, Cached)
        .unwrap();
    other.unlink(&path(r"e\moved\a"), None, Cached).unwrap();
    assert_eq!((&read(&*disk)[..2], read(&*stream)), (&[9, 1][..], vec![2]));
    assert_eq!(folder.names().unwrap(), ["disk", "e", "x\u{F022}y"]);
    let after = other.lookup(&path(r"e\moved\disk")).unwrap().metadata;
    assert_eq!((after.key, after.creation), (before.key, before.creation));
    assert_eq!(other.key_at(&path(r"e\moved")).unwrap(), folder.key());

    let (deleted, renamed) = (open(&one, "a"), open_stream(&one, "a", "s"));
    one.rename_stream(&path("a"), "s", "t", false).unwrap();
    other
        .unlink(&path("a"), Some(deleted.key()), Cached)
        .unwrap();
    deleted.write_at(1, b"b", Cached).unwrap();
    assert_eq!(
        (read(&*deleted), read(&*renamed)),
        (b"ab".to_vec(), vec![2; 5])
    );
    assert!(one.lookup(&path("a")).is_err());
}

#[test]
fn nodes_that_make_the_first_change_together_lose_nothing() {
    for _ in 0..10 {
        let (share, start) = (Share::new(), Barrier::new(4));
        std::thread::scope(|scope| {
            for number in 0..4_u8 {
                let (fs, start) = (share.node(), &start);
                scope.spawn(move || {
                    let disk = open(&fs, r"d\disk");
                    start.wait();
                    disk.write_at(number.into(), &[7], Cached).unwrap();
                    let how = OpenHow::create_new(FileKind::File);
                    fs.open(&path(&format!(r"e\{number}")), &how).unwrap();
                });
            }
        });
        let fs = share.node();
        assert_eq!(read(&*open(&fs, r"d\disk"))[..5], [7, 7, 7, 7, 1]);
        assert_eq!(open(&fs, "e").names().unwrap().len(), 4);
        assert_eq!([CHANGED, "maps"].map(|part| share.count(part)), [2, 1]);
    }
}

#[test]
fn a_crash_after_any_step_shows_no_change_and_a_late_step_brings_no_name_back() {
    for (name, steps) in [r"d\disk", r"d\e"]
        .into_iter()
        .flat_map(|name| (0..4).map(move |n| (name, n)))
    {
        let share = Share::new();
        let (crashed, survivor) = (share.node(), share.node());
        let before = contents(&survivor);
        let [parent, item] = ["d", name].map(|name| crashed.find(&path(name)).unwrap().0);
        let move_name = || {
            crashed
                .move_name(&item, &crashed.copy_up(&parent).unwrap())
                .unwrap()
        };
        std::fs::create_dir_all(share.0.path().join(LAYER).join("changed/new-0/copy")).unwrap();
        for copied in [&parent, &item].into_iter().take(steps) {
            crashed.copy_up(copied).unwrap();
        }
        if steps == 3 {
            move_name();
        }
        assert_eq!(contents(&survivor), before, "{name} after {steps} steps");
        survivor
            .rename(&path(name), &path("moved"), false, Cached)
            .unwrap();
        let after = contents(&survivor);
        assert_eq!((after.get(name), &after["moved"]), (None, &before[name]));
        move_name();
        assert_eq!(contents(&survivor), after);
    }
}

#[test]
fn links_lead_to_the_changed_files_and_never_out_of_the_layer() {
    let share = Share::new();
    for (target, link) in [
        ("../d", "e/in"),
        ("d/a", "file"),
        ("..", "up"),
        ("/", "out"),
        ("o", "o"),
    ] {
        symlink(target, share.snapshot().join(link)).unwrap();
    }
    let fs = share.node();
    open(&fs, r"e\in\a").write_at(0, b"new", Cached).unwrap();
    assert_eq!(read(&*open(&fs, "file")), b"new");
    assert_eq!(
        open(&fs, "e").entry("in").unwrap().unwrap().metadata.key,
        open(&fs, "d").key()
    );
    assert_eq!(fs.security_on_the_way(&path("file")).unwrap().len(), 2);
    assert_eq!(fs.resolve_links(&path(r"e\in\a")).unwrap(), path(r"d\a"));
    for link in ["up", "out", "o"] {
        assert!(matches!(
            fs.lookup(&path(link)),
            Err(BackendError::Escapes { .. })
        ));
        assert_eq!(open(&fs, "").entry(link).unwrap(), None);
    }
    assert!(
        fs.rename(&path("file"), &path(r"d\a"), true, Cached)
            .is_err()
    );
    fs.rename(&path("file"), &path("link"), false, Cached)
        .unwrap();
    assert!(fs.has_symlink(&path("link")));
    fs.unlink(&path("link"), None, Cached).unwrap();
    fs.remove_dir(&path(r"e\in"), None, Cached).unwrap();
    assert_eq!(read(&*open(&fs, r"d\a")), b"new");
    assert!(fs.is_dir_empty(&path("e")).unwrap());
}

#[test]
fn a_file_is_set_aside_and_found_again() {
    let share = Share::new();
    let (fs, aside) = (share.node(), RelPath::set_aside(1));
    let key = fs.key_at(&path("a")).unwrap();
    let mut how = OpenHow::create_new(FileKind::Directory);
    how.create.mode = Some(0o700);
    fs.open(&RelPath::of_set_aside(), &how).unwrap();
    fs.rename(&path("a"), &aside, false, Cached).unwrap();
    assert_eq!(open(&fs, "").names().unwrap(), ["d", "e"]);
    share.node().unlink(&aside, Some(key), Cached).unwrap();
}

#[test]
fn the_format_stays_and_an_older_version_cannot_open_it() {
    let share = Share::new();
    let fs = share.live().snapshot(LOCATION, 7).unwrap();
    let file = open(&*fs, "a");
    file.set_len(0).unwrap();
    // The SHA-256 of "a" begins like this.
    assert_eq!(
        file.key(),
        FileKey::new(7, 0xca97_8112_ca1b_bdca, 0xfac2_31b3_9a23_dc4d)
    );
    let entry = share
        .0
        .path()
        .join(LAYER)
        .join("changed/ca978112ca1bbdcafac231b39a23dc4d");
    for name in ["copy", "name"] {
        let origin = xattr::get(entry.join(name), "user.holdfast.layer").unwrap();
        assert_eq!(origin.unwrap(), b"a");
    }
    assert_eq!(
        std::fs::read(share.0.path().join(LOCATION)).unwrap(),
        b".snap/s"
    );
    // Version 0.3.0 opens every location this way.
    assert!(share.live().snapshot_view(LOCATION, 7).is_err());
    crate::posix::snapshot::layer::lifecycle::remove(&share.live().shared.root, "s").unwrap();
    assert!(!share.0.path().join(LAYER).exists());
}

#[test]
fn links_obey_the_rules_of_their_path() {
    let share = Share::new();
    for (target, link) in [("e", "d/in"), ("../a", "d/out"), ("d", "home")] {
        std::os::unix::fs::symlink(target, share.snapshot().join(link)).unwrap();
    }
    let fs = share.node();
    let escapes = |at: &RelPath| matches!(fs.lookup(at), Err(BackendError::Escapes { .. }));
    for home in ["d", "home"] {
        let at = |name: &str| path(&format!(r"{home}\{name}")).confined(1);
        assert_eq!(fs.resolve_links(&at(r"in\a")).unwrap(), at(r"e\a"));
        assert!(escapes(&at("out")) && !escapes(&at("out").confined(0)));
        assert!(escapes(&at(r"in\a").no_follow(true)));
        let link = fs.walk(&at("out").no_follow(true)).unwrap().end.unwrap();
        assert!(link.metadata.is_symlink());
    }
    let (old, new) = (path(r"d\in").no_follow(true), path("moved").no_follow(true));
    fs.rename(&old, &new, false, Cached).unwrap();
    let key = fs.key_at(&new).unwrap();
    fs.unlink(&path("moved"), Some(key), Cached).unwrap();
    assert!(fs.lookup(&new).is_err() && fs.lookup(&path(r"d\e\a")).is_ok());
}
