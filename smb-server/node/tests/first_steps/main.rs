//! What an operator types on a new machine, mistakes included: a command that fails leaves nothing
//! behind that refuses the corrected one, and root makes nothing that the node's user cannot read.
#![allow(clippy::unwrap_used, reason = "tests")]

mod acl;
mod acl_stores;
mod doctor;
mod failover_storage;
mod journal;
mod namespace;
mod package;
mod setup;
mod share_options;

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener},
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant, SystemTime},
};

use holdfast_base::{
    config::{Config, Ports},
    data::identity,
    exit::{CONFIG, DATA, NO_INPUT, USAGE},
};
use lab::Need;
use serde_json::Value;

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");
/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(120);
/// An unprivileged user, as whom a service runs.
const SERVICE_UID: u32 = 65534;

/// A machine with a configuration and nothing else.
struct Machine {
    dir: tempfile::TempDir,
    config: Config,
}

impl Machine {
    fn new(address: Ipv4Addr) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let held: Vec<TcpListener> = (0..5)
            .map(|_| TcpListener::bind((address, 0)).unwrap())
            .collect();
        let port = |n: usize| held[n].local_addr().unwrap().port();
        let ports = Ports {
            smb: port(0),
            mapper: port(1),
            witness: port(2),
            admin: port(3),
            raft: port(4),
        };
        let data_dir = dir.path().join("data");
        let config = Config::on_address("fs1".to_owned(), data_dir, address.into(), ports);
        let machine = Self { dir, config };
        machine.config.write(&machine.file()).unwrap();
        machine
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("holdfast.toml")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(arguments).arg("--config").arg(self.file());
        command
    }

    /// Runs a command with this on its standard input.
    fn run(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut child = self
            .command(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // One that refuses its arguments reads nothing.
        let _ = child.stdin.take().unwrap().write_all(input);
        child.wait_with_output().unwrap()
    }

    fn done(&self, arguments: &[&str], input: &[u8]) -> String {
        let output = self.run(arguments, input);
        let because = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {because}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn fails(&self, arguments: &[&str], code: u8, words: &str) {
        let output = self.run(arguments, b"");
        let because = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code.into()), "{because}");
        assert!(because.contains(words), "{arguments:?}: {because}");
    }

    /// Waits until the cluster has told of so many events of a kind.
    fn wait_for_events(&self, kind: &str, count: usize) {
        let mut command = self.command(&["events", "--follow", "--kind", kind]);
        let mut told = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(told.stdout.take().unwrap()).lines();
        assert_eq!(lines.take(count).filter(Result::is_ok).count(), count);
        told.kill().unwrap();
        told.wait().unwrap();
    }

    /// The program where every user reaches it: a build may lie below root's home.
    fn installed(&self) -> PathBuf {
        let program = self.dir.path().join("holdfast");
        if !program.exists() && std::fs::hard_link(PROGRAM, &program).is_err() {
            // Another thread's child could inherit a descriptor of this process, and keep it busy.
            let copied = Command::new("cp").arg(PROGRAM).arg(&program).status();
            assert!(copied.unwrap().success());
        }
        program
    }

    /// Starts the node as this user, or as the one who runs the test.
    fn start(&self, uid: Option<u32>) -> Node {
        let mut command = Command::new(self.installed());
        command
            .args(["serve", "--exit-with-stdin", "--config"])
            .arg(self.file());
        if let Some(uid) = uid {
            command.uid(uid).gid(uid);
        }
        Node(command.stdin(Stdio::piped()).spawn().unwrap())
    }

    /// The same, and waits until it serves.
    fn serve(&self, uid: Option<u32>) -> Node {
        let mut node = self.start(uid);
        wait_until("the node serves", || {
            assert_eq!(node.0.try_wait().unwrap(), None, "the node goes on");
            self.run(&["status"], b"").status.success()
        });
        node
    }

    /// Null while the node does not answer.
    fn status(&self) -> Value {
        serde_json::from_slice(&self.run(&["status", "--json"], b"").stdout).unwrap_or_default()
    }
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = Instant::now() + LONG;
    while !is_so() {
        assert!(Instant::now() < until, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Writes a shell script. Another process makes the file: one that a thread of this process has
/// open for writing while another forks cannot be run.
fn write_script(path: &Path, lines: &str) {
    let write = r##"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod 755 "$0""##;
    let mut shell = Command::new("sh");
    let written = shell.args(["-c", write]).arg(path).arg(lines).status();
    assert!(written.unwrap().success());
}

/// The search path, with this directory first.
fn path_with(dir: &Path) -> String {
    format!("{}:{}", dir.display(), std::env::var("PATH").unwrap())
}

struct Node(Child);

impl Node {
    fn stop(mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It has ended where the test went well.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Everything below a directory, with its owner.
fn owners(path: &Path, found: &mut Vec<(PathBuf, u32)>) {
    for entry in std::fs::read_dir(path).unwrap() {
        let entry = entry.unwrap();
        found.push((entry.path(), entry.metadata().unwrap().uid()));
        if entry.file_type().unwrap().is_dir() {
            owners(&entry.path(), found);
        }
    }
}

#[test]
fn an_init_that_failed_can_be_corrected() {
    let machine = Machine::new([127, 0, 124, 1].into());
    let share = machine.dir.path().join("share");
    std::fs::create_dir(&share).unwrap();
    let once = format!("vm={}", share.display());
    let init = ["init", "--net-name", "FILES", "--share", &once];
    machine.fails(
        &[&init[..], &["--share", &once]].concat(),
        DATA,
        "given twice",
    );
    let config = Config {
        listen: holdfast_base::config::Listen {
            // TEST-NET-1 is no machine's.
            raft: "192.0.2.1:7450".parse().unwrap(),
            ..machine.config.listen.clone()
        },
        ..machine.config.clone()
    };
    config.write(&machine.file()).unwrap();
    assert!(!machine.run(&init, b"").status.success());
    machine.config.write(&machine.file()).unwrap();
    machine.done(&init, b"");
    machine.fails(
        &init,
        holdfast_base::exit::CANNOT_CREATE,
        "already belongs to a cluster",
    );
}

#[test]
fn what_root_prepares_a_services_user_can_run() {
    lab::require!(Need::Root);
    let machine = Machine::new([127, 0, 124, 2].into());
    let data = &machine.config.data_dir;
    std::fs::create_dir(data).unwrap();
    for path in [machine.dir.path(), data] {
        std::os::unix::fs::chown(path, Some(SERVICE_UID), Some(SERVICE_UID)).unwrap();
    }
    machine.done(&["init", "--net-name", "FILES"], b"");
    let copy = machine.dir.path().join("copy");
    let copy = copy.to_str().unwrap();
    machine.done(&["authority", "export", "--to", copy], b"");
    machine.done(&["authority", "import", "--from", copy], b"");
    let checked = Command::new(PROGRAM)
        .args(["store", "check"])
        .arg(data)
        .output();
    assert!(checked.unwrap().status.success());
    let mut found = Vec::new();
    owners(data, &mut found);
    let of_root: Vec<_> = found
        .iter()
        .filter(|(_, uid)| *uid != SERVICE_UID)
        .collect();
    assert!(found.len() > 5 && of_root.is_empty(), "{of_root:?}");
    machine.serve(Some(SERVICE_UID)).stop();
}

#[test]
fn lists_of_users_are_read_as_people_save_them() {
    let machine = Machine::new([127, 0, 124, 3].into());
    let list = machine.dir.path().join("users");
    std::fs::write(&list, "\u{FEFF}ann:One-Secret1 \r\nbob:Two-Secret2\r\n").unwrap();
    let list = list.to_str().unwrap();
    let init = [
        "init",
        "--net-name",
        "FILES",
        "--user",
        "boss",
        "--password-stdin",
    ];
    machine.done(
        &[&init[..], &["--users-file", list]].concat(),
        b"Boss-Secret1\n",
    );
    let node = machine.serve(None);
    let users = || -> Vec<Value> {
        serde_json::from_str(&machine.done(&["user", "list", "--json"], b"")).unwrap()
    };
    let groups: Vec<(Value, Value)> = users()
        .into_iter()
        .map(|mut user| (user["name"].take(), user["groups"].take()))
        .collect();
    let none = Value::Array(Vec::new());
    assert_eq!(
        groups,
        [
            ("ann".into(), none.clone()),
            ("bob".into(), none),
            ("boss".into(), Value::Array(vec!["Administrators".into()])),
        ]
    );
    // As `pdbedit -L -w` prints it.
    let hash = "A4F49C406510BDCAB6824EE7C30FD852";
    let none = "X".repeat(32);
    let samba = format!(
        "ann:1000:{none}:{hash}:[U          ]:LCT-67612B0A:\n\
         carl:1001:{none}:{hash}:[DU         ]:LCT-67612B0A:\n\
         pc7$:1002:{none}:{hash}:[W          ]:LCT-67612B0A:\n"
    );
    let import = |more: &[&str]| -> Value {
        let arguments = [&["user", "import", "-", "--json"][..], more].concat();
        serde_json::from_str(&machine.done(&arguments, samba.as_bytes())).unwrap()
    };
    let said = |is_dry_run: bool| {
        serde_json::json!({
            "added": ["carl"], "existing": ["ann"], "left_out": ["pc7$"], "refused": [], "dry_run": is_dry_run
        })
    };
    assert_eq!(import(&["--dry-run"]), said(true));
    assert_eq!(users().len(), 3, "nothing was changed");
    assert_eq!(import(&[]), said(false));
    let carl = users()
        .into_iter()
        .find(|user| user["name"] == "carl")
        .unwrap();
    assert_eq!(carl["disabled"], true, "he could not log on there either");
    machine.fails(&["user", "import", "/dev/null"], DATA, "contains no users");
    machine.fails(
        &["user", "import", "/dev/null/x"],
        holdfast_base::exit::IO,
        "/dev/null/x",
    );
    node.stop();
}

#[test]
fn a_path_for_a_shell_is_answered_with_one_for_a_service() {
    let machine = Machine::new([127, 0, 124, 4].into());
    let config = Config {
        data_dir: "~/holdfast".into(),
        ..machine.config.clone()
    };
    config.write(&machine.file()).unwrap();
    machine.fails(
        &["init", "--net-name", "FILES"],
        CONFIG,
        "/var/lib/holdfast",
    );
}

/// The verdicts of `holdfast doctor` about a subject, by node.
fn verdicts(looked: &str, subject: &str) -> Vec<String> {
    let nodes: Vec<Value> = serde_json::from_str(looked).unwrap();
    let findings = nodes
        .iter()
        .flat_map(|node| node["findings"].as_array().unwrap());
    let of_subject = findings.filter(|finding| finding["subject"] == subject);
    of_subject
        .map(|finding| finding["verdict"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn two_machines_are_set_up_and_looked_at() {
    let first = Machine::new([127, 0, 124, 5].into());
    let second = Machine::new([127, 0, 124, 6].into());
    let share = first.dir.path().join("share");
    std::fs::create_dir(&share).unwrap();
    let files = format!("files={},ca", share.display());
    let new = [
        "setup",
        "--net-name",
        "FILES",
        "--user",
        "ann",
        "--password-stdin",
        "--share",
        &files,
        "--json",
    ];
    first.fails(&["setup"], USAGE, "--net-name NAME or --join");
    first.fails(&["setup", "--net-name", "FILES"], USAGE, "--user NAME");
    let taken = TcpListener::bind(first.config.listen.smb[0]).unwrap();
    first.fails(&new, CONFIG, "another process listens on");
    drop(taken);
    let alone = first.done(&["doctor", "--json"], b"");
    assert_eq!(verdicts(&alone, "ports"), ["good"], "{alone}");
    let made: Value = serde_json::from_str(&first.done(&new, b"Ann-Secret1\n")).unwrap();
    assert_eq!(
        (&made["node"], &made["started"]),
        (&1.into(), &false.into())
    );
    let one = first.serve(None);
    let token = first.done(&["token"], b"");
    let named = Config {
        name: "fs2".to_owned(),
        ..second.config.clone()
    };
    named.write(&second.file()).unwrap();
    second.done(&["setup", "--token-stdin"], token.as_bytes());
    let two = second.serve(None);
    // A node tries the ports of those that it has heard from, which takes a new one a moment.
    let mut looked = String::new();
    wait_until("both nodes try the other's ports", || {
        looked = first.done(&["doctor", "--json"], b"");
        verdicts(&looked, "other nodes").len() == 2
    });
    assert_eq!(
        verdicts(&looked, "other nodes"),
        ["good", "good"],
        "{looked}"
    );
    assert_eq!(
        verdicts(&looked, "fence"),
        ["doubtful", "doubtful"],
        "{looked}"
    );
    doctor::assert_cure(&looked, "fence", "`holdfast cluster set fence=NAME`");
    assert_eq!(verdicts(&looked, "shares"), ["good"], "{looked}");
    first.done(&["share", "verify", "files"], b"");
    std::fs::remove_dir_all(&share).unwrap();
    first.wait_for_events("share_trouble", 2);
    let output = first.run(&["doctor", "--json"], b"");
    let looked = String::from_utf8(output.stdout).unwrap();
    assert_eq!(verdicts(&looked, "shares"), ["bad", "bad"], "{looked}");
    doctor::assert_cure(&looked, "shares", "shares.md explains each problem");
    assert_eq!(output.status.code(), Some(CONFIG.into()));
    two.stop();
    one.stop();
}

#[test]
fn an_expired_certificate_is_replaced_with_the_authoritys_key() {
    let machine = Machine::new([127, 0, 124, 7].into());
    let init = ["init", "--net-name", "FILES"];
    machine.done(&init, b"");
    let data = &machine.config.data_dir;
    let authority = identity::load_authority(data).unwrap().unwrap();
    identity::save(data, &authority.issue_for(1, Duration::ZERO).unwrap()).unwrap();
    let left = || {
        let facts = identity::load(data).unwrap().facts().unwrap();
        facts.left_s(SystemTime::now())
    };
    assert!(left() <= 0);
    let directory = data.to_str().unwrap();
    let renew = |more: &[&str]| {
        let arguments = [&["store", "certificate", directory], more].concat();
        Command::new(PROGRAM).args(arguments).output().unwrap()
    };
    assert!(renew(&[]).status.success());
    assert!(left() > 300 * 24 * 3600);

    // Elsewhere its key comes with a copy.
    let (key, copy) = (data.join("authority.toml"), machine.dir.path().join("copy"));
    std::fs::rename(&key, &copy).unwrap();
    assert_eq!(renew(&[]).status.code(), Some(NO_INPUT.into()));
    let with_copy = ["--authority", copy.to_str().unwrap()];
    assert!(renew(&with_copy).status.success());
    let foreign = persistence::ClusterCa::create().unwrap();
    std::fs::remove_file(&copy).unwrap();
    identity::export_authority(&copy, &foreign).unwrap();
    assert_eq!(renew(&with_copy).status.code(), Some(CONFIG.into()));
    let one = machine.serve(None);
    one.stop();
}

#[test]
fn a_configuration_is_checked_and_shown() {
    let machine = Machine::new([127, 0, 124, 7].into());
    machine.done(&["config", "check"], b"");
    let shown: Vec<Value> =
        serde_json::from_str(&machine.done(&["config", "show", "--json"], b"")).unwrap();
    let of = |key: &str| shown.iter().find(|setting| setting["key"] == key).unwrap();
    assert_eq!(of("name")["value"], "fs1");
    assert_eq!(of("smb.limits.channels_per_session")["in_file"], false);
    let text = std::fs::read_to_string(machine.file()).unwrap();
    std::fs::write(machine.file(), text.replace("lease_ms", "lease-ms")).unwrap();
    machine.fails(&["config", "check"], CONFIG, "did you mean lease_ms?");
}

#[test]
fn what_a_samba_server_had_is_taken_over() {
    let machine = Machine::new([127, 0, 124, 8].into());
    let folder = |name: &str| {
        let path = machine.dir.path().join(name);
        std::fs::create_dir(&path).unwrap();
        path.display().to_string()
    };
    let conf = format!(
        "[global]\nworkgroup = OFFICE\n[data]\npath = {}\nvalid users = ann, @nogroup\nwriteable = yes\n\
         [closed]\npath = {}\nmax connections = 5\n[printers]\n",
        folder("data"),
        folder("closed"),
    );
    let (smb_conf, users) = (
        machine.dir.path().join("smb.conf"),
        machine.dir.path().join("users"),
    );
    std::fs::write(&smb_conf, conf).unwrap();
    let hash = "A4F49C406510BDCAB6824EE7C30FD852";
    let none = "X".repeat(32);
    // Every Debian has this user in the group nogroup.
    std::fs::write(
        &users,
        format!("ann:1000:{none}:{hash}:[U          ]:LCT-67612B0A:\nnobody:1:{none}:{hash}:[U          ]:LCT-67612B0A:\n"),
    )
    .unwrap();
    machine.done(&["init", "--net-name", "FILES"], b"");
    let node = machine.serve(None);
    let import = |more: &[&str]| -> Value {
        let (conf, users) = (smb_conf.to_str().unwrap(), users.to_str().unwrap());
        let all = [
            "import",
            "samba",
            "--smb-conf",
            conf,
            "--users",
            users,
            "--json",
            "--ignore=sharesec",
        ];
        let output = machine.run(&[&all[..], more].concat(), b"");
        assert_eq!(
            output.status.code(),
            Some(DATA.into()),
            "a share is refused"
        );
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let list = |what: &str| -> Vec<Value> {
        serde_json::from_str(&machine.done(&[what, "list", "--json"], b"")).unwrap()
    };
    let said = import(&["--dry-run"]);
    assert_eq!(said["shares"][0]["name"], "data");
    assert!(list("share").is_empty() && list("user").is_empty());
    let said = import(&[]);
    assert_eq!(said["refused"][0]["share"], "closed");
    assert_eq!(said["left_out"][0]["setting"], "workgroup");
    assert_eq!(said["left_out"][1]["share"], "printers");
    let shares = list("share");
    assert_eq!(shares.len(), 1, "{shares:?}");
    let named = ["ann", "nogroup"].map(Value::from).to_vec();
    assert_eq!(shares[0]["valid_users"], Value::Array(named));
    let groups = list("group");
    let made = groups.iter().find(|group| group["name"] == "nogroup");
    assert_eq!(made.unwrap()["members"], serde_json::json!(["nobody"]));
    let again = import(&[]);
    assert_eq!(again["existing"], serde_json::json!(["data"]));
    let no_users = ["import", "samba", "--users", "/dev/null", "--smb-conf"];
    let no_users = [&no_users[..], &[smb_conf.to_str().unwrap()]].concat();
    machine.fails(&no_users, DATA, "contains no users");
    let mut short = Command::new(PROGRAM);
    short
        .args(["import", "samba", "--json", "--config"])
        .arg(&smb_conf);
    let output = short
        .env("HOLDFAST_CONFIG", machine.file())
        .output()
        .unwrap();
    let said: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        said["existing"], again["existing"],
        "--config takes Samba's file"
    );
    node.stop();
}

#[test]
fn a_share_keeps_its_timeout_for_persistent_handles() {
    let machine = Machine::new([127, 0, 124, 9].into());
    let share = machine.dir.path().join("share");
    std::fs::create_dir(&share).unwrap();
    let vms = format!("vms={},ca", share.display());
    machine.done(&["init", "--net-name", "FILES", "--share", &vms], b"");
    let node = machine.serve(None);
    let timeout_after = |option: &str| {
        machine.done(&["share", "set", "vms", option], b"");
        let listed = machine.done(&["share", "list", "--json"], b"");
        serde_json::from_str::<Value>(&listed).unwrap()[0]["ca_timeout"].as_u64()
    };
    assert_eq!(timeout_after("ca-timeout=120"), Some(120));
    let too_long = ["share", "set", "vms", "ca-timeout=301"];
    machine.fails(&too_long, USAGE, "up to 300");
    assert_eq!(timeout_after("comment=other"), Some(120));
    assert_eq!(timeout_after("ca-timeout=0"), None);
    node.stop();
}

#[test]
fn nodes_that_all_moved_while_off_find_each_other() {
    let machine = |host: u8, name: &str| {
        let mut machine = Machine::new([127, 0, 124, host].into());
        name.clone_into(&mut machine.config.name);
        machine.config.write(&machine.file()).unwrap();
        machine
    };
    let (first, second) = (machine(10, "fs1"), machine(11, "fs2"));
    first.done(&["init", "--net-name", "FILES"], b"");
    let one = first.serve(None);
    let token = first.done(&["token"], b"");
    second.done(&["join", "--token-stdin"], token.as_bytes());
    let two = second.serve(None);
    wait_until("both vote", || second.status()["nodes"][1]["voter"] == true);
    drop((one, two));
    let new = [12, 13].map(|host| machine(host, "new").config.listen);
    for (machine, own, other) in [(&first, 0, 1), (&second, 1, 0)] {
        let config = Config {
            listen: new[own].clone(),
            ..machine.config.clone()
        };
        config.write(&machine.file()).unwrap();
        let tell_of = |node: usize| {
            let mut command = Command::new(PROGRAM);
            command.args(["store", "address"]).arg(&config.data_dir);
            command.arg(format!("{}={}", node + 1, new[node].raft));
            command.output().unwrap().status.code()
        };
        assert_eq!(tell_of(own), Some(DATA.into()));
        assert_eq!(tell_of(other), Some(0));
    }
    let _nodes = [first.start(None), second.start(None)];
    for machine in [&first, &second] {
        wait_until("the node serves", || machine.status()["serving"] == true);
        let told = machine.config.data_dir.join("moved.toml");
        wait_until("it forgets the addresses", || !told.exists());
    }
}

#[test]
fn a_demo_lets_the_user_of_its_command_line_in() {
    let mut demo = Command::new(PROGRAM);
    demo.args(["demo", "--json", "--ephemeral-ports", "--exit-with-stdin"])
        .args(["--nodes", "1", "--loopback", "127.0.129"])
        .args(["--user", "ann:With:Colon1"]);
    let demo = demo.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut demo = Node(demo.spawn().unwrap());
    let mut line = String::new();
    let mut output = BufReader::new(demo.0.stdout.take().unwrap());
    output.read_line(&mut line).unwrap();
    let ready: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(ready["users"], serde_json::json!([{"name": "ann"}]));
    let port = ready["nodes"][0]["smb_port"].to_string();
    let mut client = Command::new("smbclient");
    client.args(["//127.0.129.11/share", "-s", "/dev/null", "-t", "120"]);
    client.args(["-p", &port, "-U", "ann%With:Colon1", "-c", "ls"]);
    let listed = client.output().unwrap();
    assert!(listed.status.success(), "{listed:?}");
    demo.stop();
}
