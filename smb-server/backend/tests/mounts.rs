//! What tells files and volumes apart on real file systems, mounted for the test in a namespace of
//! its own. Needs root.
#![allow(clippy::unwrap_used, reason = "tests")]

mod apart;
mod fuse;

use std::path::Path;
use std::time::Duration;

use apart::{apart, sh};
use lab::Need;
use rustix::fs::FallocateFlags;
use smb_backend::{
    Backend as _, BackendError, FileKey, FileKind, OpenHow, Overwrite, PosixBackend, RelPath,
    SnapshotJob, SnapshotProgress, SnapshotTool, Stability, Want,
};
use smb_types::Guid;

fn p(path: &str) -> RelPath {
    RelPath::parse_smb(path).unwrap()
}

fn key(backend: &PosixBackend, path: &str) -> FileKey {
    backend.lookup(&p(path)).unwrap().metadata.key
}

/// Opens a directory as the share that has this volume.
fn share(at: &Path, volume: u64) -> PosixBackend {
    let marker = smb_backend::ensure_marker(at, Guid([7; 16])).unwrap();
    PosixBackend::open_share(at, marker, volume).unwrap()
}

#[test]
fn file_systems_with_the_same_inode_numbers_are_told_apart() {
    apart(&[Need::LoopDevice], |work| {
        sh(
            "mkdir a b; truncate -s 16M a.img; mkfs.ext4 -q -E lazy_itable_init=0 a.img; mount -o loop a.img a; touch a/f; umount a
             cp a.img b.img; mount -o loop a.img a; mount -o loop b.img b",
            work,
        );
        // Even made from one image: the roots, the files, and when they were born are the same.
        let all = PosixBackend::open_root(work).unwrap();
        let (in_a, in_b) = (key(&all, "a\\f"), key(&all, "b\\f"));
        assert_eq!((in_a.inode, in_a.generation), (in_b.inode, in_b.generation));
        assert_ne!(in_a, in_b);
        let (a, b) = (
            share(&work.join("a"), in_a.volume),
            share(&work.join("b"), in_b.volume),
        );
        assert_eq!(
            (key(&a, "f"), key(&b, "f")),
            (in_a, in_b),
            "whichever share it is reached through"
        );
        assert_ne!(a.volume().unwrap().id, b.volume().unwrap().id);
        assert!(matches!(
            all.rename(&p("a\\f"), &p("b\\f"), true, Stability::Cached),
            Err(BackendError::CrossDevice { .. })
        ));
        assert!(work.join("a/f").exists() && work.join("b/f").exists());
    });
}

