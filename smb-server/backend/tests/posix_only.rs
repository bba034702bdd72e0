//! What only a real directory has: symbolic links, other processes, Samba's attributes.
#![allow(clippy::unwrap_used, missing_docs, reason = "tests")]

mod ordinary_user;

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use smb_backend::{
    Backend, BackendError, CreateArgs, DescriptorStore, Ea, FileKey, FileKind, OpenHow,
    PosixBackend, PosixEntry, PosixWho, RelPath, SetBasic, Stability, StoredDescriptor,
    UNFINISHED_MODE, UnixOwner, Want,
};
use smb_types::{CreateDisposition, FileAttributes, FileTime};

fn p(path: &str) -> RelPath {
    RelPath::parse_smb(path).unwrap()
}

/// A share `root/share` beside a secret `root/secret`.
fn share() -> (tempfile::TempDir, PosixBackend) {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("share")).unwrap();
    fs::write(dir.path().join("secret"), "s").unwrap();
    let backend = PosixBackend::open_root(&dir.path().join("share")).unwrap();
    (dir, backend)
}

/// Two backends of one directory know nothing of each other, as those of two nodes.
#[test]
fn what_two_nodes_change_at_once_is_not_lost() {
    const EACH: usize = 400;
    let (dir, first) = share();
    let second = PosixBackend::open_root(&dir.path().join("share")).unwrap();
    let created = first
        .open(&p("f"), &OpenHow::create_new(FileKind::File))
        .unwrap();
    let stream = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    first.open_stream(&p("f"), "s", &stream).unwrap();
    first
        .open(&p("d"), &OpenHow::create_new(FileKind::Directory))
        .unwrap();
    let record = |node: usize, n: usize| format!("{node}:{n:05};");
    let at_once = |work: &(dyn Fn(usize, &PosixBackend) + Sync)| {
        std::thread::scope(|scope| {
            let nodes = [&first, &second].into_iter().enumerate();
            nodes.for_each(|(node, backend)| drop(scope.spawn(move || work(node, backend))));
        });
    };
    at_once(&|node, backend| {
        let file = backend
            .open(&p("f"), &OpenHow::existing(Want::WRITE))
            .unwrap()
            .file;
        for n in 0..EACH {
            let bytes = record(node, n);
            let at = file
                .append(
                    bytes.as_bytes(),
                    if n % 50 == 0 {
                        Stability::Stable
                    } else {
                        Stability::Cached
                    },
                )
                .unwrap();
            assert_eq!(usize::try_from(at).unwrap() % bytes.len(), 0);
        }
    });
    let text = fs::read_to_string(dir.path().join("share/f")).unwrap();
    let missing = |text: &str, each: usize| {
        (0..2)
            .flat_map(|node| (0..each).map(move |n| record(node, n)))
            .filter(|r| !text.contains(r))
            .count()
    };
    assert_eq!(
        (text.len(), missing(&text, EACH)),
        (2 * EACH * record(0, 0).len(), 0)
    );
    // Small, because some file systems keep all attributes of a file in one block.
    let few = 60;
    at_once(&|node, backend| {
        let stream = backend
            .open_stream(&p("f"), "S", &OpenHow::existing(Want::READ_WRITE))
            .unwrap()
            .file;
        for n in 0..few {
            stream
                .append(record(node, n).as_bytes(), Stability::Cached)
                .unwrap();
        }
    });
    let stream = first
        .open_stream(&p("f"), "s", &OpenHow::existing(Want::READ_WRITE))
        .unwrap();
    let mut bytes = Vec::new();
    stream.file.read_onto(0, 1 << 16, &mut bytes).unwrap();
    assert_eq!(missing(std::str::from_utf8(&bytes).unwrap(), few), 0);
    // One changes attributes, the other the time of creation, of a file and of a directory.
    for name in ["f", "d"] {
        at_once(&|node, backend| {
            let file = backend
                .open(&p(name), &OpenHow::existing(Want::PATH_ONLY))
                .unwrap()
                .file;
            for n in 1..=100_u64 {
                let hidden = if n % 2 == 0 {
                    FileAttributes::HIDDEN
                } else {
                    FileAttributes::NONE
                };
                let set = if node == 0 {
                    SetBasic {
                        attributes: Some(hidden),
                        ..SetBasic::default()
                    }
                } else {
                    SetBasic {
                        creation: Some(FileTime(n * 10_000_000)),
                        ..SetBasic::default()
                    }
                };
                file.set_basic(&set).unwrap();
                let now = file.metadata().unwrap();
                if node == 0 {
                    assert_eq!(now.attributes.contains(FileAttributes::HIDDEN), n % 2 == 0);
                } else {
                    assert_eq!(now.creation, FileTime(n * 10_000_000));
                }
            }
        });
    }
    drop(created);
}

