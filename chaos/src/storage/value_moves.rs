//! A node stops at each step of a stream's move out of its extended attribute. Another node then
//! writes to the stream, and all lose power.

use std::sync::Arc;

use lab::{Namespaces, Need};
use smb_backend::Stability::Stable;
use smb_backend::{Backend as _, BackendFile, FileKind, OpenHow, PosixBackend, RelPath, Want};

use super::matrix::FileSystem;
use super::mounts::Mounts;
use crate::cluster::CA_SHARE;

const ATTRIBUTE_BYTES: usize = 4096;

#[tokio::test]
async fn a_stream_survives_the_death_of_the_node_that_moves_it() {
    lab::require!(Need::Fuse);
    let Some(directory) = lab::isolated(Namespaces::Machine, "") else {
        return;
    };
    // The move sets the pointer and removes the attribute; full attributes reverse that order.
    for (is_full, step) in [(false, 1), (false, 2), (true, 1), (true, 2)] {
        let directory = directory.join(format!("{is_full}-{step}"));
        std::fs::create_dir(&directory).unwrap();
        let mut mounts = Mounts::new(FileSystem::Fuse, &directory).await.unwrap();
        mounts.disk.lock().attribute_bytes_max = Some(ATTRIBUTE_BYTES);
        let node = |id| {
            PosixBackend::open_root(&directory.join(format!("mount-{id}/{CA_SHARE}"))).unwrap()
        };
        let (first, second) = (node(1), node(2));
        let create = OpenHow::create_new(FileKind::File);
        first.open(&path(), &create).unwrap();
        let stream = first.open_stream(&path(), "s", &create).unwrap().file;
        stream.write_at(0, &[1; 1000], Stable).unwrap();
        // The survivor has read the list of annexes before the move.
        assert_eq!(open(&second).metadata().unwrap().size, 1000);
        if is_full {
            let mut disk = mounts.disk.lock();
            let files = disk
                .volume
                .files()
                .map(|file| file.visible.attributes.iter());
            disk.attribute_bytes_max = files
                .map(|all| all.map(|(name, value)| name.len() + value.len()).sum())
                .max();
        }
        mounts.disk.lock().attribute_changes_left = step;
        stream
            .write_at(1000, &[2; ATTRIBUTE_BYTES], Stable)
            .unwrap_err();

        open(&second)
            .write_at(1000, &[3; ATTRIBUTE_BYTES], Stable)
            .unwrap();
        drop((stream, first, second));
        let disk = mounts.disk.lock().after_power_loss();
        mounts.remount(disk).await.unwrap();
        let mut data = Vec::new();
        open(&node(3))
            .read_onto(0, 2 * ATTRIBUTE_BYTES, &mut data)
            .unwrap();
        assert!(
            data == [&[1; 1000][..], &[3; ATTRIBUTE_BYTES]].concat(),
            "{} bytes after step {step}, full: {is_full}",
            data.len()
        );
    }
}

fn path() -> RelPath {
    RelPath::parse_smb("file").unwrap()
}

fn open(node: &PosixBackend) -> Arc<dyn BackendFile> {
    node.open_stream(&path(), "s", &OpenHow::existing(Want::READ_WRITE))
        .unwrap()
        .file
}
