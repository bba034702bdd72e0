//! `holdfast drill`, and `holdfast demo` with `--drill` and `--listen`, on a real cluster.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use holdfast_base::exit::{CONFIG, DATA, IO, NO_PERMISSION, UNAVAILABLE, USAGE};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use smb_client::{
    ClientIdentity, Endpoint, Mount, MountOptions, OpenPlan, PersistentFile, Session,
};

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");

/// A demo that is ready.
struct Demo {
    process: Child,
    ready: Value,
    /// Is the whole PATH of the drills, so that they never find the machine's `systemctl`.
    programs: tempfile::TempDir,
}

impl Demo {
    fn start(options: &str) -> Self {
        let mut process = Command::new(PROGRAM)
            .args("demo --json --ephemeral-ports --exit-with-stdin".split(' '))
            .args(options.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(process.stdout.as_mut().unwrap())
            .lines()
            .next();
        let ready = serde_json::from_str(&line.unwrap().unwrap()).unwrap();
        let programs = tempfile::tempdir().unwrap();
        Self {
            process,
            ready,
            programs,
        }
    }

    /// A command at node 1.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command
            .args(line.split(' '))
            .env("PATH", self.programs.path());
        command.env(
            "HOLDFAST_CONFIG",
            self.ready["nodes"][0]["config"].as_str().unwrap(),
        );
        command
    }