#[test]
fn links_do_not_leave_the_share() {
    let (dir, b) = share();
    let share = dir.path().join("share");
    symlink("../secret", share.join("up")).unwrap();
    symlink(dir.path().join("secret"), share.join("absolute")).unwrap();
    symlink("..", share.join("updir")).unwrap();
    symlink("loop", share.join("loop")).unwrap();
    symlink("/proc/self/root", share.join("magic")).unwrap();
    for path in [
        "up",
        "absolute",
        "updir\\secret",
        "loop",
        "magic",
        "UP",
        "UpDir\\secret",
    ] {
        for how in [
            OpenHow::existing(Want::PATH_ONLY),
            OpenHow::existing(Want::READ_WRITE),
        ] {
            let got = b.open(&p(path), &how);
            assert!(
                matches!(got, Err(BackendError::Escapes { .. })),
                "{path}: {got:?}"
            );
        }
        assert!(b.lookup(&p(path)).is_err());
    }
    assert!(
        b.open(
            &p("updir\\new"),
            &OpenHow {
                disposition: CreateDisposition::OpenIf,
                ..OpenHow::existing(Want::WRITE)
            }
        )
        .is_err()
    );
    assert!(!dir.path().join("new").exists());
    let root = b
        .open(&RelPath::root(), &OpenHow::existing(Want::READ))
        .unwrap()
        .file;
    for name in root.names().unwrap() {
        assert!(
            root.entry(&name).unwrap().is_none(),
            "{name} must not be listed"
        );
    }
    assert_eq!(fs::read_to_string(dir.path().join("secret")).unwrap(), "s");
}

#[test]
fn links_inside_the_share_are_followed() {
    let (dir, b) = share();
    let share = dir.path().join("share");
    fs::create_dir(share.join("real")).unwrap();
    fs::write(share.join("real/f"), "abc").unwrap();
    symlink("real", share.join("alias")).unwrap();
    symlink("../real/f", share.join("real/g")).unwrap();
    symlink("nowhere", share.join("dangling")).unwrap();
    assert_eq!(b.lookup(&p("ALIAS\\F")).unwrap().metadata.size, 3);
    let real = b
        .open(&p("real"), &OpenHow::existing(Want::READ))
        .unwrap()
        .file;
    let entry = real.entry("g").unwrap().unwrap();
    assert_eq!(
        entry.metadata.key,
        b.lookup(&p("real\\f")).unwrap().metadata.key
    );
    assert!(matches!(
        b.lookup(&p("dangling")),
        Err(BackendError::NotFound { .. })
    ));
    let create = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::WRITE)
    };
    assert!(
        b.open(&p("dangling"), &create).is_err(),
        "nothing is created through a dangling link"
    );
    assert!(!share.join("nowhere").exists());
    b.unlink(&p("real\\g"), None, Stability::Cached).unwrap();
    assert!(
        share.join("real/f").exists() && !share.join("real/g").exists(),
        "the link goes, not the file"
    );
}

#[test]
fn attributes_are_where_samba_looks() {
    let (dir, b) = share();
    let f = b
        .open(&p("f"), &OpenHow::create_new(FileKind::File))
        .unwrap();
    let disk = dir.path().join("share/f");
    let value = xattr::get(&disk, "user.DOSATTRIB").unwrap().unwrap();
    assert_eq!(value.len(), 32);
    assert_eq!(
        value[..16],
        [0, 0, 4, 0, 4, 0, 0, 0, 0x11, 0, 0, 0, 0x20, 0, 0, 0]
    );
    assert_eq!(value[24..], f.metadata.creation.0.to_le_bytes());
    xattr::set(&disk, "user.DOSATTRIB", b"0x6").unwrap();
    assert_eq!(
        f.file.metadata().unwrap().attributes,
        FileAttributes::HIDDEN | FileAttributes::SYSTEM
    );
    xattr::set(&disk, "user.DOSATTRIB", &[0xff; 9]).unwrap();
    assert_eq!(
        f.file.metadata().unwrap().attributes,
        FileAttributes::NORMAL,
        "rubbish is as good as nothing"
    );
    xattr::set(&disk, "user.DosStream.old:$DATA", b"abc\0").unwrap();
    let s = b
        .open_stream(&p("f"), "OLD", &OpenHow::existing(Want::READ))
        .unwrap();
    assert_eq!(s.metadata.size, 3);
}

