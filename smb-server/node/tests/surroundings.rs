//! A node whose surroundings fail: its log cannot be written, signals come that it has no use for,
//! and commands whose output no one reads. And what its service manager hears of it.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read as _},
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use holdfast_base::exit::IO;
use rustix::process::{Pid, Signal, kill_process};

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");
/// Longer than any machine needs.
const LONG: Duration = Duration::from_secs(120);
/// A device on which there is never room.
const FULL: &str = "/dev/full";

/// The data and the configuration of a cluster of one node, which does not run.
struct Prepared {
    dir: tempfile::TempDir,
    config: PathBuf,
}

impl Prepared {
    fn new(loopback: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut demo = Command::new(PROGRAM)
            .args([
                "demo",
                "--json",
                "--ephemeral-ports",
                "--exit-with-stdin",
                "--nodes",
                "1",
                "--loopback",
                loopback,
                "--dir",
            ])
            .arg(dir.path().join("demo"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(demo.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let ready: serde_json::Value =
            serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line:?}"));
        let config = ready["nodes"][0]["config"].as_str().unwrap().into();
        drop(demo.stdin.take());
        assert!(demo.wait().unwrap().success());
        Self { dir, config }
    }

    fn serve(&self, stderr: Stdio, filter: Option<&str>) -> Node<'_> {
        let mut command = Command::new(PROGRAM);
        command
            .args(["serve", "--exit-with-stdin", "--config"])
            .arg(&self.config)
            .stdin(Stdio::piped())
            .stderr(stderr);
        command.env_remove("HOLDFAST_LOG");
        filter
            .into_iter()
            .for_each(|filter| _ = command.env("HOLDFAST_LOG", filter));
        Node {
            config: &self.config,
            process: command.spawn().unwrap(),
        }
    }
}

struct Node<'a> {
    config: &'a Path,
    process: Child,
}

