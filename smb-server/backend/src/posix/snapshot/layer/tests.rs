//! A directory of the share plays the read-only snapshot.

use std::{sync::Arc, time::Duration};

use super::{
    lifecycle::{make, remove},
    *,
};
use crate::{
    Backend, BackendFile, OpenHow, Overwrite, PosixBackend, Range, RelPath, SnapshotJob,
    SnapshotMade, SnapshotProgress, SnapshotTool, Stability::Cached, Want,
};

pub(super) const BLOCK: usize = 64 << 10;
const LOCATION: &str = ".holdfast-volume.snapshots/s.layer/files";

pub(super) fn job() -> SnapshotJob {
    SnapshotJob {
        tool: SnapshotTool::Ceph,
        directory: String::new(),
        name: "s".to_owned(),
        previous: None,
        quiet_after: Duration::ZERO,
        writers: None,
        writable: true,
    }
}

/// A share whose snapshot has `d/disk` with these data, and a layer over it.
fn layered(data: &[u8]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("frozen/d")).unwrap();
    std::fs::write(dir.path().join("frozen/d/disk"), data).unwrap();
    let mut made = SnapshotMade {
        location: "frozen".to_owned(),
        ..SnapshotMade::default()
    };
    let root = std::fs::File::open(dir.path()).unwrap().into();
    make(&root, &job(), &SnapshotProgress::default(), &mut made).unwrap();
    assert_eq!((&*made.location, made.flaws.len()), (LOCATION, 0));
    dir
}

fn node(dir: &tempfile::TempDir) -> Arc<dyn Backend> {
    let share = PosixBackend::open_root(dir.path()).unwrap();
    share.snapshot(LOCATION, 7).unwrap()
}

pub(super) fn path(text: &str) -> RelPath {
    RelPath::parse_smb(text).unwrap()
}

pub(super) fn open(fs: &dyn Backend, name: &str) -> Arc<dyn BackendFile> {
    let how = OpenHow::existing(Want::READ_WRITE);
    fs.open(&path(name), &how).unwrap().file
}

pub(super) fn read(file: &dyn BackendFile) -> Vec<u8> {
    let mut data = Vec::new();
    file.read_onto(0, 16 * BLOCK, &mut data).unwrap();
    data
}

#[test]
fn two_nodes_change_it_as_a_plain_file_would_change() {
    let frozen: Vec<u8> = (1..=251).cycle().take(4 * BLOCK + 77).collect();
    for seed in 0..30_u64 {
        let (dir, mut expected) = (layered(&frozen), frozen.clone());
        let files = [(); 2].map(|()| open(&*node(&dir), r"d\disk"));
        let mut draws =
            (0_u64..).map(|n| crate::key::fnv1a([seed, n].map(u64::to_le_bytes).concat()));
        let mut below =
            |bound: usize| usize::try_from(draws.next().unwrap() >> 33).unwrap() % bound;
        for step in 0..20_u8 {
            let mut near_boundary =
                |blocks| below(blocks) * BLOCK + [0, 1, 999, BLOCK - 1][below(4)];
            let (at, length) = (near_boundary(6), near_boundary(3));
            let (file, data) = (&files[below(2)], vec![step + 1; length]);
            let (offset, end) = (at as u64, at + length);
            match below(8) {
                0..4 if length > 0 => {
                    file.write_at(offset, &data, Cached).unwrap();
                    expected.resize(expected.len().max(end), 0);
                    expected[at..end].copy_from_slice(&data);
                }
                4 => {
                    let length = length as u64;
                    file.zero_range(Range { offset, length }).unwrap();
                    expected
                        .iter_mut()
                        .take(end)
                        .skip(at)
                        .for_each(|byte| *byte = 0);
                }
                5 => {
                    assert_eq!(file.append(&[9], Cached).unwrap(), expected.len() as u64);
                    expected.push(9);
                }
                _ => {
                    file.set_len(offset).unwrap();
                    expected.resize(at, 0);
                }
            }
            assert!(
                read(&*files[below(2)]) == expected,
                "seed {seed}, step {step}"
            );
            assert_eq!(file.metadata().unwrap().size, expected.len() as u64);
        }
        assert!(std::fs::read(dir.path().join("frozen/d/disk")).unwrap() == frozen);
    }
}

#[test]
fn it_takes_room_for_changes_only_and_follows_a_rename() {
    let dir = layered(&vec![1; 10 * BLOCK]);
    let fs = node(&dir);
    open(&*fs, r"d\disk").write_at(5, &[2], Cached).unwrap();
    fs.rename(&path(r"d\disk"), &path("moved"), false, Cached)
        .unwrap();
    let on_disk = dir.path().join(LOCATION).join("moved").metadata().unwrap();
    let listed = open(&*fs, "").entry("moved").unwrap().unwrap().metadata;
    assert_eq!(
        [on_disk.len(), listed.size],
        [BLOCK as u64, 10 * BLOCK as u64]
    );
    let file = open(&*fs, "moved");
    assert_eq!(file.copy_from(0, &*file, 4, 2).unwrap(), 2);
    assert_eq!(read(&*file)[..7], [1, 2, 1, 1, 1, 2, 1]);
    file.overwrite(&Overwrite::default(), Cached).unwrap();
    file.set_len(3).unwrap();
    assert_eq!(read(&*file), [0; 3]);

    std::fs::remove_file(dir.path().join("frozen/d/disk")).unwrap();
    assert!(matches!(
        fs.lookup(&path("moved")),
        Err(crate::BackendError::Io { .. })
    ));
    let root = std::fs::File::open(dir.path()).unwrap().into();
    remove(&root, "s").unwrap();
    assert_eq!(dir.path().join(SNAPSHOTS).read_dir().unwrap().count(), 0);
}

#[test]
fn the_bytes_of_a_block_map_stay() {
    let dir = layered(&vec![1; 3 * BLOCK]);
    let file = open(&*node(&dir), r"d\disk");
    let (offset, length) = (0, BLOCK as u64);
    file.zero_range(Range { offset, length }).unwrap();
    file.write_at(3 * length - 1, &[2, 2], Cached).unwrap();
    let maps = dir.path().join(SNAPSHOTS).join("s.layer/maps");
    let map = std::fs::read(maps.read_dir().unwrap().next().unwrap().unwrap().path()).unwrap();
    assert_eq!(
        map[..31],
        *b"HFLAYER1\x01\0\x03\0\0\0\0\0\0\0\x03\0\0\0\0\0d/disk\0"
    );
    assert_eq!(
        hex::encode(&map[8192..]),
        "ffffffff000000000100000002000000"
    );
}