#[test]
fn descriptors_are_where_samba_looks_and_where_only_the_server_writes() {
    let (dir, b) = share();
    let f = b
        .open(&p("f"), &OpenHow::create_new(FileKind::File))
        .unwrap();
    let disk = dir.path().join("share/f");
    let descriptor = [&[1, 0, 0, 0x80][..], &[0; 16]].concat();
    f.file.set_security_descriptor(&descriptor).unwrap();
    let (used, other) = match b.descriptor_store() {
        DescriptorStore::Protected => ("security.NTACL", "user.NTACL"),
        // Without the capability, as when tests are run by an ordinary user.
        DescriptorStore::Unprotected => ("user.NTACL", "user.other"),
        DescriptorStore::Unsupported => panic!("this file system keeps no attributes"),
    };
    let value = xattr::get(&disk, used).unwrap().unwrap();
    let on_disk = std::fs::metadata(&disk).unwrap();
    let record = [on_disk.uid(), on_disk.gid(), on_disk.mode() & 0o777, 0, 1];
    let record = record.map(u32::to_le_bytes).concat();
    let header = [1, 0, 1, 0, 0, 0, 2, 0];
    assert_eq!(value, [&header[..], &descriptor, &record, b"HFUX"].concat());
    // What the owner of the file can write is not believed where the server has a better place.
    xattr::remove(&disk, used).unwrap();
    assert_eq!(f.file.security().unwrap().stored, StoredDescriptor::None);
    xattr::set(&disk, other, &value).unwrap();
    let expected = match other {
        "user.NTACL" => StoredDescriptor::Damaged,
        _ => StoredDescriptor::None,
    };
    assert_eq!(f.file.security().unwrap().stored, expected);
    xattr::set(&disk, used, b"\x01damaged").unwrap();
    assert_eq!(f.file.security().unwrap().stored, StoredDescriptor::Damaged);
    let root = xattr::list(dir.path().join("share")).unwrap().count();
    assert_eq!(root, 0, "the probe leaves nothing at the root");
}

#[test]
fn owner_mode_and_access_list_are_told() {
    let (dir, b) = share();
    let disk = dir.path().join("share/f");
    fs::write(&disk, "x").unwrap();
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o640)).unwrap();
    let own = fs::metadata(&disk).unwrap();
    let security = b.security(&p("f")).unwrap();
    assert_eq!(
        (security.uid, security.gid, security.mode),
        (own.uid(), own.gid(), 0o640)
    );
    assert!(security.acl.is_empty() && security.default_acl.is_empty());
    // u::rw-,u:1001:rwx,g::r--,m::rwx,o::---
    let mut list = vec![2, 0, 0, 0];
    for (tag, permissions, id) in [
        (1_u8, 6_u8, u32::MAX),
        (2, 7, 1001),
        (4, 4, u32::MAX),
        (16, 7, u32::MAX),
        (32, 0, u32::MAX),
    ] {
        list.extend_from_slice(&[tag, 0, permissions, 0]);
        list.extend_from_slice(&id.to_le_bytes());
    }
    if xattr::set(&disk, "system.posix_acl_access", &list).is_err() {
        return; // A file system without such lists.
    }
    let acl = b.security(&p("f")).unwrap().acl;
    assert_eq!(acl.len(), 5);
    assert_eq!(
        acl[1],
        PosixEntry {
            who: PosixWho::User(1001),
            permissions: 7
        }
    );
}

#[test]
fn files_belong_to_whom_they_are_made_for() {
    let (dir, b) = share();
    let own = fs::metadata(dir.path()).unwrap();
    // Only root can give files away; to oneself any user can.
    let (uid, gid) = if own.uid() == 0 {
        (4711, 4712)
    } else {
        (own.uid(), own.gid())
    };
    let create = CreateArgs {
        owner: Some(UnixOwner {
            uid,
            gid: Some(gid),
        }),
        mode: Some(0o2770),
        ..CreateArgs::default()
    };
    let how = OpenHow {
        create,
        ..OpenHow::create_new(FileKind::File)
    };
    let file = b.open(&p("f"), &how).unwrap().file;
    let disk = dir.path().join("share/f");
    let made = fs::metadata(&disk).unwrap();
    assert_eq!(
        (made.uid(), made.gid(), made.mode() & 0o7777),
        (uid, gid, 0o2770),
        "bits as asked, whatever the umask says"
    );
    b.open(&p("f"), &OpenHow::existing(Want::PATH_ONLY))
        .unwrap()
        .file
        .set_owner(Some(own.uid()), None, Some(0o600))
        .unwrap();
    let made = fs::metadata(&disk).unwrap();
    assert_eq!(
        (made.uid(), made.gid(), made.mode() & 0o777),
        (own.uid(), gid, 0o600)
    );
    drop(file);
}

