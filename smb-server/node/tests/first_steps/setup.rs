//! `holdfast setup` that is killed on its way: the same command goes on from there.

use std::process::Stdio;

use holdfast_base::exit::{CANNOT_CREATE, UNAVAILABLE, USAGE};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{Node, namespace::Namespace, wait_until, write_script};

fn assert_refused(machine: &Namespace, line: &str, code: u8, words: &str) {
    let output = machine.run(line);
    let because = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code.into()), "{because}");
    assert!(because.contains(words), "{because}");
}

#[test]
fn a_first_node_is_set_up_whatever_interrupts_it() {
    let Some(machine) = Namespace::new() else {
        return;
    };
    let setup = machine.first_setup();
    std::fs::create_dir_all(machine.file("run/systemd/system")).unwrap();
    let on_enable = |action: &str| {
        let lines = format!("[ $1 != enable ] || {action}");
        write_script(&machine.file("bin/systemctl"), &lines);
    };
    on_enable("kill -9 $PPID");
    let is_member = || machine.file("lib/holdfast/identity.toml").exists();

    // The kernel ends it at its first large file, which is the log.
    let killed = machine.run(&format!("prlimit --core=0 --fsize=300000 {setup}"));
    assert_eq!(killed.status.code(), None, "{killed:?}");
    assert!(machine.file("etc/holdfast/holdfast.toml").exists() && !is_member());
    let renamed = setup.replace("fs1", "fs2");
    assert_refused(&machine, &renamed, USAGE, "another name, address or role");

    let killed = machine.run(&setup);
    assert!(killed.status.code().is_none() && is_member(), "{killed:?}");
    for (made, other) in [("FILES", "OTHER"), ("ann", "bob")] {
        let another = setup.replace(made, other);
        let made = "interrupted `holdfast setup --net-name FILES --user ann`";
        assert_refused(&machine, &another, CANNOT_CREATE, made);
    }

    on_enable("exit 1");
    assert_refused(&machine, &setup, UNAVAILABLE, "the same command to retry");

    // Its service runs by now, and has the ports.
    let node = machine.serve();
    on_enable("exit 0");
    let made: Value = serde_json::from_str(&machine.done(&setup)).unwrap();
    assert!(
        made["started"] == true && made["token"].is_string(),
        "{made}"
    );
    assert!(machine.done("holdfast user list").contains("ann"));
    assert_refused(
        &machine,
        &setup,
        CANNOT_CREATE,
        "already belongs to a cluster",
    );
    node.stop();
}

#[test]
fn a_join_that_was_killed_is_given_again() {
    let Some(machine) = Namespace::new() else {
        return;
    };
    machine.done(&machine.first_setup());
    let member = machine.serve();
    std::fs::write(machine.file("etc/token"), machine.done("holdfast token")).unwrap();
    machine.done("chmod 600 /etc/token");
    machine.done("ip address add 192.0.2.12/24 dev eth0");
    let setup = "holdfast setup --address 192.0.2.12 --name fs2 --token-file /etc/token \
                 --config /etc/second.toml --data-dir /var/lib/second --json";

    // It waits for a member that does not answer.
    let signal = |signal| kill_process(Pid::from_child(&member.0), signal).unwrap();
    signal(Signal::STOP);
    let mut joining = machine.command(setup);
    let mut joining = Node(joining.stdin(Stdio::null()).spawn().unwrap());
    wait_until("it has begun", || {
        machine.file("lib/second/setup.part").exists() || joining.0.try_wait().unwrap().is_some()
    });
    drop(joining);
    signal(Signal::CONT);
    wait_until("the member serves again", || {
        let status = machine.run("holdfast status --json").stdout;
        serde_json::from_slice::<Value>(&status).is_ok_and(|status| status["serving"] == true)
    });

    let made: Value = serde_json::from_str(&machine.done(setup)).unwrap();
    assert_eq!(made["node"], 2);
    assert!(!machine.file("lib/second/setup.part").exists());
}
