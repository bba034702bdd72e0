//! The same four returns for a backup, and the two ways to take one.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use lab::Need;

use super::machine::{Machine, STRANGER, copy, flip, give, output};
use crate::samba_tools::has;

#[test]
fn a_stale_or_foreign_backup_replaces_no_data_and_a_corrupt_one_makes_none() {
    let (own, other) = (Machine::new("own"), Machine::new("other"));
    for (from, user) in [(&own, "own-first"), (&other, "other-first")] {
        let backup = from.file("first.backup");
        let restore = format!("restore --from {}", backup.display());
        has(&own.run(&restore).unwrap_err(), "choose another data_dir");
        let new = Machine::empty("new");
        new.run(&restore).unwrap();
        let node = new.serve().unwrap();
        let users = new.run("user list").unwrap();
        assert!(users.contains(user) && !users.contains("late"), "{users}");
        node.stop();

        flip(&backup);
        let new = Machine::empty("new");
        has(&new.run(&restore).unwrap_err(), "take another backup");
        assert!(!new.data().exists());
    }
}

#[test]
fn the_backup_of_a_node_with_a_stale_state_database_has_every_acknowledged_change() {
    let own = Machine::new("own");
    let node = own.serve().unwrap();
    own.run("user add last --password-stdin").unwrap();
    drop(node);
    let database = "records/db";
    copy(&own.earlier().join(database), &own.data().join(database));
    let backup = |name: &str| format!("backup --json --to {}", own.file(name).display());
    let said = own.on_data(&backup("whole")).unwrap();
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    for user in ["own-late", "last"] {
        has(&said["users"].to_string(), user);
    }
    let unknown = said["commit_unknown"].as_array().unwrap();
    assert_eq!(unknown.last().unwrap()["index"], said["index"]);
    has(&own.on_data("check").unwrap(), "commit is unknown");

    flip(&own.data().join("records/log/00000001.log"));
    let lacks = "may lack acknowledged changes";
    has(&own.on_data(&backup("part")).unwrap_err(), lacks);
    let restore = format!("restore --from {}", own.file("part").display());
    has(&Machine::empty("new").run(&restore).unwrap(), lacks);
}

#[test]
fn a_backup_of_another_owner_is_refused_and_a_new_one_never_gets_that_owner() {
    lab::require!(Need::Root);
    let own = Machine::new("own");
    let (old, new) = (own.file("first.backup"), Machine::empty("new"));
    give(&old, STRANGER);
    let mut restore = new.as_service(&format!("restore --from {}", old.display()));
    let refused = output(&mut restore).unwrap_err();
    has(&refused, "grant this user permission");

    // What an interrupted command of another user has left.
    let _node = own.serve().unwrap();
    for (command, left) in [("backup", "saved.part"), ("authority export", "key.new")] {
        let (left, file) = (own.file(left), own.file(left).with_extension(""));
        std::fs::write(&left, "").unwrap();
        std::fs::set_permissions(&left, std::fs::Permissions::from_mode(0o644)).unwrap();
        give(&left, STRANGER);
        own.run(&format!("{command} --to {}", file.display()))
            .unwrap();
        let about = std::fs::metadata(file).unwrap();
        assert_eq!((about.uid(), about.mode() & 0o777), (0, 0o600), "{command}");
    }
}