impl Node<'_> {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(arguments).arg("--config").arg(self.config);
        command
    }

    /// Waits until the node serves, which it must do without ending.
    fn serves(&mut self) {
        let until = Instant::now() + LONG;
        loop {
            assert_eq!(self.process.try_wait().unwrap(), None, "the node goes on");
            let status = self.command(&["share", "list"]).output().unwrap();
            if status.status.success() {
                return;
            }
            assert!(
                Instant::now() < until,
                "{}",
                String::from_utf8_lossy(&status.stderr)
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn stop(mut self) {
        self.signal(Signal::TERM);
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        // It has ended where the test went well.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Makes the node log something, and shows that it still answers.
fn logs_and_goes_on(mut node: Node<'_>) {
    node.serves();
    for signal in [Signal::USR1, Signal::HUP, Signal::USR2] {
        node.signal(signal);
        node.serves();
    }
    node.stop();
}

#[test]
fn a_log_that_cannot_be_written_costs_lines_only() {
    let prepared = Prepared::new("127.0.121");
    let full = || Stdio::from(File::options().write(true).open(FULL).unwrap());
    logs_and_goes_on(prepared.serve(full(), None));
    logs_and_goes_on(prepared.serve(full(), Some("debug")));

    let mut gone = prepared.serve(Stdio::piped(), None);
    drop(gone.process.stderr.take());
    logs_and_goes_on(gone);

    // More than a pipe holds, and no one reads.
    let mut stuck = prepared.serve(Stdio::piped(), Some("trace"));
    let pipe = stuck.process.stderr.take();
    logs_and_goes_on(stuck);
    let mut text = String::new();
    pipe.unwrap().read_to_string(&mut text).unwrap();
    // A line that does not fit into one of its 16 pages begins the next one.
    assert!(
        text.len() >= 3 << 14,
        "the pipe was full: {} bytes",
        text.len()
    );
}

#[test]
fn signals_reload_or_are_ignored() {
    let prepared = Prepared::new("127.0.122");
    let log = prepared.dir.path().join("log");
    let mut node = prepared.serve(File::create(&log).unwrap().into(), None);
    node.serves();
    let told = |what: &str| {
        let until = Instant::now() + LONG;
        while !std::fs::read_to_string(&log).unwrap().contains(what) {
            assert!(
                Instant::now() < until,
                "not told: {what}\n{}",
                std::fs::read_to_string(&log).unwrap()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    for (signal, name) in [
        (Signal::USR1, "SIGUSR1"),
        (Signal::USR2, "SIGUSR2"),
        (Signal::XFSZ, "SIGXFSZ"),
    ] {
        node.signal(signal);
        told(&format!("{name} is not used"));
    }
    let config = std::fs::read_to_string(&prepared.config).unwrap();
    std::fs::write(&prepared.config, "log = \"?=?\"\n".to_owned() + &config).unwrap();
    node.signal(Signal::HUP);
    told("the old one stays in force");
    std::fs::write(
        &prepared.config,
        "log = \"info,holdfast=debug\"\n".to_owned() + &config,
    )
    .unwrap();
    node.signal(Signal::HUP);
    told("log=\"info,holdfast=debug\" restart_needed=false");
    node.serves();
    node.stop();
}

fn with_output(node: &Node<'_>, arguments: &[&str], stdout: Stdio) -> Output {
    node.command(arguments)
        .stdout(stdout)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
        .wait_with_output()
        .unwrap()
}

#[test]
fn a_command_ends_when_its_output_does() {
    let prepared = Prepared::new("127.0.123");
    let mut node = prepared.serve(Stdio::null(), None);
    node.serves();

    // As `| head -1`, of what would go on for ever.
    let mut events = node
        .command(&["events", "--follow"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = String::new();
    BufReader::new(events.stdout.take().unwrap())
        .read_line(&mut first)
        .unwrap();
    assert!(!first.is_empty());
    let until = Instant::now() + LONG;
    let mut number = 0;
    let status = loop {
        if let Some(status) = events.try_wait().unwrap() {
            break status;
        }
        assert!(Instant::now() < until, "it goes on without a reader");
        // The end of a reader shows when there is something to write.
        number += 1;
        let comment = format!("comment={number}");
        assert!(
            node.command(&["share", "set", "share", &comment])
                .output()
                .unwrap()
                .status
                .success()
        );
    };
    assert!(status.success(), "{status}");

    let full = File::options().write(true).open(FULL).unwrap();
    let output = with_output(&node, &["share", "list"], full.into());
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(i32::from(IO)), "{said}");
    assert!(said.contains("the output is incomplete"), "{said}");
    node.stop();
}

#[test]
fn the_service_manager_hears_of_start_pulse_and_stop() {
    let prepared = Prepared::new("127.0.128");
    let path = prepared.dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(LONG)).unwrap();
    // systemd names the process that has to feed the watchdog.
    let process = Command::new("sh")
        .args(["-c", r#"WATCHDOG_PID=$$ exec "$@""#, "sh", PROGRAM])
        .args(["serve", "--exit-with-stdin", "--config"])
        .arg(&prepared.config)
        .env("NOTIFY_SOCKET", &path)
        .env("WATCHDOG_USEC", "300000")
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let mut node = Node {
        config: &prepared.config,
        process: process.unwrap(),
    };
    let hears = |state: &str| {
        let (mut message, until) = ([0; 256], Instant::now() + LONG);
        loop {
            let length = socket.recv(&mut message).expect(state);
            let message = String::from_utf8_lossy(&message[..length]);
            if message.lines().any(|line| line == state) {
                return;
            }
            assert!(Instant::now() < until, "no {state}");
        }
    };
    for state in ["READY=1", "STATUS=serving", "WATCHDOG=1", "WATCHDOG=1"] {
        hears(state);
    }
    node.signal(Signal::TERM);
    hears("STOPPING=1");
    // A socket that is not read would hold its sender up.
    drop(socket);
    assert!(node.process.wait().unwrap().success());
}