#[test]
fn a_link_counts_with_the_directories_that_it_leads_through() {
    let (dir, b) = share();
    let share = dir.path().join("share");
    fs::create_dir_all(share.join("private/deep")).unwrap();
    fs::set_permissions(share.join("private"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::write(share.join("private/deep/f"), "x").unwrap();
    symlink("private/deep/f", share.join("shortcut")).unwrap();
    let modes = |path: &str| -> Vec<u32> {
        b.security_on_the_way(&p(path))
            .unwrap()
            .into_iter()
            .map(|s| s.mode & 0o777)
            .collect()
    };
    assert_eq!(modes("private\\deep\\f").len(), 3);
    assert!(
        modes("shortcut").contains(&0o700),
        "the private directory is on the way"
    );
    assert_eq!(modes("new").len(), 1);
    // Also for what is to be made there.
    symlink("private/deep", share.join("way in")).unwrap();
    assert!(modes("way in\\new").contains(&0o700));
}

#[test]
fn files_that_came_another_way_have_defaults() {
    let (dir, b) = share();
    let disk = dir.path().join("share/plain");
    fs::write(&disk, "x").unwrap();
    let m = b.lookup(&p("PLAIN")).unwrap().metadata;
    assert_eq!(m.attributes, FileAttributes::NORMAL);
    assert!(m.creation > FileTime::from_unix(1_500_000_000, 0) && m.creation <= m.last_write);
    assert_eq!(m.key.generation != 0, b.capabilities().birth_times);
    fs::write(dir.path().join("share/a:b*c"), "").unwrap();
    let root = b
        .open(&RelPath::root(), &OpenHow::existing(Want::READ))
        .unwrap()
        .file;
    let mut names = root.names().unwrap();
    names.sort();
    assert_eq!(names, ["a\u{F022}b\u{F021}c", "plain"]);
    assert!(!b.is_dir_empty(&RelPath::root()).unwrap());
}

#[test]
fn of_several_spellings_the_exact_one_wins() {
    let (dir, b) = share();
    for (name, data) in [("name", "1"), ("NAME", "22"), ("Name", "333")] {
        fs::write(dir.path().join("share").join(name), data).unwrap();
    }
    for (asked, size) in [("name", 1), ("NAME", 2), ("Name", 3), ("nAmE", 2)] {
        assert_eq!(b.lookup(&p(asked)).unwrap().metadata.size, size, "{asked}");
    }
}

#[test]
fn two_mounts_agree_about_keys() {
    let (dir, b) = share();
    let other = PosixBackend::open_root(&dir.path().join("share")).unwrap();
    let f = b
        .open(&p("f"), &OpenHow::create_new(FileKind::File))
        .unwrap();
    f.file.write_at(0, b"from one", Stability::Stable).unwrap();
    let there = other.open(&p("F"), &OpenHow::existing(Want::READ)).unwrap();
    assert_eq!(there.file.key(), f.file.key());
    let mut buffer = [0; 8];
    assert_eq!(there.file.read_at(0, &mut buffer).unwrap(), 8);
    assert_eq!(&buffer, b"from one");
    assert_eq!(b.volume().unwrap().id, other.volume().unwrap().id);
}

#[test]
fn special_files_are_not_opened() {
    let (dir, b) = share();
    let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("share/socket")).unwrap();
    let got = b.open(&p("socket"), &OpenHow::existing(Want::READ));
    assert!(
        matches!(got, Err(BackendError::NotSupported { .. })),
        "{got:?}"
    );
    let root = b
        .open(&RelPath::root(), &OpenHow::existing(Want::READ))
        .unwrap()
        .file;
    assert!(root.names().unwrap().is_empty());
}

#[test]
fn attributes_need_no_read_permission() {
    let (dir, b) = share();
    let disk = dir.path().join("share/f");
    fs::write(&disk, "x").unwrap();
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o000)).unwrap();
    let f = b
        .open(&p("f"), &OpenHow::existing(Want::PATH_ONLY))
        .unwrap();
    assert_eq!((f.metadata.size, f.metadata.mode), (1, 0));
}

