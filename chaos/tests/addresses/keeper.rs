//! The process that keeps the addresses, on a link of its own: the frames that it sends.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::process::{Child, Command, Stdio};

use chaos::cluster::program_beside_us;
use chaos::switch::ip;
use holdfast_network::addresses::keep::{Reply, Request};

use super::until;

/// Two probes; five rounds of two announcements and of one reset.
const FRAMES: u64 = 2 + 5 * (2 + 1);

fn output(program: &str, arguments: &str) -> String {
    let arguments = arguments.split(' ');
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap());
    let mut command = Command::new(program);
    let output = command.env("PATH", path).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn ask(keeper: &mut Child, request: &Request) -> Reply {
    let line = serde_json::to_string(request).unwrap();
    writeln!(keeper.stdin.as_mut().unwrap(), "{line}").unwrap();
    let mut answer = String::new();
    let mut answers = BufReader::new(keeper.stdout.as_mut().unwrap());
    answers.read_line(&mut answer).unwrap();
    serde_json::from_str(&answer).unwrap()
}

fn add(keeper: &mut Child, address: IpAddr, prefix: u8) {
    let request = Request::Add {
        address,
        prefix,
        interface: "near".to_owned(),
        until_ms: u64::from(u32::MAX),
    };
    let reply = ask(keeper, &request);
    let is_there = matches!(&reply, Reply::Done { present, .. } if present.contains(&address));
    assert!(is_there, "{reply:?}");
}

fn frames_sent() -> u64 {
    let link = output("ip", "-json -statistics link show near");
    let link: serde_json::Value = serde_json::from_str(&link).unwrap();
    link[0]["stats64"]["tx"]["packets"].as_u64().unwrap()
}

pub(super) async fn announcements_are_repeated_and_may_fail() {
    for arguments in [
        "link add name near type veth peer name far",
        "link set near addrgenmode none",
        "link set far up",
        "link set near up",
        "neighbour add 10.98.0.9 lladdr 02:00:00:00:00:09 dev near",
    ] {
        ip(arguments).unwrap();
    }
    until("the link is up", || {
        output("ip", "link show near").contains("state UP")
    })
    .await;
    let directory = tempfile::tempdir().unwrap();
    let mut keeper = Command::new(program_beside_us().unwrap())
        .arg("keep-addresses")
        .arg(directory.path().join("public-addresses"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let own: SocketAddr = "10.98.0.1:445".parse().unwrap();
    add(&mut keeper, own.ip(), 24);
    let clients = vec!["10.98.0.9:50000".parse().unwrap()];
    ask(&mut keeper, &Request::Reset { own, clients });
    until("all rounds are sent", || frames_sent() >= FRAMES).await;

    // A probe of 78 bytes passes, an advertisement of 86 is refused.
    output("tc", "qdisc add dev near root bfifo limit 80");
    add(&mut keeper, "fd98::1".parse().unwrap(), 64);

    drop(keeper.stdin.take());
    assert!(keeper.wait().unwrap().success());
    assert_eq!(output("ip", "-oneline address show dev near"), "");
}
