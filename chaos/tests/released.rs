//! What released programs have stored opens whole: a cluster of each release (three nodes that were
//! killed at one moment, with a backup of that moment) is started by today's program, which must
//! say of it what the program of that day said.
//!
//! Its addresses are among its records, and so are the paths of its shares: /srv/released/N, which
//! no machine need have.
#![allow(clippy::unwrap_used, reason = "tests")]

mod files;

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use chaos::client::{ClientIdentity, Session};
use chaos::cluster::program_beside_us;
use serde_json::Value;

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

/// The unpacked cluster.
struct Released(tempfile::TempDir, Release);

impl Released {
    fn unpack(release: Release) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let packed = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join(format!("tests/released/format-{}.tar.gz", release.level));
        let unpacked = Command::new("tar")
            .args(["--xattrs", "--xattrs-include=*", "-xzf"])
            .arg(packed)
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

    /// Has the first node begin anew with the backup.
    fn restore(&self) -> Running {
        let text = std::fs::read_to_string(self.config(1)).unwrap();
        let anew = text.replace("cluster/node-1/data", "restored");
        std::fs::write(self.config(1), anew).unwrap();
        let backup = self.0.path().join("records.backup");
        self.ask(&["restore", "--from", backup.to_str().unwrap()]);
        let mut serve = Command::new(program_beside_us().unwrap());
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
        let file = self.0.path().join(format!("expected.{name}.json"));
        serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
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

/// Starts a released cluster by this command, and compares everything but its files.
async fn start_and_compare(released: &Released, mut demo: Command) -> Running {
    let loopback = released.1.loopback;
    demo.args(["demo", "--json", "--loopback", loopback])
        .args(["--net-name", "RELEASED", "--dir"])
        .arg(released.0.path().join("cluster"));
    let running = Running::start(demo, true);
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

async fn an_absent_node_holds_the_format_back(released: &Released) {
    let program = program_beside_us().unwrap();
    let _running = [1, 2].map(|node| {
        let mut serve = Command::new(&program);
        serve.args(["serve", "--config"]).arg(released.config(node));
        Running::start(serve, false)
    });
    crate::health::seen_without_users(&program, &released.config(1), "upgrade_incomplete").await;
}

#[tokio::test]
async fn a_cluster_of_format_1_opens_whole() {
    an_absent_node_holds_the_format_back(&Released::unpack(FIRST)).await;
    let released = Released::unpack(FIRST);
    let demo = Command::new(program_beside_us().unwrap());
    drop(start_and_compare(&released, demo).await);
    let _restored = released.restore();
    released.compare(&["handles"]);
}

#[tokio::test]
async fn a_cluster_of_format_5_opens_whole_with_its_files_and_snapshots() {
    opens_whole_with_files(SECOND, |_| {}).await;
}

#[tokio::test]
async fn a_cluster_of_format_6_opens_whole_with_its_options_and_certificates() {
    opens_whole_with_files(THIRD, |released| {
        let mut lost = Vec::new();
        let (was, is) = (released.expected("quic"), released.ask(&["quic", "show"]));
        // The nodes have only just started. `days` counts down to the compared `until_unix_s`.
        differences("quic", &was, &is, &["nodes", "days"], &mut lost);
        assert!(lost.is_empty(), "{lost:#?}");
    })
    .await;
}

/// `compare_more` runs while the cluster does.
async fn opens_whole_with_files(release: Release, compare_more: impl FnOnce(&Released)) {
    // Only root can unpack its security descriptors, and put its shares where they were.
    if !crate::can_mount("touch f && setfattr -n security.NTACL -v x f && mount -t tmpfs srv /srv")
    {
        return;
    }
    let released = Released::unpack(release);
    let mut demo = Command::new("unshare");
    let script =
        "mount -t tmpfs srv /srv && mkdir -p $1 && mount --bind \"$0\" $1 && shift && exec \"$@\"";
    demo.args(["--mount", "sh", "-ec", script]);
    demo.arg(released.0.path()).arg(release.place);
    demo.arg(program_beside_us().unwrap());
    let running = start_and_compare(&released, demo).await;
    let mut lost = Vec::new();
    let locks = released.ask(&["locks"]);
    differences(
        "locks",
        &released.expected("locks"),
        &locks,
        &["since", "node"],
        &mut lost,
    );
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
    let node = format!("{}.12:4450", release.loopback).parse().unwrap();
    files::compare(node, &released.expected("files")).await;
    compare_more(&released);
    drop(running);
    let _restored = released.restore();
    released.compare(&["handles", "share"]);
}