#[test]
fn an_open_stream_keeps_its_data_through_renames() {
    let (_dir, b) = share();
    let how = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    b.open(&p("f"), &how).unwrap();
    let first = b.open_stream(&p("f"), "one", &how).unwrap().file;
    let second = b.open_stream(&p("f"), "ONE", &how).unwrap().file;
    first.write_at(0, b"data", Stability::Cached).unwrap();
    b.open_stream(&p("f"), "\u{5}two?", &how).unwrap();
    for (from, to) in [("one", "\u{5}two?"), ("\u{5}two?", "three")] {
        b.rename_stream(&p("f"), from, to, true).unwrap();
        for file in [&first, &second] {
            assert_eq!(file.metadata().unwrap().size, 4, "{to}");
        }
    }
    second.write_at(4, b"!", Stability::Cached).unwrap();
    drop((first, second));
    let streams = b.streams(&p("f")).unwrap();
    assert_eq!(
        streams
            .iter()
            .map(|stream| (stream.name.as_str(), stream.size))
            .collect::<Vec<_>>(),
        [("three", 5)]
    );
    let again = b
        .open_stream(&p("f"), "three", &OpenHow::existing(Want::READ))
        .unwrap()
        .file;
    let mut buffer = [0; 5];
    assert_eq!(
        (again.read_at(0, &mut buffer).unwrap(), &buffer),
        (5, b"data!")
    );
}

#[test]
fn reserving_room_changes_a_file_but_does_not_write_it() {
    let (_dir, b) = share();
    let how = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    let file = b.open(&p("f"), &how).unwrap().file;
    let old = FileTime::from_unix(1_000_000_000, 0);
    file.set_basic(&smb_backend::SetBasic {
        last_write: Some(old),
        ..Default::default()
    })
    .unwrap();
    for bytes in [0, 8192] {
        file.allocate(bytes).unwrap();
        let metadata = file.metadata().unwrap();
        assert_eq!((metadata.last_write, metadata.size), (old, 0), "{bytes}");
    }
}

/// ext4 and others keep large attributes in a block and count it among the file's.
#[test]
fn the_space_of_a_file_is_that_of_its_data() {
    let (_dir, b) = share();
    let make = |name: &str, security_descriptor: Option<Vec<u8>>| {
        let create = CreateArgs {
            security_descriptor,
            ..CreateArgs::default()
        };
        let how = OpenHow {
            disposition: CreateDisposition::Create,
            create,
            ..OpenHow::existing(Want::READ_WRITE)
        };
        b.open(&p(name), &how).unwrap().file
    };
    let bare = make("bare", None);
    let described = make("described", Some(vec![7; 900]));
    for bytes in [0, 1, 5000] {
        for file in [&bare, &described] {
            file.write_at(0, &vec![1; bytes], Stability::Stable)
                .unwrap();
        }
        assert_eq!(
            bare.metadata().unwrap().allocation,
            described.metadata().unwrap().allocation,
            "{bytes} bytes"
        );
    }
}

/// Only the run as an ordinary user meets the kernel's refusal.
#[test]
fn a_file_without_write_permission_takes_attributes_and_keeps_its_mode() {
    let (_dir, backend) = share();
    for (name, kind, mode) in [
        ("f", FileKind::File, 0o444),
        ("d", FileKind::Directory, 0o555),
    ] {
        let made = backend.open(&p(name), &OpenHow::create_new(kind)).unwrap();
        made.file.set_owner(None, None, Some(mode)).unwrap();
        let file = backend
            .open(&p(name), &OpenHow::existing(Want::PATH_ONLY))
            .unwrap()
            .file;

        let hidden = SetBasic {
            attributes: Some(FileAttributes::HIDDEN),
            ..SetBasic::default()
        };
        file.set_basic(&hidden).unwrap();
        assert!(
            file.metadata()
                .unwrap()
                .attributes
                .contains(FileAttributes::HIDDEN)
        );

        let ea = |value: &[u8]| {
            [Ea {
                name: "COLOUR".to_owned(),
                value: value.to_vec(),
            }]
        };
        file.set_eas(&ea(b"red")).unwrap();
        assert_eq!(file.eas().unwrap(), ea(b"red"));
        file.set_eas(&ea(b"")).unwrap();
        assert_eq!(file.eas().unwrap(), []);

        // MS-DTYP 2.4.6: revision 1, self-relative, without owner, group and lists.
        let mut descriptor = vec![1, 0, 0, 0x80];
        descriptor.resize(20, 0);
        file.set_security_descriptor(&descriptor).unwrap();
        let security = file.security().unwrap();
        assert_eq!(security.stored, StoredDescriptor::Bytes(descriptor));
        assert_eq!(security.mode, mode);
    }
}

