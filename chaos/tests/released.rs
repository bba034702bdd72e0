//! What released programs have stored opens whole: a cluster of each release (three nodes that were
//! killed at one moment, with a backup of that moment) is started by today's program, which must
//! say of it what the program of that day said.
//!
//! Its addresses are among its records, and so are the paths of its shares: /srv/released/N, which
//! no machine need have.
#![allow(clippy::unwrap_used, reason = "tests")]

mod files;
mod format_8;
mod handles;
mod quick;

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use chaos::client::{ClientIdentity, Session};
use chaos::cluster::program_beside_us;
use lab::Need;
use serde_json::{Value, json};

/// Users and their passwords.
const USERS: [(&str, &str); 3] = [
    ("ann", "Passw0rd!"),
    ("bob", "Passw0rd!"),
    ("jörg", "Pässwörd€"),
];

/// What is said of it, and what in that is not stored: the time since a restart, or what this
/// machine finds where the shares were.
const LISTS: [(&str, &[&str], &[&str]); 6] = [
    ("user", &["user", "list"], &[]),
    ("group", &["group", "list"], &[]),
    ("cluster", &["cluster", "show"], &[]),
    (
        "share",
        &["share", "list"],
        &["descriptors", "file_system", "space"],
    ),
    ("client", &["client", "list"], &["since"]),
    (
        "handles",
        &["handles"],
        &["since", "age_s", "node", "session"],
    ),
];

/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(60);

/// A released version.
#[derive(Clone, Copy)]
struct Release {
    /// Its format level, which names its archive.
    level: u16,
    /// Where its cluster was.
    place: &'static str,
    /// The first three numbers of its addresses.
    loopback: &'static str,
    /// The last numbers of the addresses of its first and last file server.
    servers: [u8; 2],
}

const FIRST: Release = Release {
    level: 1,
    place: "/srv/released/1",
    loopback: "127.0.90",
    servers: [11, 13],
};
const SECOND: Release = Release {
    level: 5,
    place: "/srv/released/2",
    loopback: "127.0.45",
    servers: [11, 13],
};
/// Its third node only votes.
const THIRD: Release = Release {
    level: 6,
    place: "/srv/released/3",
    loopback: "127.0.56",
    servers: [11, 12],
};
/// It comes with the disk that its shares were on.
const FOURTH: Release = Release {
    level: 7,
    place: "/srv/released/4",
    loopback: "127.0.67",
    servers: [11, 13],
};
/// Its first and third node are drained. It comes with its disk too.
const FIFTH: Release = Release {
    level: 8,
    place: "/srv/released/5",
    loopback: "127.0.78",
    servers: [12, 12],
};
const ALL: [Release; 5] = [FIRST, SECOND, THIRD, FOURTH, FIFTH];
const MOUNT_DISK: &str = "mount -o loop shares.ext4 cluster/shares";
/// Share ceph had a file system of its own, and so has another volume id.
const MOUNT_CEPH: &str = "mkdir ceph && mount -t tmpfs ceph ceph && cp -a cluster/shares/ceph/. ceph && mount --bind ceph cluster/shares/ceph";

