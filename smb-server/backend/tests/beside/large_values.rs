//! Streams, extended attributes and descriptors beyond the room of a file's attributes.

use std::{sync::atomic::AtomicU64, time::Duration};

use smb_backend::Stability::{Cached, Stable};
use smb_backend::{
    Ea, LargeValues, Overwrite, StoredDescriptor, check_large_values, free_released_values,
    has_released_values, has_retired_values,
};

use super::*;

fn with_stream() -> (TempDir, PosixBackend) {
    let (dir, fs) = share();
    make(&fs, "a", b"");
    make(&fs, "a:s", &[1; 10])
        .write_at(10, &vec![1; LARGE - 10], Stable)
        .unwrap();
    (dir, fs)
}

fn check(fs: &PosixBackend, repair: bool) -> LargeValues {
    check_large_values(std::slice::from_ref(fs), repair, &AtomicU64::new(0)).unwrap()
}

/// What a node does by itself, until nothing is left to do.
fn free_released(dir: &TempDir, fs: &PosixBackend) {
    for _ in 0..3 {
        free_released_values(std::slice::from_ref(fs), &AtomicU64::new(0)).unwrap();
    }
    assert!(!has_released_values(dir.path(), Duration::ZERO, 0));
}

/// Whether this file system forgets a descriptor with the name that it was opened by, as libfuse
/// does.
fn goes_by_paths() -> bool {
    use rustix::fs::{Mode, OFlags};
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let opened = rustix::fs::open(&*file, OFlags::PATH, Mode::empty()).unwrap();
    file.close().unwrap();
    rustix::fs::fstat(opened).is_err()
}

#[test]
fn a_stream_follows_its_file_and_goes_with_the_last_name() {
    let (dir, fs) = with_stream();
    let stream = open(&fs, "a:S");
    fs.rename(&p("a"), &p("b"), false, Cached).unwrap();
    fs.link(&p("b"), &p("c"), false, Cached).unwrap();
    fs.unlink(&p("b"), None, Cached).unwrap();
    let stream = if goes_by_paths() {
        open(&fs, "c:S")
    } else {
        stream
    };
    fs.rename_stream(&p("c"), "s", "t", false).unwrap();
    assert_eq!(stream.append(&[1], Cached).unwrap(), LARGE as u64);
    let other_node = PosixBackend::open_root(dir.path()).unwrap();
    assert_eq!(read(&other_node, "c:t"), vec![1; LARGE + 1]);
    assert_eq!(fs.streams(&p("c")).unwrap()[0].size, LARGE as u64 + 1);
    assert_eq!(
        (open(&fs, "").names().unwrap(), stream.eas().unwrap()),
        (vec!["c".to_owned()], vec![])
    );
    assert!(!has_retired_values(dir.path(), Duration::ZERO));

    fs.unlink(&p("c"), None, Cached).unwrap();
    free_released(&dir, &fs);
    assert_eq!(check(&fs, false), LargeValues::default());
    sh(
        &dir,
        "rmdir .holdfast-volume.large/files .holdfast-volume.large/retired",
    );
}

#[test]
fn a_stream_has_a_name_of_255_characters() {
    let (_dir, fs) = share();
    let file = make(&fs, "a", b"");
    let names = || {
        Vec::from_iter(
            file.streams()
                .unwrap()
                .into_iter()
                .map(|stream| stream.name),
        )
    };
    for (long, size) in [("ä".repeat(255), LARGE), ("n".repeat(255), 3)] {
        let upper = long.to_uppercase();
        make(&fs, &format!("a:{long}"), &vec![1; size]);
        assert_eq!(read(&fs, &format!("a:{upper}")), vec![1; size]);
        for (from, to) in [(&*long, &*upper), (&long, "short"), ("short", &long)] {
            fs.rename_stream(&p("a"), from, to, false).unwrap();
            assert_eq!(names(), [to]);
        }
        assert_eq!(read(&fs, &format!("a:{long}")), vec![1; size]);
        fs.remove_stream(&p("a"), &long, None, Cached).unwrap();
        assert_eq!((names().len(), file.eas().unwrap().len()), (0, 0));
    }
}

