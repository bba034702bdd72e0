//! Files of the package: the fence scripts, with stand-ins for their tools, and the manual.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{path_with, write_script};

fn here(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// A fence script with its tool and its fence.conf.
struct Fence {
    script: &'static str,
    tool: &'static str,
    conf: &'static str,
}

impl Fence {
    /// Runs it against node fs2 with a tool that acts like this. Returns whether it has succeeded,
    /// and the calls of the tool.
    fn run(&self, arguments: &[&str], tool: &str) -> (bool, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| dir.path().join(name);
        write_script(&file(self.tool), &format!("echo \"$*\" >>calls\n{tool}"));
        write_script(&file("sleep"), "");
        std::fs::write(file("fence.conf"), self.conf).unwrap();
        let output = Command::new("sh")
            .arg(here("package/fence").join(self.script))
            .args(arguments)
            .current_dir(dir.path())
            .env_clear()
            .env("PATH", path_with(dir.path()))
            .env("FENCE_CONF", file("fence.conf"))
            .env("HOLDFAST_NODE_NAME", "fs2")
            .output();
        let calls = std::fs::read_to_string(file("calls")).unwrap_or_default();
        let calls = calls.lines().map(str::to_owned).collect();
        (output.unwrap().status.success(), calls)
    }

    fn fence(&self, tool: &str) -> (bool, Vec<String>) {
        self.run(&[], tool)
    }

    /// The calls of a dry run, which fails when the tool does.
    fn check(&self) -> Vec<String> {
        assert!(!self.run(&["check"], "exit 1").0);
        let (is_good, calls) = self.run(&["check"], "");
        assert!(is_good);
        calls
    }
}

#[test]
fn the_ipmi_fence_succeeds_only_when_the_power_is_off() {
    let ipmi = Fence {
        script: "ipmi",
        tool: "ipmitool",
        conf: "# nodes\nfs1 bmc1 admin /p1\n\nfs2 bmc2 admin /p2\n",
    };
    let call = |n: u8, verb| format!("-I lanplus -H bmc{n} -U admin -f /p{n} chassis power {verb}");
    let off = "echo Chassis Power is off";
    assert_eq!(
        ipmi.fence(off),
        (true, vec![call(2, "off"), call(2, "status")])
    );
    let was_off = format!("case $* in *off) exit 1 ;; esac; {off}");
    assert!(ipmi.fence(&was_off).0, "a fence may run twice");
    assert!(!ipmi.fence("echo Chassis Power is on").0);
    assert!(!ipmi.fence("exit 1").0);
    assert_eq!(ipmi.check(), [call(1, "status"), call(2, "status")]);
    assert!(
        !ipmi.run(&["check"], "case $* in *bmc1*) exit 1 ;; esac").0,
        "every node counts"
    );
    assert_eq!(
        ipmi.run(&["check", "fs2"], ""),
        (true, vec![call(2, "status")])
    );
    let unknown = Fence {
        conf: "fs22 bmc admin /p\n",
        ..ipmi
    };
    assert_eq!(unknown.fence(off), (false, Vec::new()));
}

/// A `virsh` whose hosts 1 and 2 have `guest2` in these states; `-`: unreachable, `+`: no such
/// guest. The words are those of libvirt 9.
fn virsh(states: [&str; 2]) -> String {
    format!(
        r#"[ "$LC_ALL" = C ] || exit 9
host=${{3#test:///}}
case $host in 1) state='{}' ;; 2) state='{}' ;; esac
[ ! -e destroyed$host ] || state='shut off (destroyed)'
case $state:$4 in
  -:*) exit 1 ;;
  +:list) echo guest1 ;;
  *:list) printf 'guest1\nguest2\n' ;;
  *:destroy) : >destroyed$host ;;
  *:domstate) echo "$state" ;;
esac"#,
        states[0], states[1]
    )
}

#[test]
fn the_libvirt_fence_succeeds_only_when_the_guest_runs_nowhere() {
    let libvirt = Fence {
        script: "libvirt",
        tool: "virsh",
        conf: "fs1 test:///1 guest1\r\nfs2 test:///2 guest2\r\n",
    };
    let (running, migrated) = ("running (booted)", "shut off (migrated)");
    for (states, is_fenced, destroyed_on) in [
        (["+", running], true, Some(2)),
        (["-", running], true, Some(2)),
        (["+", "paused (user)"], true, Some(2)),
        (["+", "shut off (destroyed)"], true, None),
        (["running (migrated)", migrated], true, Some(1)),
        (["+", migrated], false, None),
        (["+", "+"], false, None),
        (["-", "shut off (unknown)"], false, None),
        (["+", "-"], false, None),
    ] {
        let (has_succeeded, calls) = libvirt.fence(&virsh(states));
        let destroyed = calls.into_iter().find(|call| call.contains("destroy"));
        let expected = destroyed_on.map(|host| format!("--quiet -c test:///{host} destroy guest2"));
        assert_eq!(
            (has_succeeded, destroyed),
            (is_fenced, expected),
            "{states:?}"
        );
    }
    for (states, is_good) in [
        (["+", running], true),
        (["-", running], false),
        (["+", migrated], false),
    ] {
        let (has_succeeded, calls) = libvirt.run(&["check", "fs2"], &virsh(states));
        assert_eq!(has_succeeded, is_good, "{states:?}");
        assert!(calls.iter().all(|call| !call.contains("destroy")));
    }
    let unknown = Fence {
        conf: "",
        ..libvirt
    };
    assert_eq!(unknown.fence(&virsh(["+", running])), (false, Vec::new()));
}

#[test]
fn the_package_has_the_files_that_its_manual_links_to() {
    let manifest = std::fs::read_to_string(here("Cargo.toml")).unwrap();
    let is_shipped = |path: &str| manifest.contains(&format!("[\"../../docs/{path}\""));
    for page in std::fs::read_dir(here("../../docs/operations")).unwrap() {
        let text = std::fs::read_to_string(page.unwrap().path()).unwrap();
        for link in text.split("](../").skip(1) {
            let target = link.split([')', '#']).next().unwrap();
            let folder = target.split('/').next().unwrap();
            let is_there = is_shipped(target) || is_shipped(&format!("{folder}/*"));
            assert!(is_there, "add {target} to the assets in Cargo.toml");
        }
    }
}

#[test]
fn the_journal_drops_no_audit_events_of_the_service() {
    let unit = std::fs::read_to_string(here("package/deb/holdfast.service")).unwrap();
    let (_, service) = unit.split_once("[Service]").unwrap();
    let mut lines = service.lines().take_while(|line| !line.starts_with('['));
    assert!(lines.any(|line| line == "LogRateLimitIntervalSec=0"));
}