fn archive_of(release: Release) -> PathBuf {
    let name = format!("tests/released/format-{}.tar.gz", release.level);
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// The unpacked cluster.
struct Released(tempfile::TempDir, Release);

impl Released {
    fn unpack(release: Release) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let unpacked = Command::new("tar")
            .args(["--xattrs", "--xattrs-include=*", "-xzf"])
            .arg(archive_of(release))
            .arg("-C")
            .arg(dir.path())
            .status();
        assert!(unpacked.unwrap().success());
        let released = Self(dir, release);
        let token = released.0.path().join("token.viewer");
        std::fs::set_permissions(token, std::fs::Permissions::from_mode(0o600)).unwrap();
        for node in 1..=3 {
            let file = released.config(node);
            let text = std::fs::read_to_string(&file).unwrap();
            let own = released.0.path().to_str().unwrap();
            std::fs::write(&file, text.replace(release.place, own)).unwrap();
        }
        released
    }

    fn config(&self, node: usize) -> PathBuf {
        (self.0.path()).join(format!("cluster/node-{node}/holdfast.toml"))
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(program_beside_us().unwrap());
        command.args(arguments).args(["--json", "--config"]);
        command.arg(self.config(1)).output().unwrap()
    }

    /// What today's program says.
    fn ask(&self, arguments: &[&str]) -> Value {
        let said = self.run(arguments);
        let because = String::from_utf8_lossy(&said.stderr);
        assert!(said.status.success(), "{arguments:?}: {because}");
        serde_json::from_slice(&said.stdout).unwrap()
    }

    /// Has the first node begin a new cluster with a backup.
    fn restore(&self, backup: &str, options: &[&str]) -> Running {
        self.restore_data_dir(backup, options);
        self.serve_first(Command::new(program_beside_us().unwrap()))
    }

    fn restore_data_dir(&self, backup: &str, options: &[&str]) {
        let text = std::fs::read_to_string(self.config(1)).unwrap();
        let anew = text.replace("cluster/node-1/data", "restored");
        std::fs::write(self.config(1), anew).unwrap();
        let backup = self.0.path().join(backup);
        self.ask(&[&["restore", "--from", backup.to_str().unwrap()], options].concat());
    }

    fn serve_first(&self, mut serve: Command) -> Running {
        serve.args(["serve", "--config"]).arg(self.config(1));
        let running = Running::start(serve, false);
        let end = Instant::now() + LONG;
        while !self.run(&["status"]).status.success() {
            assert!(Instant::now() < end, "the restored node does not answer");
            std::thread::sleep(Duration::from_millis(50));
        }
        running
    }

    /// What the program of that day said.
    fn expected(&self, name: &str) -> Value {
        self.json(&format!("expected.{name}.json"))
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_slice(&std::fs::read(self.0.path().join(file)).unwrap()).unwrap()
    }

    /// Compares all lists with what was said when they were stored.
    fn compare(&self, without: &[&str]) {
        for (name, command, passing) in LISTS {
            if without.contains(&name) {
                continue;
            }
            let expected = self.expected(name);
            let mut lost = Vec::new();
            differences(name, &expected, &self.ask(command), passing, &mut lost);
            assert!(lost.is_empty(), "{lost:#?}");
        }
    }

    /// Compares one more list.
    fn compare_list(&self, name: &str, command: &[&str], passing: &[&str]) {
        let mut lost = Vec::new();
        differences(
            name,
            &self.expected(name),
            &self.ask(command),
            passing,
            &mut lost,
        );
        assert!(lost.is_empty(), "{lost:#?}");
    }

    /// What the releases from format level 6 on have said besides.
    fn compare_options_and_logs(&self) {
        // The nodes have only just started. `days` counts down to the compared `until_unix_s`.
        self.compare_list("quic", &["quic", "show"], &["nodes", "days"]);
        self.compare_list("authority", &["authority", "show"], &["days"]);
        let passing = ["incarnation", "newest_level", "opens", "reach"];
        self.compare_list("node", &["node", "list"], &passing);
        for (name, which) in [("audit", "--all-nodes"), ("audit-files", "files")] {
            let entries = |text: &[u8]| -> Vec<Value> {
                let entries = serde_json::Deserializer::from_slice(text).into_iter();
                entries.map(Result::unwrap).collect()
            };
            let now = entries(&self.run(&["audit", which, "--limit", "1000"]).stdout);
            let file = self.0.path().join(format!("expected.{name}.jsonl"));
            for entry in entries(&std::fs::read(file).unwrap()) {
                assert!(now.contains(&entry), "{name}: {entry}");
            }
        }
        self.compare_export();
    }

    fn compare_export(&self) {
        let export = self.0.path().join("expected.export.toml");
        let plan = self.ask(&["apply", "--dry-run", export.to_str().unwrap()]);
        assert_eq!(plan["changes"], json!([]), "{plan}");
    }

    /// The program, with the cluster where it was. `mounts` runs in that directory first.
    fn in_place(&self, mounts: &str) -> Command {
        let mut command = Command::new("unshare");
        let script = format!(
            "mount -t tmpfs srv /srv && mkdir -p $1 && mount --bind \"$0\" $1 && cd $1 && {mounts} && shift && exec \"$@\""
        );
        command.args(["--mount", "sh", "-ec", &script]);
        command.arg(self.0.path()).arg(self.1.place);
        command.arg(program_beside_us().unwrap());
        command
    }

    fn second_node(&self) -> SocketAddr {
        format!("{}.12:4450", self.1.loopback).parse().unwrap()
    }

    /// The handles were opened at the first node.
    async fn reclaim_handles(&self) {
        handles::reclaim(self.second_node(), &self.json("handles.ids.json")).await;
    }

    /// The stored admin token is listed, and opens the admin port for a viewer.
    fn compare_tokens(&self) {
        let file = |name: &str| self.0.path().join(name);
        let expected = std::fs::read_to_string(file("expected.tokens.txt")).unwrap();
        let expected: Vec<&str> = expected.split_whitespace().collect();
        let listed = self.ask(&["admin", "token", "list"]);
        let [token] = listed.as_array().unwrap().as_slice() else {
            panic!("{listed}")
        };
        assert_eq!([&token["name"], &token["role"]], [expected[0], expected[1]]);
        // The list was made in the token's first day.
        let made = token["made_unix_s"].as_u64().unwrap();
        let days = token["expires_unix_s"]
            .as_u64()
            .map(|end| (end - made - 1) / (24 * 3600));
        assert_eq!(days, expected[2].parse().ok());
        self.ask(&["admin", "ca", "--to", file("ca.pem").to_str().unwrap()]);
        let with_token = |arguments: &[&str]| {
            let mut command = Command::new(program_beside_us().unwrap());
            command
                .args(arguments)
                .args(["--node", &format!("{}.11:8450", self.1.loopback)]);
            command.arg("--ca").arg(file("ca.pem"));
            command.arg("--token-file").arg(file("token.viewer"));
            command.output().unwrap()
        };
        let said = with_token(&["share", "list"]);
        // Its ten years will end.
        assert_eq!(said.status.success(), token["is_over"] == false, "{said:?}");
        let said = with_token(&["cluster", "set", "comment=changed"]);
        assert_eq!(said.status.code(), Some(77), "{said:?}");
    }
}

