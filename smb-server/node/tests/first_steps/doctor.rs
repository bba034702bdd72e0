//! `holdfast doctor` on broken set-ups: each fault is found, and comes with its cure.

use std::net::TcpListener;

use holdfast_base::exit::{CONFIG, NO_INPUT};
use serde_json::Value;

use crate::{
    Machine,
    namespace::{ADDRESS, Namespace},
    verdicts,
};

const DOCTOR: &str = "holdfast doctor --json";

/// Some finding about the subject has these words in its cure.
pub(crate) fn assert_cure(looked: &str, subject: &str, words: &str) {
    let nodes: Vec<Value> = serde_json::from_str(looked).unwrap();
    let mut findings = nodes
        .iter()
        .flat_map(|node| node["findings"].as_array().unwrap());
    let has_cure = |finding: &Value| finding["cure"].as_str().is_some_and(|c| c.contains(words));
    assert!(
        findings.any(|finding| finding["subject"] == subject && has_cure(finding)),
        "{subject}: {words}\n{looked}"
    );
}

fn not_working(machine: &Namespace) -> String {
    let output = machine.run(DOCTOR);
    assert_eq!(output.status.code(), Some(CONFIG.into()), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_machine_without_a_configuration_is_examined() {
    let Some(machine) = Namespace::new() else {
        return;
    };
    let looked = machine.done(DOCTOR);
    for subject in ["addresses", "ports"] {
        assert_eq!(verdicts(&looked, subject), ["good"], "{looked}");
    }
    assert_eq!(verdicts(&looked, "threads").len(), 1, "{looked}");
    let mistyped = machine.run("holdfast doctor --config /etc/holdfsat.toml");
    assert_eq!(mistyped.status.code(), Some(NO_INPUT.into()));

    let looked = machine.done(&format!("prlimit --nofile=1024 {DOCTOR}"));
    assert_cure(
        &looked,
        "descriptors",
        "LimitNOFILE=1048576 in its systemd unit",
    );

    machine.done("mount -n -t tmpfs -o size=8m small /var/lib");
    assert_cure(&machine.done(DOCTOR), "room", "free disk space");
    machine.done("mount -n -o remount,ro -t tmpfs small /var/lib");
    assert_cure(&not_working(&machine), "log disk", "write permission there");

    machine.done("ip address flush dev eth0");
    assert_cure(&not_working(&machine), "addresses", "bring up an interface");
}

#[test]
fn a_taken_port_is_named() {
    let machine = Machine::new([127, 0, 124, 14].into());
    let taken = TcpListener::bind(machine.config.listen.witness).unwrap();
    let output = machine.run(&["doctor", "--json"], b"");
    assert_eq!(output.status.code(), Some(CONFIG.into()));
    let port = taken.local_addr().unwrap().port();
    let cure = format!("`ss -ltnp 'sport = :{port}'` shows the process");
    assert_cure(&String::from_utf8(output.stdout).unwrap(), "ports", &cure);
}

#[test]
fn names_and_addresses_are_compared_with_the_network() {
    let Some(machine) = Namespace::new() else {
        return;
    };
    machine.done(&machine.first_setup());
    let node = machine.serve();
    let named = |address: &str| {
        std::fs::write(machine.file("etc/hosts"), format!("{address} files\n")).unwrap();
        machine.done(DOCTOR)
    };
    let cure = "add DNS records for FILES with the addresses";
    assert_cure(&named("192.0.2.99"), "names", &format!("{cure} {ADDRESS}"));
    assert_eq!(verdicts(&named(ADDRESS), "names"), ["good"]);
    machine.done("holdfast ip add 192.0.2.100/24");
    assert_cure(&named(ADDRESS), "names", &format!("{cure} 192.0.2.100"));
    assert_eq!(verdicts(&named("192.0.2.100"), "names"), ["good"]);
    node.stop();

    machine.done("ip address flush dev eth0");
    assert_cure(&not_working(&machine), "addresses", "`ip address` lists");
}