#[test]
fn a_snapshot_is_no_hard_link() {
    apart(&[Need::LoopDevice, Need::Program("mkfs.btrfs")], |work| {
        sh(
            "mkdir m; truncate -s 256M img; mkfs.btrfs -q img; mount -o loop img m; btrfs subvolume create m/b
             echo old > m/b/f; ln m/b/f m/b/h; btrfs subvolume snapshot m/b m/snapshot; echo new > m/b/f",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        assert!(share.capabilities().shared_blocks, "btrfs clones blocks");
        let (origin, copy) = (key(&share, "b\\f"), key(&share, "snapshot\\h"));
        assert_eq!(
            (origin.inode, origin.generation),
            (copy.inode, copy.generation)
        );
        assert_ne!(origin, copy);
        let renamed = share.rename(&p("snapshot\\h"), &p("b\\f"), true, Stability::Cached);
        assert!(
            matches!(renamed, Err(BackendError::CrossDevice { .. })),
            "{renamed:?}"
        );
        let linked = share.link(&p("snapshot\\h"), &p("b\\f"), false, Stability::Cached);
        assert!(
            matches!(linked, Err(BackendError::Exists { .. })),
            "{linked:?}"
        );
        assert_eq!(
            std::fs::read_to_string(work.join("m/snapshot/h")).unwrap(),
            "old\n"
        );
        assert_eq!(
            std::fs::read_to_string(work.join("m/b/f")).unwrap(),
            "new\n"
        );
        // Two names in one subvolume are links, as ever.
        share
            .rename(&p("b\\h"), &p("b\\f"), true, Stability::Cached)
            .unwrap();
        assert_eq!(
            std::fs::read_to_string(work.join("m/b/f")).unwrap(),
            "new\n"
        );
        assert!(!work.join("m/b/h").exists());
    });
}

#[test]
fn a_file_of_an_overlay_stays_itself_when_it_is_changed() {
    apart(&[], |work| {
        sh(
            "mkdir lower upper work m; echo old > lower/f; mkdir lower/d
             mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none m",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        let before = (key(&share, "f"), key(&share, "d"));
        std::fs::write(work.join("m/f"), "new").unwrap();
        std::fs::write(work.join("m/d/x"), "new").unwrap();
        assert!(work.join("upper/f").exists(), "it was copied");
        assert_eq!((key(&share, "f"), key(&share, "d")), before);
    });
}

#[test]
fn a_second_mount_of_a_directory_shows_the_same_files() {
    apart(&[], |work| {
        sh(
            "mkdir -p s/d s/again other; echo it > s/d/f; ln s/d/f s/d/link; echo one > s/d/one; mount --bind s/d s/again; mount --bind s/d other",
            work,
        );
        let outer = share(&work.join("s"), 5);
        assert_eq!(key(&outer, "d\\f"), key(&outer, "again\\f"));
        assert_eq!(key(&outer, "d\\f").volume, 5);
        // A share of the part, by another path.
        let inner = PosixBackend::open_root(&work.join("other")).unwrap();
        assert_eq!(key(&inner, "f"), key(&outer, "d\\f"));
        // Its only name, seen twice, must not be taken for two links of which one may go.
        outer
            .rename(&p("again\\one"), &p("d\\one"), true, Stability::Cached)
            .unwrap();
        assert_eq!(
            std::fs::read_to_string(work.join("s/d/one")).unwrap(),
            "one\n"
        );
        let moved = outer.rename(&p("again\\one"), &p("d\\two"), true, Stability::Cached);
        assert!(
            matches!(moved, Err(BackendError::CrossDevice { .. })),
            "{moved:?}"
        );
        assert_eq!(
            std::fs::read_to_string(work.join("s/d/one")).unwrap(),
            "one\n"
        );
    });
}

#[test]
fn an_open_share_stays_on_its_file_system() {
    apart(&[], |work| {
        sh("mkdir m; mount -t tmpfs none m", work);
        let at = work.join("m");
        let open = share(&at, 9);
        let marker = smb_backend::inspect_root(&at).unwrap().marker.unwrap();
        sh("umount --lazy m", work);
        smb_backend::forget_unmounted();
        let how = smb_backend::OpenHow::create_new(smb_backend::FileKind::File);
        open.open(&p("late"), &how).unwrap();
        assert_eq!(
            std::fs::read_dir(&at).unwrap().count(),
            0,
            "nothing lands underneath the mount"
        );
        assert!(matches!(
            PosixBackend::open_share(&at, marker, 9),
            Err(BackendError::MarkerMissing { .. })
        ));
        assert_ne!(
            Some(smb_backend::inspect_root(&at).unwrap().root),
            open.volume().unwrap().root,
            "another directory is there now"
        );
        sh("mount -t tmpfs none m", work);
        smb_backend::ensure_marker(&at, Guid([1; 16])).unwrap();
        assert!(matches!(
            PosixBackend::open_share(&at, marker, 9),
            Err(BackendError::MarkerMismatch { .. })
        ));
    });
}

#[test]
fn a_file_system_has_one_volume_id_at_a_time() {
    apart(&[], |work| {
        sh(
            "mkdir m; mount -t tmpfs none m; mkdir m/a m/b; ln -s m/a/../b link; ln -s loop loop",
            work,
        );
        let (first, at) = (share(&work.join("m/a"), 5), work.join("m/b"));
        let marker = smb_backend::ensure_marker(&at, Guid([8; 16])).unwrap();
        assert!(PosixBackend::open_share(&at, marker, 6).is_err());
        drop(first);
        let file_system = smb_backend::inspect_volume(&at).unwrap().file_system;
        file_system.assign(6);
        assert!(PosixBackend::open_share(&at, marker, 5).is_err());
        assert_eq!(share(&at, 6).volume().unwrap().id, 6);
        let is_on_it = file_system.path_test();
        let found = ["m/a", "link", "m/..", "m/none", "loop"].map(|it| is_on_it(&work.join(it)));
        assert_eq!(found, [true, true, false, false, false]);
    });
}

#[test]
fn a_mount_keeps_the_id_of_its_former_share() {
    apart(&[], |work| {
        sh("mkdir m; mount -t tmpfs none m; touch m/f", work);
        smb_backend::set_former_share_roots(vec![(work.join("m/deleted"), 6)]);
        assert_eq!(key(&share(work, 5), "m\\f").volume, 6);
    });
}

/// The kernel writes a blank in a mount point as `\040` (proc_pid_mountinfo(5)).
#[test]
fn a_share_at_a_path_with_a_blank_has_one_volume() {
    apart(&[], |work| {
        sh(
            "mkdir -p 'my data'; mount -t tmpfs none 'my data'; touch 'my data/f'",
            work,
        );
        let inner = work.join("my data");
        smb_backend::set_share_roots(vec![(work.to_owned(), 5), (inner.clone(), 6)]);
        // Before the share of the inner file system is opened, and after.
        let outer = share(work, 5);
        let through_outer = key(&outer, "my data\\f");
        assert_eq!(through_outer.volume, 6);
        assert_eq!(key(&share(&inner, 6), "f"), through_outer);
    });
}

#[test]
fn a_write_fails_where_the_file_system_reports_its_error_at_the_close() {
    apart(&[], |work| {
        let at = work.join("m");
        std::fs::create_dir(&at).unwrap();
        fuse::mount_full(&at);
        let share = PosixBackend::open_root(&at).unwrap();
        assert!(!share.capabilities().silent_close);
        let open = |want| share.open(&p("f"), &OpenHow::existing(want)).unwrap().file;
        let file = open(Want::READ_WRITE);
        for said in [file.write_at(0, b"data", Stability::Cached), file.finish()] {
            assert!(
                matches!(said, Err(BackendError::OverQuota { .. })),
                "{said:?}"
            );
        }
        let appended = file.append(b"more", Stability::Cached);
        assert!(
            matches!(appended, Err(BackendError::OverQuota { .. })),
            "{appended:?}"
        );
        open(Want::READ).finish().unwrap();
    });
}

#[test]
fn a_refused_reservation_leaves_others_their_room() {
    apart(&[Need::LoopDevice], |work| {
        sh(
            "mkdir m; truncate -s 64M img; mkfs.ext4 -q img; mount -o loop img m",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        assert!(!share.capabilities().shared_blocks, "ext4 does not");
        let how = OpenHow::create_new(FileKind::File);
        let file = share.open(&p("f"), &how).unwrap().file;
        file.write_at(0, b"data", Stability::Cached).unwrap();
        file.flush().unwrap();
        let free = || share.volume().unwrap().available_bytes;
        let before = free();
        let refused = file.allocate(8 << 30);
        assert!(
            matches!(refused, Err(BackendError::NoSpace { .. })),
            "{refused:?}"
        );
        assert_eq!(free(), before, "ext4 keeps what it could give");
        // Overwriting with more room than there is costs no data.
        let with = Overwrite {
            allocation: 8 << 30,
            ..Overwrite::default()
        };
        assert!(file.overwrite(&with, Stability::Cached).is_err());
        assert_eq!(file.metadata().unwrap().size, 4);
        file.allocate(16 << 20).unwrap();
        assert!(free() <= before - (15 << 20));
        let written = file.metadata().unwrap().last_write;
        file.free_spare_room().unwrap();
        assert_eq!((free(), file.metadata().unwrap().size), (before, 4));
        assert_eq!(file.metadata().unwrap().last_write, written);
    });
}

#[test]
fn a_btrfs_snapshot_holds_what_its_share_deleted() {
    apart(&[Need::LoopDevice, Need::Program("mkfs.btrfs")], |work| {
        sh(
            "mkdir m; truncate -s 256M img; mkfs.btrfs -q img; mount -o loop img m
            head -c 1M /dev/urandom > m/gone; head -c 2M /dev/urandom > m/kept",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        let job = SnapshotJob {
            tool: share.snapshot_tool(),
            directory: work.join("m").display().to_string(),
            name: "first".to_owned(),
            previous: None,
            quiet_after: Duration::ZERO,
            writers: None,
            writable: false,
        };
        assert_eq!(job.tool, SnapshotTool::Btrfs);
        let made = share
            .make_snapshot(&job, &SnapshotProgress::default())
            .unwrap();
        let path = format!("{}/{}", job.directory, made.location);
        sh("rm m/gone; sync -f m", work);
        assert_eq!(
            job.tool.held_bytes(&path, Duration::MAX).unwrap(),
            Some(1 << 20)
        );
        share.remove_snapshot(&job).unwrap();
        assert!(!Path::new(&path).exists());
    });
}

#[test]
fn a_snapshot_names_the_subvolumes_and_mounts_that_it_leaves_out() {
    apart(&[Need::LoopDevice, Need::Program("mkfs.btrfs")], |work| {
        sh(
            "mkdir m; truncate -s 256M img; mkfs.btrfs -q img; mount -o loop img m",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        let job = |name: &str| SnapshotJob {
            tool: SnapshotTool::Btrfs,
            directory: work.join("m").display().to_string(),
            name: name.to_owned(),
            previous: None,
            quiet_after: Duration::ZERO,
            writers: None,
            writable: false,
        };
        let flaws = |name| {
            share
                .make_snapshot(&job(name), &SnapshotProgress::default())
                .unwrap()
                .flaws
        };
        assert_eq!(flaws("first"), [""; 0]);
        sh(
            "mkdir m/vms m/other; btrfs subvolume create m/vms/db; mount -t tmpfs none m/other",
            work,
        );
        assert_eq!(share.left_out(&job("")).unwrap(), ["other", "vms/db"]);
        assert!(flaws("second")[1].ends_with("is left out: vms/db"));
    });
}

/// The device is a sparse file on a full tmpfs, as a thin volume whose pool is full.
#[test]
fn concurrent_stable_writes_to_a_full_thin_volume_succeed_only_if_they_are_stored() {
    const BLOCK: usize = 4096;
    const DEPTH: usize = 32;
    const BLOCKS: usize = 2048;
    apart(&[Need::LoopDevice], |work| {
        // One half of the file has no space in the pool.
        sh(
            "mkdir pool m; mount -t tmpfs -o size=40M,huge=never none pool; truncate -s 32M pool/img
             mkfs.ext4 -q -b 4096 pool/img; fallocate -l 32M pool/img; mount -o loop,noinit_itable pool/img m
             yes | head -c 8M > m/f; sync -f m; fallocate -l 32M pool/img",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        let (old, image) = (b"y\n".repeat(BLOCK / 2), work.join("pool/img"));
        let device = std::fs::File::options().write(true).open(&image).unwrap();
        let blocks = std::fs::read(&image).unwrap();
        let of_file = (0..).zip(blocks.chunks(BLOCK)).filter(|(_, it)| *it == old);
        for (number, _) in of_file.take(BLOCKS / 2) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            rustix::fs::fallocate(&device, hole, number * BLOCK as u64, BLOCK as u64).unwrap();
        }
        sh("cat /dev/zero > pool/filler || true", work);
        let how = OpenHow::existing(Want::READ_WRITE);
        let file = share.open(&p("f"), &how).unwrap().file;
        let write = |block: &usize| {
            (file.write_at((block * BLOCK) as u64, &[1; BLOCK], Stability::Stable)).is_ok()
        };
        let acknowledged: Vec<usize> = std::thread::scope(|scope| {
            let writer = |first| {
                scope.spawn(move || Vec::from_iter((first..BLOCKS).step_by(DEPTH).filter(write)))
            };
            let writers: Vec<_> = (0..DEPTH).map(writer).collect();
            writers
                .into_iter()
                .flat_map(|it| it.join().unwrap())
                .collect()
        });
        drop((file, share));
        sh("rm pool/filler; umount m; mount -o loop pool/img m", work);
        let stored = std::fs::read(work.join("m/f")).unwrap();
        let lost =
            (acknowledged.iter()).filter(|block| stored[**block * BLOCK..][..BLOCK] != [1; BLOCK]);
        assert_eq!(lost.count(), 0);
        assert!(
            (1..BLOCKS).contains(&acknowledged.len()),
            "{}",
            acknowledged.len()
        );
    });
}

#[test]
fn a_mount_inside_a_share_is_admitted_once_and_keeps_its_own_rules() {
    apart(&[], |work| {
        sh(
            "mkdir fuse again refused; mount -t tmpfs none again; mount -t tmpfs none refused; touch f again/f refused/f",
            work,
        );
        fuse::mount_full(&work.join("fuse"));
        let (share, (sender, asked)) = (share(work, 5), std::sync::mpsc::channel());
        share.admit_mounts_with(1, move |mount| {
            let path = mount
                .mount_point()
                .file_name()
                .unwrap()
                .display()
                .to_string();
            sender.send(path.clone()).unwrap();
            if path == "refused" {
                return Err(BackendError::AccessDenied { path });
            }
            Ok(())
        });
        let open = |path| share.open(&p(path), &OpenHow::existing(Want::READ_WRITE));
        assert!(open("f").unwrap().file.inner_mount().is_none());
        assert!(matches!(
            open("refused\\f"),
            Err(BackendError::AccessDenied { .. })
        ));
        // The close of a file on the root's tmpfs reports nothing.
        let closed = open("fuse\\f").unwrap().file.finish();
        assert!(
            matches!(closed, Err(BackendError::OverQuota { .. })),
            "{closed:?}"
        );
        for _ in 0..2 {
            open("again\\f").unwrap();
        }
        assert_eq!(
            Vec::from_iter(asked.try_iter()),
            ["refused", "fuse", "again"]
        );
        // The new mount usually gets the mount id and the device number of the old one.
        sh(
            "umount again; mount -t tmpfs none again; touch again/f",
            work,
        );
        open("again\\f").unwrap();
        assert_eq!(Vec::from_iter(asked.try_iter()), ["again"]);
    });
}

#[test]
fn a_sync_fails_after_another_file_has_met_the_abort_of_the_ext4_journal() {
    apart(&[Need::LoopDevice], |work| {
        // The journal has no space in the pool yet.
        sh(
            "mkdir pool m; mount -t tmpfs -o size=16M,huge=never none pool; truncate -s 256M pool/img
             mkfs.ext4 -q -b 4096 -E lazy_journal_init=1 pool/img
             mount -o loop,noinit_itable,commit=600 pool/img m; touch m/first m/second",
            work,
        );
        let share = PosixBackend::open_root(&work.join("m")).unwrap();
        let how = OpenHow::existing(Want::READ_WRITE);
        let second = share.open(&p("second"), &how).unwrap().file;
        second.flush().unwrap();
        sh("sync -f m; cat /dev/zero >pool/filler || true", work);
        second.set_len(5).unwrap();
        sh("truncate -s 5 m/first; ! sync m/first", work);
        assert!(second.flush().is_err());
    });
}
