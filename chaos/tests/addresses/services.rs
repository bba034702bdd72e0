//! A client that knows only floating IPs, with Samba's `rpcclient` as its witness client.

use std::process::Stdio;

use chaos::client::{ClientIdentity, Session, Tree};
use chaos::cluster::{CA_SHARE, PASSWORD, USER};
use chaos::switch::{NET_NAME, Switch};
use holdfast_base::config::{Config, FenceConfig};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use super::{FOUR, NODES, PATIENCE, Writer, answered, holder, operator, smb, start};

const OTHER: &str = "10.99.0.102";
const PRIMARY: &str = "10.98.0.1";

pub(super) async fn answer_at_a_floating_ip() {
    let mut switch = start(NODES).await;
    for (address, prefix, node) in [(FOUR, 24, 2), (OTHER, 32, 1)] {
        operator(&switch, 0, &format!("ip add {address}/{prefix}"));
        operator(&switch, 0, &format!("ip move {address} {node}"));
        answered(smb(address));
    }
    let mut curl = Command::new("curl");
    curl.args([
        "-fsk",
        "--noproxy",
        "*",
        &format!("https://{FOUR}:8450/login"),
    ]);
    assert!(curl.output().await.unwrap().status.success());

    // A floating IP that was there first does not take the machine's own address with it.
    operator(&switch, 0, &format!("ip add {PRIMARY}/24 --interface eth0"));
    operator(&switch, 0, &format!("ip move {PRIMARY} 3"));
    switch.ip(2, "address add 10.98.0.3/24 dev eth0").unwrap();
    operator(&switch, 0, &format!("ip remove {PRIMARY}"));
    assert_ne!(switch.ip(2, "-o address show to 10.98.0.3").unwrap(), "");

    let mut torture = Command::new("smbtorture");
    torture.args([
        format!("//{FOUR}/{CA_SHARE}"),
        format!("-U{USER}%{PASSWORD}"),
    ]);
    let torture = torture.args([
        "smb2.multichannel.generic.interface_info",
        "smb2.session.bind1",
    ]);
    let said = String::from_utf8(torture.output().await.unwrap().stdout).unwrap();
    assert_eq!(said.matches("success:").count(), 2, "{said}");

    all_channels_follow_the_address(&switch).await;
    let writer = Writer::start(smb(FOUR));
    writer.pause().await;
    // In a user namespace it takes itself for root, but may not write to its usual directories.
    let own = tempfile::tempdir().unwrap();
    let directories = ["lock directory", "private dir"]
        .map(|key| format!("--option={key}={}", own.path().display()));
    let mut client = Command::new("stdbuf")
        .args([
            "-oL",
            "rpcclient",
            &format!("-U{USER}%{PASSWORD}"),
            &format!("ncacn_ip_tcp:{OTHER}[sign]"),
        ])
        .args(directories)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (mut input, mut lines) = (
        client.stdin.take().unwrap(),
        BufReader::new(client.stdout.take().unwrap()).lines(),
    );
    let mut ask = async |command: String, wanted: &str| {
        input
            .write_all(format!("{command}\n").as_bytes())
            .await
            .unwrap();
        loop {
            let line = tokio::time::timeout(PATIENCE, lines.next_line())
                .await
                .unwrap();
            let line = line.unwrap().unwrap();
            eprintln!("rpcclient: {line}");
            assert!(!line.contains("result was"), "{line}");
            if !line.contains(&command) && line.contains(wanted) {
                return line;
            }
        }
    };
    let handle = ask(
        format!("Register --net={NET_NAME} --ip={FOUR} --client=c1"),
        "0:",
    )
    .await;
    let handle = handle.split_whitespace().last().unwrap().to_owned();
    switch.kill(1).unwrap();
    let notice = ask(format!("AsyncNotify {handle}"), FOUR).await;
    assert!(notice.contains("Unavailable"), "{notice}");
    writer.pause().await;
    switch.serve(1).unwrap();
    a_failed_fence_keeps_the_address(&mut switch).await;
    writer.pause().await;
    writer.finish(&switch).await;
}

async fn all_channels_follow_the_address(switch: &Switch) {
    let (identity, fixed) = (ClientIdentity::new(USER, PASSWORD), smb("10.99.0.2"));
    let (first, _breaks) = Session::connect(smb(FOUR), &identity, 0).await.unwrap();
    let (other, _breaks) = Session::connect(fixed, &identity, 0).await.unwrap();
    for session in [&first, &other] {
        Tree::connect(session, NET_NAME, CA_SHARE).await.unwrap();
    }
    let (second, _breaks) = first.bind(fixed, &identity).await.unwrap();
    operator(switch, 0, &format!("ip move {FOUR} 3"));
    let closed = tokio::time::timeout(PATIENCE, second.connection.closed());
    closed.await.unwrap();
    other.echo().await.unwrap();
    operator(switch, 0, &format!("ip move {FOUR} 2"));
    answered(smb(FOUR));
}

async fn a_failed_fence_keeps_the_address(switch: &mut Switch) {
    for node in 0..NODES {
        switch.wait_up(node, NODES).await.unwrap();
        let file = switch.home(node).join("holdfast.toml");
        let mut config = Config::read(&file).unwrap();
        config.takeover.fence = FenceConfig::Command {
            program: "/bin/false".into(),
            args: Vec::new(),
            timeout_ms: 1000,
        };
        config.write(&file).unwrap();
        switch.kill(node).unwrap();
        switch.serve(node).unwrap();
        switch.wait_up(node, NODES).await.unwrap();
    }
    operator(switch, 0, &format!("ip move {FOUR} 2"));
    switch.connect_port(1, false).unwrap();
    let has_failed =
        |status: &serde_json::Value| status["findings"].to_string().contains("fence_failed");
    switch
        .wait_status(0, "has no failed fence", has_failed)
        .await
        .unwrap();
    assert_eq!(holder(switch, 0, FOUR), 1);
    switch
        .command(0, &["node", "confirm-dead", "2", "--yes"], "")
        .unwrap();
    answered(smb(FOUR));
}