    fn operate(&self, line: &str) {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn files(&self) -> Vec<PathBuf> {
        let mut shares = self.ready["shares"].as_array().unwrap().iter();
        let share = shares.find(|it| it["name"] == "share").unwrap();
        let entries = fs::read_dir(share["path"].as_str().unwrap()).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths
            .filter(|path| path.to_string_lossy().contains("holdfast-drill-"))
            .collect()
    }

    /// Runs a drill, and calls `fault` with its process when it asks for the failure. Returns the
    /// report, and the messages.
    fn drill(&self, options: &str, code: u8, fault: impl Fn(Pid)) -> (Value, String) {
        let mut drill = (self.command(&format!("drill --json --password-stdin {options}")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drill
            .stdin
            .take()
            .unwrap()
            .write_all(b"Holdfast1!\n")
            .unwrap();
        let mut said = String::new();
        for line in BufReader::new(drill.stderr.take().unwrap()).lines() {
            let line = line.unwrap();
            if line.contains("fail node") {
                fault(Pid::from_child(&drill));
            }
            said += &line;
        }
        let output = drill.wait_with_output().unwrap();
        assert_eq!(
            output.status.code(),
            Some(code.into()),
            "{options}: {said} {output:?}"
        );
        assert_eq!(self.files(), Vec::<PathBuf>::new(), "{options}");
        (
            serde_json::from_slice(&output.stdout).unwrap_or_default(),
            said,
        )
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // This closes its standard input.
        _ = self.process.wait();
    }
}

fn assert_passed(report: &Value, from_node: u64) {
    assert_eq!(report["result"], "passed", "{report}");
    assert_eq!(report["from_node"], from_node);
    assert_ne!(report["to_node"].as_u64().unwrap(), from_node);
    for field in ["handle_survived", "lock_survived", "witness_registered"] {
        assert_eq!(report[field], true, "{field}");
    }
    assert_eq!(report["blocks_verified"], report["blocks_acknowledged"]);
    assert!(report["blocks_verified"].as_u64() >= Some(512), "{report}");
}

/// The cases share one cluster, whose start takes longer than they do.
#[test]
fn a_drill_passes_only_after_a_failover_without_a_loss() {
    let demo = Demo::start("--drill --loopback 127.92.1");
    assert_passed(&demo.ready["drill"], 3);
    assert_passed(&demo.drill("SHARE --user demo --at 2 --move", 0, drop).0, 2);
    refuses_bad_input(&demo);
    fails_without_a_failover(&demo);
    finds_a_lost_handle(&demo);
    finds_a_wrong_block(&demo);
    restarts_only_its_own_service(&demo);
}

fn refuses_bad_input(demo: &Demo) {
    for (options, code, cause) in [
        ("plain --user demo", DATA, "not continuously available"),
        ("missing --user demo", DATA, "holdfast share list"),
        ("share --user ann", NO_PERMISSION, "password"),
        ("share --user demo --at 7", DATA, "node 7 does not serve"),
        (
            "share --user demo --directory a/b",
            DATA,
            "existing directory",
        ),
    ] {
        let (_, said) = demo.drill(options, code, drop);
        assert!(said.contains(cause), "{options}: {said}");
    }
}

fn fails_without_a_failover(demo: &Demo) {
    let interrupt = |drill| kill_process(drill, Signal::INT).unwrap();
    for (report, _) in [
        demo.drill("share --user demo --wait 2", UNAVAILABLE, drop),
        demo.drill("share --user demo", UNAVAILABLE, interrupt),
    ] {
        assert_eq!(report["result"], "no_failover", "{report}");
        assert_eq!(report["handle_survived"], Value::Null);
    }
}

fn finds_a_lost_handle(demo: &Demo) {
    let close = |_| demo.operate("handle close --user demo");
    let (report, _) = demo.drill("share --user demo", IO, close);
    assert_eq!(report["handle_survived"], false, "{report}");
    assert_eq!(report["lock_survived"], false);
    assert_eq!(report["blocks_wrong"], 0);
}

fn finds_a_wrong_block(demo: &Demo) {
    let corrupt = |drill| {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(&demo.files()[0])
            .unwrap();
        let mut later = [0];
        while later == [0] {
            _ = file.read_at(&mut later, 65 * 4096).unwrap();
            std::thread::yield_now();
        }
        // The drill may be about to overwrite one of two distant blocks, but not both.
        kill_process(drill, Signal::STOP).unwrap();
        for block in [0, 64] {
            file.write_all_at(b"x", block * 4096).unwrap();
        }
        kill_process(drill, Signal::CONT).unwrap();
        demo.operate("node drain 2 --wait 0");
    };
    let (report, _) = demo.drill("share --user demo --at 2", IO, corrupt);
    assert!(
        matches!(report["blocks_wrong"].as_u64(), Some(1 | 2)),
        "{report}"
    );
    assert_eq!(report["handle_survived"], true);
    demo.operate("node undrain 2");
}

fn restarts_only_its_own_service(demo: &Demo) {
    let make_service = |index: usize| {
        let (pid, path) = (
            &demo.ready["nodes"][index]["pid"],
            demo.programs.path().join("systemctl"),
        );
        let script =
            format!("#!/bin/sh\ncase $1 in show) echo {pid} ;; restart) kill {pid} ;; esac\n");
        fs::write(&path, script).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    make_service(1);
    demo.drill("share --user demo --restart", CONFIG, drop);
    make_service(0);
    let (report, said) = demo.drill("share --user demo --restart", 0, drop);
    assert_passed(&report, 1);
    assert!(said.contains("disconnects all its clients"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_for_other_computers_survives_its_node() {
    let demo = Demo::start("--listen 127.92.3.1:0 --loopback 127.92.3");
    let smb = demo.ready["listen"].as_str().unwrap().parse().unwrap();
    let documented = ClientIdentity::new("demo", "Holdfast1!");
    assert!(Session::connect(smb, &documented, 0).await.is_err());
    let identity =
        ClientIdentity::new("demo", demo.ready["users"][0]["password"].as_str().unwrap());
    let only = Endpoint {
        id: 0,
        smb,
        mapper: None,
    };
    let options = MountOptions::new(vec![only], "HOLDFAST", "share", identity);
    let mount = Mount::connect_at(options, 0).await.unwrap();
    let file = PersistentFile::open(&mount, OpenPlan::read_write("f"))
        .await
        .unwrap();
    let owner = || {
        let listed = demo.command("handles --json").output().unwrap().stdout;
        serde_json::from_slice::<Value>(&listed).unwrap()[0]["node"].clone()
    };
    file.write(0, "before ".into()).await.unwrap();
    assert_eq!(owner(), 3);
    let pid = demo.ready["nodes"][2]["pid"].as_i64().unwrap().try_into();
    kill_process(Pid::from_raw(pid.unwrap()).unwrap(), Signal::KILL).unwrap();
    file.write(7, "after".into()).await.unwrap();
    assert_eq!(file.read(0, 12).await.unwrap(), "before after");
    assert_ne!(owner(), 3);

    for (address, code, remedy) in [
        ("0.0.0.0", USAGE, "one IPv4 address"),
        ("files", USAGE, "one IPv4 address"),
        (&smb.to_string(), UNAVAILABLE, "another port"),
    ] {
        let output = demo
            .command(&format!("demo --listen {address}"))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code.into()), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(remedy));
    }
}