/// What was there and is not, or is another value. What has come since is no loss.
fn differences(at: &str, old: &Value, new: &Value, passing: &[&str], lost: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in old
                .iter()
                .filter(|(key, _)| !passing.contains(&key.as_str()))
            {
                let there = new.get(key).unwrap_or(&Value::Null);
                differences(&format!("{at}.{key}"), value, there, passing, lost);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (place, (old, new)) in old.iter().zip(new).enumerate() {
                differences(&format!("{at}[{place}]"), old, new, passing, lost);
            }
        }
        _ if old == new => {}
        _ => lost.push(format!("{at}: {old}, now {new}")),
    }
}

/// A program that ends with its input.
struct Running(Child);

impl Running {
    /// Starts it, and waits for its first line, if it says one when it is ready.
    fn start(mut command: Command, says_when_ready: bool) -> Self {
        command
            .arg("--exit-with-stdin")
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .stdout(if says_when_ready {
                Stdio::piped()
            } else {
                Stdio::null()
            });
        let mut running = Self(command.spawn().unwrap());
        if let Some(output) = running.0.stdout.take() {
            let mut line = String::new();
            BufReader::new(output).read_line(&mut line).unwrap();
            assert!(!line.is_empty(), "it has ended");
        }
        running
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

/// Starts a released cluster by this command.
fn start(released: &Released, mut demo: Command) -> Running {
    let loopback = released.1.loopback;
    demo.args(["demo", "--json", "--loopback", loopback])
        .args(["--net-name", "RELEASED", "--dir"])
        .arg(released.0.path().join("cluster"));
    Running::start(demo, true)
}

/// Starts a released cluster by this command, and compares everything but its files.
async fn start_and_compare(released: &Released, demo: Command) -> Running {
    let (running, loopback) = (start(released, demo), released.1.loopback);
    released.compare(&[]);
    released.compare_tokens();
    for (user, password) in USERS {
        let identity = ClientIdentity::new(user, password);
        for node in released
            .1
            .servers
            .map(|host| format!("{loopback}.{host}:4450"))
        {
            let logged_on = Session::connect(node.parse().unwrap(), &identity, 0).await;
            assert!(logged_on.is_ok(), "{user} at {node}: {:?}", logged_on.err());
        }
    }
    running
}

/// Two of three nodes are upgraded, and the third does not return.
async fn an_old_cluster_only_removes_its_absent_node(released: &Released) {
    let program = program_beside_us().unwrap();
    let _running = [1, 2].map(|node| {
        let mut serve = Command::new(&program);
        serve.args(["serve", "--config"]).arg(released.config(node));
        Running::start(serve, false)
    });
    let says = |command: &[&str], text: &str| {
        let end = Instant::now() + LONG;
        loop {
            let said = released.run(command);
            if String::from_utf8_lossy(&[&said.stdout[..], &said.stderr].concat()).contains(text) {
                return said.status.success();
            }
            assert!(Instant::now() < end, "{command:?}: {said:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    let (remedy, add) = ("install this version on all", ["group", "add", "early"]);
    let (config, token) = (released.config(1), released.0.path().join("token.viewer"));
    crate::health::seen_without_users(&program, &config, &token, "upgrade_incomplete").await;
    says(&["status"], remedy);
    assert!(!says(&add, remedy));
    assert!(!says(&["status"], "node 1 is out of service"));
    released.compare_list("group", &["group", "list"], &[]);
    assert!(says(&["node", "confirm-dead", "3", "--yes"], "\"done\""));
    assert!(says(&["node", "remove", "3"], "\"done\""));
    // `--wait` would also wait for the shares, whose directories are not here.
    says(&["status"], "\"serving\":true");
    let status = released.ask(&["status"]);
    assert_eq!(status["level"], status["newest_level"]);
    released.ask(&add);
}

#[tokio::test]
async fn a_cluster_of_format_1_opens_whole() {
    an_old_cluster_only_removes_its_absent_node(&Released::unpack(FIRST)).await;
    let released = Released::unpack(FIRST);
    let demo = Command::new(program_beside_us().unwrap());
    drop(start_and_compare(&released, demo).await);
    let _restored = released.restore("records.backup", &[]);
    released.compare(&["handles"]);
}

#[tokio::test]
async fn a_cluster_of_format_5_opens_whole_with_its_files_and_snapshots() {
    opens_whole_with_files(SECOND, "true", async |_| {}).await;
}

#[tokio::test]
async fn a_cluster_of_format_6_opens_whole_with_its_options_and_certificates() {
    opens_whole_with_files(THIRD, "true", async |it| it.compare_options_and_logs()).await;
}

/// Both clusters have the same addresses, so they run one after the other.
#[tokio::test]
async fn a_cluster_of_format_7_opens_whole_and_keeps_its_handles() {
    lab::require!(Need::LoopDevice, Need::SecurityAttributes);
    let mounts = format!("{MOUNT_DISK} && {MOUNT_CEPH}");
    opens_whole_with_files(FOURTH, &mounts, async |released| {
        released.reclaim_handles().await;
        released.compare_options_and_logs();
        a_marked_file_is_in_the_recycle_bin(released).await;
        a_removed_share_has_its_snapshot_again(released);
    })
    .await;
    two_volume_ids_on_one_disk_are_repaired().await;
}

async fn a_marked_file_is_in_the_recycle_bin(released: &Released) {
    let names = async |path: &str| {
        let entry = json!({"share": "plain", "path": path, "what": "names"});
        let names = files::read_at(released.second_node(), &entry).await;
        serde_json::from_value::<Vec<String>>(names).unwrap()
    };
    let mut kept = Vec::new();
    for day in names(".recycle\\ann").await {
        kept.extend(names(&format!(".recycle\\ann\\{day}")).await);
    }
    let name = "marked.txt".to_owned();
    assert!(
        kept.contains(&name) && !names("").await.contains(&name),
        "{kept:?}"
    );
}

fn a_removed_share_has_its_snapshot_again(released: &Released) {
    let path = format!("{}/cluster/shares/former", released.1.place);
    // The command resolves the path, so it needs the place, too.
    let mut add = released.in_place("true");
    add.args(["share", "add", &format!("former={path}"), "--config"]);
    let added = add.arg(released.config(1)).output().unwrap();
    assert!(added.status.success(), "{added:?}");
    let listed = released.ask(&["snapshot", "list", "former"]);
    assert_eq!(
        listed[0]["snapshots"][0]["name"],
        "@GMT-2027.01.01-20.03.32"
    );
}

async fn two_volume_ids_on_one_disk_are_repaired() {
    let released = Released::unpack(FOURTH);
    let _running = start(&released, released.in_place(MOUNT_DISK));
    files::compare(released.second_node(), &released.expected("files")).await;
    released.compare_list("locks", &["locks"], &["since", "node"]);
    released.reclaim_handles().await;
    let log = |node| std::fs::read_to_string(released.config(node).with_file_name("log")).unwrap();
    assert!((1..=3).any(|node| log(node).contains("have one volume id now")));
}

/// `compare_more` runs while the cluster does.
async fn opens_whole_with_files(
    release: Release,
    mounts: &str,
    compare_more: impl AsyncFnOnce(&Released),
) {
    // Only root can unpack its security descriptors, and put its shares where they were.
    lab::require!(Need::Mounts, Need::SecurityAttributes);
    let released = Released::unpack(release);
    let running = start_and_compare(&released, released.in_place(mounts)).await;
    released.compare_list("locks", &["locks"], &["since", "node"]);
    let mut lost = Vec::new();
    // The schedule adds and removes snapshots of its own.
    let [was, is] = [
        released.expected("snapshot"),
        released.ask(&["snapshot", "list"]),
    ]
    .map(|mut shares| {
        for share in shares.as_array_mut().unwrap() {
            let all = share["snapshots"].as_array_mut().unwrap();
            all.retain(|snapshot| snapshot["origin"] != "schedule");
        }
        shares
    });
    differences("snapshot", &was, &is, &["free_bytes"], &mut lost);
    assert!(lost.is_empty(), "{lost:#?}");
    files::compare(released.second_node(), &released.expected("files")).await;
    compare_more(&released).await;
    drop(running);
    let _restored = released.restore("records.backup", &[]);
    released.compare(&["handles", "share"]);
}
