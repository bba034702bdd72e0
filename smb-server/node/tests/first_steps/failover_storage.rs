//! Two file servers take turns at one disk. Each has its own mounts and its own loop device of that
//! disk. A loop device has no reservations, so the fence is a program; `make machines` has the others.

use std::process::Stdio;

use lab::Need;
use serde_json::Value;

use crate::{Node, PROGRAM, namespace::Namespace, wait_until};

const NEEDS: [Need; 3] = [
    Need::LoopDevice,
    Need::Program("mkfs.xfs"),
    Need::Program("smbclient"),
];
const ADD: &str = "holdfast storage add vms --device /run/lun --mount-point /run/vms";
/// The open descriptor keeps the detached loop device until the node ends.
const SERVE: &str = r#"loop=$(losetup --find --show /run/disk); exec 9<$loop; losetup --detach $loop
mount --bind $loop /run/lun; exec "$0" serve --exit-with-stdin --config /etc/holdfast/$1.toml"#;

struct Site(Namespace);

impl Site {
    /// Two servers and a voter. Commands ask the voter, or with `--config` a server.
    fn new() -> Option<(Self, Vec<Node>)> {
        lab::has_all(&NEEDS).then_some(())?;
        let site = Self(Namespace::new()?);
        site.sh(
            "truncate -s 320M /run/disk; touch /run/lun /etc/smb.conf; echo contents >/run/file
            mkdir -p /var/lib/holdfast /etc/holdfast",
        );
        let mut nodes = Vec::new();
        for (id, role) in [(1, ""), (2, "--join"), (3, "--voter-only")] {
            let own =
                format!("--no-start --config /etc/holdfast/{id}.toml --data-dir /var/lib/{id}");
            if id == 1 {
                site.0.done(&format!("{} {own}", site.0.first_setup()));
            } else {
                site.sh(&format!(
                    "ip address add 192.0.2.1{id}/24 dev eth0
                    holdfast token --config /etc/holdfast/1.toml |
                    holdfast setup {role} --token-stdin --address 192.0.2.1{id} --name fs{id} {own}"
                ));
            }
            nodes.push(site.serve(id));
        }
        site.sh("ln -s 3.toml /etc/holdfast/holdfast.toml");
        Some((site, nodes))
    }

    fn sh(&self, script: &str) {
        let script = format!("holdfast() {{ {PROGRAM} \"$@\"; }}\n{script}");
        let output = self.0.command("sh -ec").arg(&script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn serve(&self, id: usize) -> Node {
        let mut command = self.0.command("unshare --mount sh -ec");
        command.args([SERVE, PROGRAM, &id.to_string()]);
        let node = Node(command.stdin(Stdio::piped()).spawn().unwrap());
        let wait = format!("holdfast status --config /etc/holdfast/{id}.toml");
        wait_until("the node answers", || self.0.run(&wait).status.success());
        node
    }

    fn at(&self, id: usize, line: &str) -> Result<String, String> {
        let output = (self.0).run(&format!("{line} --config /etc/holdfast/{id}.toml"));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        match output.status.success() {
            true => Ok(text),
            false => Err(text),
        }
    }

    fn is(&self, id: usize, state: &str) -> bool {
        let listed = self.0.run("holdfast storage list --json").stdout;
        let listed: Value = serde_json::from_slice(&listed).unwrap_or_default();
        listed[0]["nodes"][format!("fs{id}")]["state"] == state
    }

    /// Waits until one server has the mount and the other one stands by. Returns both.
    fn roles(&self) -> (usize, usize) {
        let mut roles = None;
        wait_until("an owner and a standby", || {
            let mut both = [(1, 2), (2, 1)].into_iter();
            roles = both.find(|it| self.is(it.0, "mounted") && self.is(it.1, "standby"));
            roles.is_some()
        });
        roles.unwrap()
    }

    fn client(&self, id: usize, command: &str) -> Option<String> {
        let line =
            format!("smbclient //192.0.2.1{id}/disks -s /etc/smb.conf -U ann%Ann-Secret1 -c");
        let output = self.0.command(&line).arg(command).output().unwrap();
        (output.status.success()).then(|| String::from_utf8_lossy_owned(output.stdout))
    }

    fn await_file(&self, id: usize) {
        let has_file = || (self.client(id, "get file -")).is_some_and(|it| it.contains("contents"));
        wait_until("the file is read", has_file);
    }
}

#[track_caller]
fn assert_refused(result: Result<String, String>, because: &str) {
    assert!(
        result.as_ref().is_err_and(|it| it.contains(because)),
        "{result:?}"
    );
}

#[test]
fn a_disk_is_added_moved_taken_over_and_removed() {
    let Some((site, mut nodes)) = Site::new() else {
        return;
    };
    let add = |more: &str| site.at(1, &format!("{ADD} {more}"));
    assert_refused(add(""), "add `--format xfs` if it is blank");
    assert_refused(add("--format xfs"), "takes no persistent reservation");
    assert_refused(add("--format xfs --power-fence"), "needs a fence");
    site.sh(
        "cmp --bytes 1M /run/disk /dev/zero; mkdir /etc/holdfast/fence
        ln -s /bin/true /etc/holdfast/fence/power; holdfast cluster set fence=power",
    );
    add("--format xfs --power-fence").unwrap();

    let (owner, standby) = site.roles();
    site.at(
        standby,
        "holdfast share add disks --storage vms --set ca=on",
    )
    .unwrap();
    wait_until("the file is written", || {
        site.client(owner, "put /run/file file").is_some()
    });
    assert_eq!(site.client(standby, "ls"), None);
    site.0.done("holdfast storage move vms");
    assert_eq!(site.roles(), (standby, owner));
    site.await_file(standby);

    nodes[standby - 1].0.kill().unwrap();
    site.await_file(owner);
    nodes[standby - 1] = site.serve(standby);
    assert_eq!(site.roles(), (owner, standby));

    assert_refused(site.at(1, "holdfast storage remove vms"), "disks");
    site.sh("holdfast share remove disks; holdfast storage remove vms; xfs_repair -nf /run/disk");
    // A small file takes one block, with its security descriptor.
    site.sh("unshare --mount sh -exc 'mount -o loop,ro /run/disk /mnt
        test $(du --block-size=1 /mnt/disks/file | cut -f1) = 4096'");
    assert_refused(
        add("--format ext4 --power-fence"),
        "is not blank, it holds xfs",
    );
    add("--power-fence").unwrap();
    let owner = site.roles().0;
    site.at(3 - owner, "holdfast share add disks=/run/vms/disks")
        .unwrap();
    site.await_file(owner);
}
