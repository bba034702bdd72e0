//! Closed shares, and `holdfast acl`, as smbclient meets them.

use std::{fs::Permissions, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command};

use serde_json::Value;

use crate::Machine;

const PASSWORD: &str = "Some-Secret1";

impl Machine {
    /// A directory with a file, as an administrator would have copied it there.
    fn directory_with_disk(&self, name: &str) -> PathBuf {
        let directory = self.dir.path().join(name);
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(directory.join("disk"), "blocks").unwrap();
        for (path, mode) in [(directory.join("disk"), 0o644), (directory.clone(), 0o755)] {
            std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        directory
    }

    /// Tells whether smbclient can do something. Any other failure than a denial fails the test.
    fn smb(&self, user: &str, share: &str, command: &str) -> bool {
        let address = self.config.smb_addresses()[0];
        let mut client = Command::new("smbclient");
        client.arg(format!("//{}/{share}", address.ip()));
        client.args([
            "-s",
            "/dev/null",
            "-t",
            "120",
            "-p",
            &address.port().to_string(),
        ]);
        client.args(["-U", &format!("{user}%{PASSWORD}"), "-c", command]);
        let output = client.output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_denied = text.contains("NT_STATUS_ACCESS_DENIED");
        assert!(is_denied || output.status.success(), "{text}");
        !is_denied
    }

    /// Runs a command that succeeds, and returns its warnings.
    fn warnings(&self, line: &str) -> String {
        let output = self.run(&Vec::from_iter(line.split(' ')), b"");
        let warnings = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{line}: {warnings}");
        warnings
    }

    /// Runs the command that a warning offers.
    fn follow(&self, warning: &str) {
        let (_, offered) = warning.split_once("run `holdfast ").expect(warning);
        self.warnings(offered.split('`').next().unwrap());
    }
}

#[test]
fn a_share_for_servers_is_closed_and_admits_what_is_granted() {
    let machine = Machine::new([127, 0, 124, 62].into());
    let (read, write) = ("get disk /dev/null", "put /etc/passwd disk");
    let [vms, sql] = ["vms", "sql"].map(|name| machine.directory_with_disk(name));
    let users = machine.dir.path().join("users");
    std::fs::write(&users, format!("host:{PASSWORD}\neve:{PASSWORD}\n")).unwrap();
    let init = format!(
        "--users-file {} --share vms={},for=hyper-v",
        users.display(),
        vms.display()
    );
    let warning = machine.warnings(&format!("init --net-name FILES {init}"));
    assert!(warning.contains("only administrators can use"), "{warning}");
    let node = machine.serve(None);
    machine.warnings("group add hosts");
    machine.warnings("group member add hosts host");
    assert!(!machine.smb("eve", "vms", read));

    let warning = machine.warnings("share acl allow vms hosts full");
    assert!(
        warning.contains("`holdfast acl grant vms hosts full`"),
        "{warning}"
    );
    assert!(!machine.smb("host", "vms", write));
    machine.follow(&warning);
    assert!(machine.smb("host", "vms", write));
    let shown = machine.done(&["acl", "show", r"VMS\Disk"], b"");
    assert!(
        shown.contains("vms/disk") && shown.contains("hosts"),
        "{shown}"
    );
    let checked = machine.done(
        &["acl", "check", "vms/disk", "--user", "eve", "--json"],
        b"",
    );
    let checked: Value = serde_json::from_str(&checked).unwrap();
    assert_eq!(checked["decisions"][0]["rule"], "share-permission");
    machine.warnings("acl revoke vms hosts");
    assert!(!machine.smb("host", "vms", write));
    assert!(
        machine
            .done(&["audit", "--json"], b"")
            .contains("acl/revoke")
    );
    machine.fails(&["acl", "show", "vms/missing"], 65, "no file or folder");

    machine.follow(&machine.warnings(&format!(
        "share add sql={} --for sql --grant hosts",
        sql.display()
    )));
    assert!(machine.smb("host", "sql", write) && !machine.smb("eve", "sql", read));

    // An empty directory needs no further command.
    let empty = machine.dir.path().join("empty");
    std::fs::create_dir(&empty).unwrap();
    std::fs::set_permissions(&empty, Permissions::from_mode(0o755)).unwrap();
    let warning = machine.warnings(&format!(
        "share add empty={} --grant hosts",
        empty.display()
    ));
    assert!(!warning.contains("acl grant"), "{warning}");
    assert!(machine.smb("host", "empty", write));

    let warning = machine.warnings("share acl reset vms");
    assert!(warning.contains("admits every user"), "{warning}");
    assert!(
        machine.status()["findings"]
            .to_string()
            .contains("share_open")
    );
    node.stop();
}

#[test]
fn a_closed_share_inside_an_open_one_is_reported() {
    let machine = Machine::new([127, 0, 124, 63].into());
    let [outer, vms] = ["outer", "outer/vms"].map(|name| machine.directory_with_disk(name));
    let users = machine.dir.path().join("users");
    std::fs::write(&users, format!("eve:{PASSWORD}\n")).unwrap();
    let init = format!(
        "--users-file {} --share outer={}",
        users.display(),
        outer.display()
    );
    machine.warnings(&format!("init --net-name FILES {init}"));
    let node = machine.serve(None);
    let warning = machine.warnings(&format!("share add vms={} --for hyper-v", vms.display()));
    let line = warning
        .lines()
        .find(|it| it.contains("through the share outer"));
    assert!(machine.smb("eve", "outer", "get vms/disk /dev/null"));
    machine.follow(line.expect(&warning));
    let report = machine.done(&["acl", "grant", "outer", "eve", "change"], b"");
    assert!(report.contains("kept: outer/vms"), "{report}");
    assert!(!machine.smb("eve", "outer", "get vms/disk /dev/null"));
    node.stop();
}