#[test]
fn a_repair_gives_a_copy_its_own_values() {
    let (dir, fs) = with_stream();
    sh(&dir, "for n in b c d; do cp --preserve=xattr a $n; done");
    open(&fs, "b:s").set_len(3).unwrap();
    open(&fs, "d")
        .overwrite(&Overwrite::default(), Cached)
        .unwrap();
    assert_eq!(
        (
            read(&fs, "a:s").len(),
            read(&fs, "b:s").len(),
            fs.streams(&p("d")).unwrap().len()
        ),
        (LARGE, 3, 0)
    );
    assert_eq!(check(&fs, true).copies, 1);
    fs.unlink(&p("a"), None, Cached).unwrap();
    assert_eq!(read(&fs, "c:s"), vec![1; LARGE]);
}

/// The large stream, attribute and descriptor of a file.
fn values(fs: &PosixBackend, name: &str) -> impl PartialEq + use<> {
    let (file, data) = (open(fs, name), read(fs, &format!("{name}:s")));
    let streams = Vec::from_iter(file.streams().unwrap().into_iter().map(|it| it.name));
    (
        data,
        streams,
        file.eas().unwrap(),
        file.security().unwrap().stored,
    )
}

fn large_ea(byte: u8, bytes: usize) -> [Ea; 1] {
    let (name, value) = ("E".to_owned(), vec![byte; bytes]);
    [Ea { name, value }]
}

#[test]
fn no_change_of_an_original_or_of_its_local_copy_reaches_the_other() {
    let changes: [fn(&PosixBackend, &str, &str); 13] = [
        |fs, _, s| open(fs, s).write_at(5, b"new", Cached).unwrap(),
        |fs, _, s| _ = open(fs, s).append(b"new", Stable).unwrap(),
        |fs, _, s| open(fs, s).set_len(3).unwrap(),
        |fs, _, s| open(fs, s).set_len(0).unwrap(),
        |fs, f, _| _ = make(fs, &format!("{f}:t"), &vec![2; LARGE]),
        |fs, f, _| fs.remove_stream(&p(f), "s", None, Cached).unwrap(),
        |fs, f, _| {
            fs.rename_stream(&p(f), "s", "t", false).unwrap();
            open(fs, &format!("{f}:t")).set_len(3).unwrap();
        },
        |fs, f, _| open(fs, f).set_eas(&large_ea(2, 60_000)).unwrap(),
        |fs, f, _| open(fs, f).set_eas(&large_ea(0, 0)).unwrap(),
        |fs, f, _| open(fs, f).set_security_descriptor(&descriptor(2)).unwrap(),
        |fs, f, _| {
            open(fs, f)
                .overwrite(&Overwrite::default(), Cached)
                .unwrap()
        },
        |fs, f, _| fs.unlink(&p(f), None, Cached).unwrap(),
        |fs, f, _| fs.rename(&p("other"), &p(f), true, Cached).unwrap(),
    ];
    for (number, change) in changes.iter().enumerate() {
        for (changed, kept) in [("a", "copy"), ("copy", "a")] {
            let (dir, fs) = with_stream();
            let file = open(&fs, "a");
            file.set_eas(&large_ea(1, 60_000)).unwrap();
            file.set_security_descriptor(&descriptor(1)).unwrap();
            let before = values(&fs, "a");
            sh(&dir, "touch other; cp -a a copy");
            change(&fs, changed, &format!("{changed}:s"));
            assert!(values(&fs, kept) == before, "change {number} of {changed}");
            free_released(&dir, &fs);
            assert_eq!([true; 2].map(|it| check(&fs, it).damaged), [0; 2]);
            assert!(values(&fs, kept) == before, "change {number} of {changed}");
        }
    }
}