/// Only the run as an ordinary user meets the kernel's refusal.
#[test]
fn a_chmod_that_removes_all_permissions_can_be_undone() {
    let (_dir, backend) = share();
    for (name, kind) in [("f", FileKind::File), ("d", FileKind::Directory)] {
        let made = backend.open(&p(name), &OpenHow::create_new(kind)).unwrap();
        made.file.set_owner(None, None, Some(0)).unwrap();
        let file = backend
            .open(&p(name), &OpenHow::existing(Want::PATH_ONLY))
            .unwrap()
            .file;
        // The server reads the ACL before it allows a chmod.
        let kept = if rustix::process::geteuid().is_root() {
            0
        } else {
            0o400
        };
        assert_eq!(file.security().unwrap().mode, kept);
        file.set_owner(None, None, Some(0o750)).unwrap();
        assert_eq!(file.security().unwrap().mode, 0o750);
    }
}

/// `make demo` needs no superuser.
#[test]
fn all_of_this_as_an_ordinary_user() {
    ordinary_user::run_again("all_of_this_as_an_ordinary_user");
}

/// What is being made lets in no one by its bits, and what could not be made leaves nothing behind.
#[test]
fn files_get_their_bits_last() {
    let (dir, b) = share();
    let disk = dir.path().join("share");
    for (name, kind) in [("file", FileKind::File), ("directory", FileKind::Directory)] {
        // No file has an extended attribute of this size: everything before it was given.
        let eas = vec![Ea {
            name: "EA".to_owned(),
            value: vec![1; 1 << 20],
        }];
        let how = OpenHow::create_new(kind);
        let how = OpenHow {
            create: CreateArgs {
                eas,
                ..how.create.clone()
            },
            ..how
        };
        assert!(b.open(&p(name), &how).is_err());
        assert!(!disk.join(name).exists(), "{name}");
    }
    for (name, kind, mode) in [
        ("file", FileKind::File, 0o640),
        ("directory", FileKind::Directory, 0o750),
    ] {
        let how = OpenHow::create_new(kind);
        let begun = OpenHow {
            create: CreateArgs {
                mode: Some(UNFINISHED_MODE),
                ..how.create.clone()
            },
            ..how
        };
        let key = b.open(&p(name), &begun).unwrap().file.key();
        assert!(b.security(&p(name)).unwrap().is_unfinished());
        let descriptor = [&[1, 0, 0, 0x80][..], &[0; 16]].concat();
        let with = CreateArgs {
            mode: Some(mode),
            security_descriptor: Some(descriptor.clone()),
            ..begun.create
        };
        let other = FileKey {
            generation: key.generation + 1,
            ..key
        };
        assert!(matches!(
            b.finish_creation(&p(name), other, &with),
            Err(BackendError::KeyMismatch { .. })
        ));
        b.finish_creation(&p(name), key, &with).unwrap();
        let security = b.security(&p(name)).unwrap();
        assert_eq!(
            (security.mode, security.stored),
            (mode, StoredDescriptor::Bytes(descriptor))
        );
        b.finish_creation(
            &p(name),
            key,
            &CreateArgs {
                mode: Some(0o777),
                ..with
            },
        )
        .unwrap();
        assert_eq!(
            b.security(&p(name)).unwrap().mode,
            mode,
            "what is finished stays as it is"
        );
    }
    // What is made in a directory of a group: directories are the group's, too, and hand that on.
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o2755)).unwrap();
    for (mode, expected, is_unfinished) in [(UNFINISHED_MODE, 0o3600, true), (0o750, 0o2750, false)]
    {
        let how = OpenHow::create_new(FileKind::Directory);
        let made = b.open(
            &p(&format!("of a group {mode}")),
            &OpenHow {
                create: CreateArgs {
                    mode: Some(mode),
                    ..how.create.clone()
                },
                ..how
            },
        );
        let security = made.unwrap().file.security().unwrap();
        assert_eq!(
            (security.mode, security.is_unfinished()),
            (expected, is_unfinished)
        );
    }
}
