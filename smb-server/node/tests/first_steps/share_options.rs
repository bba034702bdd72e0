//! One request changes a share once, so that no client meets a part of it.

use serde_json::{Value, json};

use crate::Machine;

#[test]
fn a_share_gets_all_options_of_a_request_in_one_change() {
    let machine = Machine::new([127, 0, 124, 61].into());
    let (homes, file) = (
        machine.dir.path().join("homes"),
        machine.dir.path().join("cluster.toml"),
    );
    std::fs::create_dir(&homes).unwrap();
    machine.done(&["init", "--net-name", "FILES"], b"");
    let node = machine.serve(None);
    let share_after = |arguments: &[&str], changes: usize| {
        machine.done(arguments, b"");
        machine.wait_for_events("share_changed", changes);
        let events = machine.done(&["events", "--kind", "share_changed"], b"");
        assert_eq!(events.lines().count(), changes, "{events}");
        let listed = machine.done(&["share", "list", "--json"], b"");
        serde_json::from_str::<Value>(&listed).unwrap()[0].take()
    };

    let new = format!("homes={}", homes.display());
    let share = share_after(
        &[
            "share",
            "add",
            &new,
            "--set=home-folders=on",
            "--set=directory-mode=2770",
        ],
        1,
    );
    assert_eq!(
        (&share["home_folders"], &share["directory_mode"]),
        (&json!(true), &json!("2770"))
    );

    let share = share_after(
        &[
            "share",
            "set",
            "homes",
            "read-only=on",
            "home-folders=off",
            "guest=on",
        ],
        2,
    );
    let options = ["read_only", "home_folders", "guest", "directory_mode"].map(|name| &share[name]);
    assert_eq!(json!(options), json!([true, false, true, "2770"]));

    let text = format!(
        "[shares.homes]\npath = {:?}\nveto-files = [\"*.exe\"]\nallow = {{ Everyone = \"read\" }}\n",
        homes.to_str().unwrap()
    );
    std::fs::write(&file, text).unwrap();
    let share = share_after(&["apply", file.to_str().unwrap()], 3);
    let options = [
        &share["guest"],
        &share["veto_files"],
        &share["acl"][0]["rights"],
    ];
    assert_eq!(json!(options), json!([false, ["*.exe"], "read"]));
    node.stop();
}
