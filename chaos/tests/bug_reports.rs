//! What a user sends us: a trace, which tshark reads and `chaos replay` repeats, and a support
//! bundle.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use bytes::Bytes;
use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Timeline};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, USER};
use chaos::replay::replay;
use holdfast_base::config::{Config, FenceConfig};
use lab::Need;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::office::lacks;
use crate::samba_tools::{has, operator, samba, until};

const DATA: &str = "confidential";

async fn output(program: &str, arguments: &[&str], file: &Path) -> String {
    let output = Command::new(program)
        .args(arguments)
        .arg(file)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Traces an encrypting client whose node dies, and Samba's clients.
async fn record_failover(cluster: &Cluster, file: &Path) {
    let mut options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        CA_SHARE,
        cluster.identity(),
    );
    options.identity.encrypt = true;
    let mount = Mount::connect(options, 0, Timeline::default())
        .await
        .unwrap();
    let witness = crate::witness::listener(cluster, 1, cluster.nodes[0].smb.ip(), "HV1").await;
    let mut trace = Command::new(cluster.program())
        .args([
            "trace",
            "--client",
            "127.0.0.1",
            "--seconds",
            "600",
            "--config",
        ])
        .args([
            &cluster.config_file(2).unwrap(),
            Path::new("--output"),
            file,
        ])
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut said = BufReader::new(trace.stderr.take().unwrap()).lines();
    has(&said.next_line().await.unwrap().unwrap(), "recording");
    let disk = PersistentFile::open(&mount, OpenPlan::read_write("disk.vhdx"))
        .await
        .unwrap();
    let block = Bytes::from(DATA.repeat(20_000));
    disk.write(0, block.clone()).await.unwrap();
    std::fs::write(cluster.directory().join("note"), DATA).unwrap();
    let commands = "mkdir d; put note d/a; rename d/a d/b; scopy d/b c; get c -; ls d/*";
    has(
        &samba(
            cluster,
            1,
            USER,
            &["smbclient", "//HOST/share", "-c", commands],
        )
        .await,
        DATA,
    );
    has(
        &samba(
            cluster,
            1,
            USER,
            &["rpcclient", "HOST", "-c", "lookupsids S-1-5-32"],
        )
        .await,
        "BUILTIN",
    );
    let second = file.with_extension("second");
    let words = [
        "trace",
        "--client",
        "::1",
        "--output",
        second.to_str().unwrap(),
    ];
    has(
        &cluster.command(1, &words).await.unwrap().1,
        "another trace is running",
    );
    assert!(!second.exists());
    until_collected(cluster, &[0]).await;
    cluster.kill(0).unwrap();
    assert_eq!(disk.read(0, 240_000).await.unwrap(), block);
    until(async || !witness.told().is_empty()).await;
    disk.close().await.unwrap();
    until_collected(cluster, &[1, 2]).await;
    let pid = Pid::from_raw(trace.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    assert!(trace.wait().await.unwrap().success());
    has(
        &said.next_line().await.unwrap().unwrap(),
        "node 1 did not record all the time",
    );
    let audit = operator(cluster, 2, "audit --json").await;
    has(&audit, "trace");
    has(&audit, "\"127.0.0.1\"");
}

async fn until_collected(cluster: &Cluster, nodes: &[usize]) {
    for node in nodes {
        let metrics = async || {
            chaos::cluster::http::get(&cluster.nodes[*node].socket, "/metrics")
                .await
                .unwrap()
                .1
        };
        until(async || {
            String::from_utf8_lossy(&metrics().await).contains("smb_trace_backlog_messages 0\n")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_across_a_failover_is_read_by_tshark_and_replayed() {
    lab::require!(Need::Program("tshark"));
    let (directory, options) = (tempfile::tempdir().unwrap(), ClusterOptions::default());
    let (file, cluster) = (
        directory.path().join("trace.pcapng"),
        Cluster::start(&options).await.unwrap(),
    );
    record_failover(&cluster, &file).await;
    cluster.stop().await.unwrap();

    let bytes = String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned();
    assert!(!bytes.contains(DATA) && !bytes.contains("NTLMSSP"));
    let packets = async |filter| output("tshark", &["-n", "-Y", filter, "-r"], &file).await;
    assert_eq!(packets("_ws.malformed").await, "");
    for (filter, expected) in [
        (
            "frame.interface_name == \"node 1\"",
            "Write Request Len:240000",
        ),
        ("smb2.tag == \"DH2C\"", "disk.vhdx"),
        ("witness", "AsyncNotify response"),
        ("lsarpc", "lsa_LookupSids response"),
    ] {
        has(&packets(filter).await, expected);
    }

    let report = replay(&file, &options, &[]).await.unwrap();
    assert!(
        report.is_good() && report.same["Reconnect"] == 1,
        "{report}"
    );
    let report = replay(&file, &options, &["read-only=on".to_owned()])
        .await
        .unwrap();
    has(&report.differences[0].request, "disk.vhdx");
}

/// The secrets of a cluster, in the spellings in which a program would print them.
async fn secrets(cluster: &Cluster) -> Vec<String> {
    let hash = smb_auth::NtHash::of_password(PASSWORD);
    let hex: String = hash.expose().map(|byte| format!("{byte:02x}")).concat();
    let mut all = vec![
        PASSWORD.to_owned(),
        "PRIVATE KEY".to_owned(),
        hex.to_uppercase(),
        hex,
    ];
    all.push(format!("{:?}", hash.expose()));
    for command in ["token --json", "admin token add ci --role operator --json"] {
        let made = operator(cluster, 0, command).await;
        let made: serde_json::Value = serde_json::from_str(made.lines().next().unwrap()).unwrap();
        all.push(made["token"].as_str().unwrap().to_owned());
    }
    // The keys of the nodes, of the certificate authority and of QUIC, also inside the database.
    let keys = output(
        "grep",
        &["-rhaA2", "--no-group-separator", "BEGIN PRIVATE KEY"],
        &cluster.directory(),
    )
    .await;
    let keys: Vec<_> = keys
        .lines()
        .filter(|line| line.len() == 64)
        .map(str::to_owned)
        .collect();
    assert!(keys.len() >= 5, "{keys:?}");
    [all, keys].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_support_bundle_has_no_secret_and_needs_no_quorum() {
    let options = ClusterOptions {
        quic: true,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let secrets = secrets(&cluster).await;
    for (step, (killed, expected)) in [
        (&[][..], ["node-3/log.txt", "doctor.json"]),
        (&[1, 2], ["node-1/events.json", "export.toml"]),
        (
            &[0],
            ["this-machine/holdfast.toml", "this-machine/journal.txt"],
        ),
    ]
    .into_iter()
    .enumerate()
    {
        for node in killed {
            cluster.kill(*node).unwrap();
            cluster.wait_gone(*node).await.unwrap();
        }
        let file = cluster.directory().join(format!("{step}.tar.gz"));
        let words = ["support-bundle", "--output", file.to_str().unwrap()];
        let said = operator(&cluster, 0, &words.join(" ")).await;
        assert_eq!(said.contains("is missing"), !killed.is_empty(), "{said}");
        let (names, text) = (
            output("tar", &["-tzf"], &file).await,
            output("tar", &["-xzOf"], &file).await,
        );
        expected.iter().for_each(|name| has(&names, name));
        secrets.iter().for_each(|secret| lacks(&text, secret));
        assert!(step == 2 || text.contains(" INFO holdfast"));
        assert_eq!(cluster.command(0, &words).await.unwrap().0, Some(73));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_support_bundle_has_no_secret_of_a_fence_or_a_hook() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let hooks = cluster.directory().join("hooks");
    std::fs::create_dir(&hooks).unwrap();
    std::fs::write(hooks.join("chat"), "#!/bin/sh\necho hook-s3cret\n").unwrap();
    for path in [&hooks, &hooks.join("chat")] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let arguments = [
        "-c",
        "echo refused $0 >&2; exit 2",
        "--password=fence-s3cret",
    ];
    for node in 0..2 {
        let change = |config: &mut Config| {
            config.hooks.directory = Some(hooks.clone());
            config.takeover.fence = FenceConfig::Command {
                program: "/bin/sh".into(),
                args: arguments.map(str::to_owned).into(),
                timeout_ms: 30_000,
            };
        };
        cluster.reconfigure(node, change).await.unwrap();
    }
    let silent = Pid::from_raw(cluster.nodes[2].pid).unwrap();
    kill_process(silent, Signal::STOP).unwrap();
    for (words, expected) in [
        (["status", "--json"], "refused --password=<hidden>"),
        (["status", "--hooks"], "hook-s3cret"),
    ] {
        until(async || {
            cluster
                .command(0, &words)
                .await
                .unwrap()
                .1
                .contains(expected)
        })
        .await;
    }
    kill_process(silent, Signal::CONT).unwrap();
    let file = cluster.directory().join("bundle.tar.gz");
    operator(
        &cluster,
        0,
        &format!("support-bundle -o {}", file.display()),
    )
    .await;
    let text = output("tar", &["-xzOf"], &file).await;
    has(&text, "/bin/sh failed with exit code 2: <hidden>");
    has(&text, "event hook succeeded");
    lacks(&text, "s3cret");
}