#[test]
fn each_open_copies_a_stream_once_and_the_old_data_are_freed() {
    let (dir, fs) = with_stream();
    let count = |annexes| {
        let all = "find .holdfast-volume.large";
        sh(
            &dir,
            &format!("test $({all} -name '*-*-*' -type d | wc -l) = {annexes}"),
        );
    };
    let opens = [open(&fs, "a:s"), open(&fs, "a:s")];
    for (at, stream) in (0..10).zip(opens.iter().cycle()) {
        stream.write_at(at, &[7], Cached).unwrap();
    }
    count(3);
    let is_due = |bytes| has_released_values(dir.path(), Duration::MAX, bytes);
    assert!(is_due(2 * LARGE as u64) && !is_due(3 * LARGE as u64));

    // A file that is outside the share for a while keeps its values.
    sh(&dir, "mv a .holdfast-volume.away");
    free_released(&dir, &fs);
    sh(&dir, "mv .holdfast-volume.away a");
    count(1);
    assert!(read(&fs, "a:s") == [vec![7; 10], vec![1; LARGE - 10]].concat());
}

#[test]
fn a_check_finds_lost_pointers_and_names_lost_values() {
    let (dir, fs) = with_stream();
    if open(&fs, "a").key().generation != 0 {
        (0..8).for_each(|_| _ = open(&fs, "a:s").append(&[1], Cached).unwrap());
        xattr::remove(dir.path().join("a"), "user.holdfast.large").unwrap();
        assert_eq!(check(&fs, true).found_again, 1);
        assert_eq!(read(&fs, "a:s").len(), LARGE + 8);
    }
    sh(&dir, "rm -r .holdfast-volume.large");
    assert!(check(&fs, true).damaged_paths[0].ends_with("/a"));
}

#[test]
fn full_attributes_make_room_for_each_other() {
    let (_dir, fs) = share();
    let file = make(&fs, "a", b"");
    let eas: Vec<Ea> = (100..200)
        .map(|n| Ea {
            name: format!("E{n}"),
            value: vec![n; 30],
        })
        .collect();
    file.set_eas(&eas).unwrap();
    for length in [20, 3000, 100_000, 20] {
        let descriptor = [vec![1, 0, 0, 0x80], vec![0; length - 4]].concat();
        file.set_security_descriptor(&descriptor).unwrap();
        make(
            &fs,
            &format!("a:s{}", file.streams().unwrap().len()),
            &[7; 3000],
        );
        assert_eq!(
            file.security().unwrap().stored,
            StoredDescriptor::Bytes(descriptor)
        );
    }
    assert_eq!(
        (file.eas().unwrap(), read(&fs, "a:s0")),
        (eas, vec![7; 3000])
    );
    assert_eq!(open(&fs, "").ea_lengths_of("a").unwrap().len(), 100);
}

#[test]
fn a_changed_descriptor_is_damaged_and_not_believed() {
    let (dir, fs) = share();
    let file = make(&fs, "a", b"");
    file.set_security_descriptor(&vec![0; 100_000]).unwrap();
    sh(&dir, "truncate -s -1 .holdfast-volume.large/descriptors/*");
    assert_eq!(file.security().unwrap().stored, StoredDescriptor::Damaged);
}

/// The layout of docs/formats/records.md, written by hand.
#[test]
fn the_first_format_is_read() {
    let ((dir, fs), annex) = (share(), "c-0-000102030405060708090a0b0c0d0e0f");
    sh(
        &dir,
        &format!(
            "umask 77; touch a; d=.holdfast-volume.large/files/{annex}; mkdir -p $d; cd $d; printf one >'user.DosStream.s:$DATA'; printf two >user.E"
        ),
    );
    xattr::set(
        dir.path().join("a"),
        "user.holdfast.large",
        annex.as_bytes(),
    )
    .unwrap();
    assert_eq!(read(&fs, "a:s"), b"one");
    assert_eq!(open(&fs, "a").eas().unwrap()[0].value, b"two");
}

