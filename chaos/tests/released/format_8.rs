//! Version 0.5.0 stored its run-time state as options, and left a failover journal unmerged.

use lab::Need;
use serde_json::{Value, json};

use super::{FIFTH, MOUNT_DISK, Released, differences, files, handles, start};

#[tokio::test]
async fn a_cluster_of_format_8_opens_whole_with_its_incidents_and_its_journal() {
    lab::require!(Need::LoopDevice, Need::SecurityAttributes);
    let released = Released::unpack(FIFTH);
    let running = start(&released, released.in_place(MOUNT_DISK));
    released.compare(&[]);
    released.compare_tokens();
    released.compare_list("authority", &["authority", "show"], &["days"]);
    released.compare_export();
    compare_incidents(&released);
    let ids = released.json("handles.ids.json");
    handles::reclaim_with_state(released.second_node(), &ids).await;
    files::compare(released.second_node(), &released.expected("files")).await;
    let status = released.ask(&["status"]);
    assert_eq!(status["level"], status["newest_level"]);
    drop(running);
    // The migrated records are read from the disk now.
    let running = start(&released, released.in_place(MOUNT_DISK));
    compare_incidents(&released);
    released.compare_export();
    drop(running);
    let restored = released.restore("records.backup", &[]);
    released.compare(&["handles", "share"]);
    drop(restored);
    only_a_restore_under_the_same_name_has_the_storage();
}

fn compare_incidents(released: &Released) {
    let is_stored = |it: &&Value| it["code"] == "handles_lost" || it["code"] == "node_drained";
    let (stored, now) = (released.expected("findings"), released.ask(&["status"]));
    for finding in stored.as_array().unwrap().iter().filter(is_stored) {
        let mut all = now["findings"].as_array().unwrap().iter();
        assert!(
            all.any(|it| it["message"] == finding["message"]),
            "{finding}: {now}"
        );
    }
    let now = released.ask(&["failovers"]);
    for failover in released.expected("failovers").as_array().unwrap() {
        let is_it = |it: &&Value| it["incarnation"] == failover["incarnation"];
        let found = now
            .as_array()
            .unwrap()
            .iter()
            .find(is_it)
            .unwrap_or(&Value::Null);
        let mut lost = Vec::new();
        // A reason names the journal until that is merged.
        differences("failover", failover, found, &["reason"], &mut lost);
        assert!(lost.is_empty(), "{lost:#?}");
    }
}

fn only_a_restore_under_the_same_name_has_the_storage() {
    let released = Released::unpack(FIFTH);
    let copy = released.restore("storage.backup", &["--net-name", "COPY"]);
    assert_eq!(released.ask(&["storage", "list"]), json!([]));
    assert!(!released.0.path().join("restored/ceph/shared.conf").exists());
    drop(copy);
    // The node tries to mount it, so it needs the place.
    let released = Released::unpack(FIFTH);
    released.restore_data_dir("storage.backup", &[]);
    let _running = released.serve_first(released.in_place("true"));
    released.compare_list("storage", &["storage", "list"], &["nodes"]);
}
