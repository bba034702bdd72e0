//! A node that joins or is repaired replays the Raft log from its first entry, and must decide as
//! the release that wrote the log.

use std::fs::File;
use std::process::Command;

use persistence::{Backup, offline};

use super::{ALL, archive_of};

#[test]
fn the_log_of_every_release_replays_to_the_state_that_it_stored() {
    for release in ALL {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf")
            .arg(archive_of(release))
            .arg("-C")
            .arg(dir.path());
        tar.args([
            "--wildcards",
            "./cluster/node-*/data/records",
            "./records.backup",
        ]);
        assert!(tar.status().unwrap().success());
        let backup = File::open(dir.path().join("records.backup")).unwrap();
        let backup = Backup::read(backup, |_, _| {}).unwrap();
        for node in 1..=3 {
            let records = dir.path().join(format!("cluster/node-{node}/data/records"));
            let replayed = offline::compare_with_log(&records).unwrap();
            let place = format!("level {}, node {node}", release.level);
            // The backup was taken just before the nodes were killed.
            let entries = &replayed.entries;
            assert!(
                entries.contains(&0) && entries.contains(&backup.head.index),
                "{place}: {entries:?}"
            );
            assert_eq!(replayed.differences, [""; 0], "{place}");
        }
    }
}