#[test]
fn a_replaced_link_leaves_the_values_of_its_target() {
    let (dir, fs) = with_stream();
    sh(&dir, "touch new other; ln -s a one; ln -s a two");
    fs.rename(&p("new"), &p("one"), true, Cached).unwrap();
    fs.link(&p("other"), &p("two"), true, Cached).unwrap();
    assert_eq!(read(&fs, "a:s").len(), LARGE);
    fs.rename(&p("one"), &p("A"), true, Cached).unwrap();
    free_released(&dir, &fs);
    assert_eq!(check(&fs, false), LargeValues::default());
}

#[test]
fn replaced_descriptors_are_freed_by_two_repairs() {
    let (dir, fs) = share();
    let (file, other) = (make(&fs, "a", b""), make(&fs, "b", b""));
    other.set_security_descriptor(&descriptor(0)).unwrap();
    (0..4).for_each(|n| file.set_security_descriptor(&descriptor(n)).unwrap());
    let is_due = |age| has_retired_values(dir.path(), age);
    assert!(is_due(Duration::ZERO) && !is_due(Duration::from_hours(24)));
    let runs = [false, true, true, true].map(|repair| {
        let found = check(&fs, repair);
        (found.orphans, found.deleted, is_due(Duration::ZERO))
    });
    assert_eq!(
        runs,
        [(2, 0, true), (2, 0, true), (0, 2, false), (0, 0, false)]
    );
    sh(
        &dir,
        "test $(find .holdfast-volume.large -size +1 -type f | wc -l) = 2",
    );
    assert_eq!(
        [other, file].map(|file| file.security().unwrap().stored),
        [0, 3].map(|n| StoredDescriptor::Bytes(descriptor(n)))
    );
}

#[test]
fn a_descriptor_that_a_walk_has_missed_is_read_and_kept() {
    let ((dir, fs), away) = (share(), ".holdfast-volume.away");
    let file = make(&fs, "a", b"");
    file.set_security_descriptor(&descriptor(1)).unwrap();
    let missing_it = || {
        sh(&dir, &format!("mv a {away}"));
        let found = check(&fs, true);
        sh(&dir, &format!("mv {away} a"));
        let stored = file.security().unwrap().stored;
        assert_eq!(stored, StoredDescriptor::Bytes(descriptor(1)));
        (found.orphans, found.deleted)
    };
    assert_eq!(missing_it(), (1, 0));
    assert_eq!(check(&fs, true).deleted, 0);
    assert_eq!(missing_it(), (1, 0));
    // As if it were set behind the next walk.
    file.set_security_descriptor(&descriptor(1)).unwrap();
    assert_eq!(missing_it(), (1, 1));
}

#[test]
fn large_values_belong_to_the_owner_of_their_file_and_copies_of_them_do_not() {
    let (dir, fs) = share();
    let own = rustix::process::geteuid();
    let uid = if own.is_root() { 2001 } else { own.as_raw() };
    let mut how = OpenHow::create_new(FileKind::File);
    how.create.owner = Some(smb_backend::UnixOwner { uid, gid: None });
    how.create.security_descriptor = Some(descriptor(1));
    let file = open_as(&fs, "a", &how);
    file.set_security_descriptor(&descriptor(2)).unwrap();
    snapshots::take(&fs, &snapshots::job("1", None), 1);
    let has_both = |place, uid| {
        let count = format!("find {place}/.holdfast-volume.large -type f -uid {uid} | wc -l");
        sh(&dir, &format!("test $({count}) = 2"));
    };
    has_both(".", uid);
    has_both(".holdfast-volume.snapshots/1", own.as_raw());
    assert_eq!(file.metadata().unwrap().uid, uid);
}
