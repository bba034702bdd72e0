//! The extended attributes that the server stores with a file. They come back with that file, or a
//! local user sets them on a file of his own: either way they decide nothing about another file.

use std::sync::atomic::AtomicU64;

use smb_backend::{DescriptorStore, Label, SetBasic, StoredDescriptor, check_large_values};
use smb_types::FileAttributes;

use super::*;

/// What clients and the server see of a file. None: an error.
#[derive(Debug, PartialEq)]
struct Seen {
    descriptor: Option<StoredDescriptor>,
    is_hidden: Option<bool>,
    stream: Option<Vec<u8>>,
    labels: [Option<Vec<u8>>; 2],
}

const LABELS: [Label; 2] = [Label::HomeOwner, Label::Deletion];

/// Gives a file a value in each attribute.
fn store(fs: &PosixBackend, name: &str, at: u8) {
    let file = make(fs, name, b"data");
    file.set_security_descriptor(&descriptor(at)).unwrap();
    let hidden = SetBasic {
        attributes: Some(FileAttributes::HIDDEN),
        ..SetBasic::default()
    };
    file.set_basic(&hidden).unwrap();
    make(fs, &format!("{name}:s"), &vec![at; LARGE]);
    for label in LABELS {
        file.extras()
            .unwrap()
            .set_label(label, Some(&[at]))
            .unwrap();
    }
}

fn see(fs: &PosixBackend, name: &str) -> Seen {
    let file = open(fs, name);
    let attributes = file.metadata().ok().map(|it| it.attributes);
    Seen {
        descriptor: file.security().ok().map(|it| it.stored),
        is_hidden: attributes.map(|it| it.contains(FileAttributes::HIDDEN)),
        stream: try_read(fs, &format!("{name}:s")).ok(),
        labels: LABELS.map(|label| file.extras().unwrap().label(label).unwrap()),
    }
}

fn attributes_of(path: PathBuf) -> Vec<(String, Vec<u8>)> {
    let names = xattr::list(&path).unwrap();
    let names = names.map(|name| name.into_string().unwrap());
    let own = names.filter(|name| name != "security.selinux");
    own.map(|name| (name.clone(), xattr::get(&path, name).unwrap().unwrap()))
        .collect()
}

fn damaged_paths(fs: &PosixBackend) -> Vec<String> {
    let found = check_large_values(std::slice::from_ref(fs), true, &AtomicU64::new(0));
    let paths = found.unwrap().damaged_paths.into_iter();
    (paths.filter_map(|path| Some(path.rsplit_once('/')?.1.to_owned()))).collect()
}

/// Extended attributes, by their names.
type Attributes = Vec<(String, Vec<u8>)>;

/// Gives `f` the attributes that `source` returns, and checks what is seen of it. Then it changes
/// and deletes `f`, and checks that `other` is whole.
fn judge(source: fn(&TempDir, &Share) -> Attributes, check: fn(&PosixBackend, Seen)) {
    let dir = tempfile::tempdir().unwrap();
    let share = Share::new(&dir, "share", 1);
    let fs = share.open().unwrap();
    store(&fs, "other", NOW);
    let other = see(&fs, "other");
    make(&fs, "f", b"own data");
    for (name, value) in source(&dir, &share) {
        xattr::set(share.root.join("f"), name, &value).unwrap();
    }
    check(&fs, see(&fs, "f"));
    assert_eq!(read(&fs, "f"), b"own data");
    let how = OpenHow {
        disposition: smb_types::CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    let stream = open_as(&fs, "f:s", &how);
    stream.write_at(0, &[9; LARGE], Stability::Cached).unwrap();
    drop(stream);
    fs.unlink(&p("f"), None, Stability::Cached).unwrap();
    assert_eq!([damaged_paths(&fs), damaged_paths(&fs)], [[""; 0]; 2]);
    assert!(see(&fs, "other") == other);
}

/// Nobody gets in by a guess, and `share check` names the file.
fn assert_lost(fs: &PosixBackend, seen: &Seen) {
    assert_eq!(seen.descriptor, Some(StoredDescriptor::Damaged));
    assert_eq!(seen.stream, None);
    assert_eq!(damaged_paths(fs), ["f"]);
}

#[test]
fn stale_attributes_whose_values_were_freed_are_reported() {
    let source = |_: &_, share: &Share| {
        let fs = share.open().unwrap();
        store(&fs, "deleted", EARLIER);
        let all = attributes_of(share.root.join("deleted"));
        fs.unlink(&p("deleted"), None, Stability::Cached).unwrap();
        (0..2).for_each(|_| drop(damaged_paths(&fs)));
        all
    };
    judge(source, |fs, seen| assert_lost(fs, &seen));
}

#[test]
fn attributes_from_another_cluster_are_reported() {
    let source = |dir: &_, _: &_| {
        let other = Share::new(dir, "elsewhere", 2);
        store(&other.open().unwrap(), "f", ELSEWHERE);
        attributes_of(other.root.join("f"))
    };
    judge(source, |fs, seen| assert_lost(fs, &seen));
}

#[test]
fn damaged_attributes_are_reported() {
    let source = |_: &_, share: &Share| {
        let all = attributes_of(share.root.join("other")).into_iter();
        all.map(|(name, _)| (name, b"../../other".to_vec()))
            .collect()
    };
    judge(source, |fs, seen| {
        assert_eq!(seen.is_hidden, Some(false));
        assert_lost(fs, &seen);
    });
}

#[test]
fn attributes_that_an_owner_has_copied_give_him_no_other_file() {
    let source = |_: &_, share: &Share| {
        let all = attributes_of(share.root.join("other")).into_iter();
        let of_user = |name: String| name.replace("security.", "user.");
        all.map(|(name, value)| (of_user(name), value)).collect()
    };
    judge(source, |fs, seen| match fs.descriptor_store() {
        DescriptorStore::Protected => {
            assert_eq!(seen.descriptor, Some(StoredDescriptor::Damaged));
            assert_eq!(seen.labels, [None, None]);
        }
        // It is a copy, as `cp -a` makes one.
        _ => assert!(seen == see(fs, "other")),
    });
}
