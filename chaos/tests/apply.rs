//! `holdfast apply` and `holdfast export`, with smbclient as the judge.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::client::{Mount, MountOptions, OpenPlan, PersistentFile, Timeline};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, write_secret};

use crate::samba_tools::{has, operator, samba, until};

const FILE: &str = r#"
[settings]
lockout-threshold = 7

[groups.staff]
members = ["ANN"]

[shares.team]
path = "DIR"
hosts-allow = ["127.0.0.0/8"]
veto-files = ["Smith, Jones*"]
max-bandwidth = "1.5G"
allow = { staff = "change", bob = "read" }
snapshots = { daily = 7, method = "copies" }
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_matches_its_file() {
    let options = ClusterOptions {
        nodes: 1,
        users: ["ann", "bob"]
            .map(|name| format!("{name}:{PASSWORD}"))
            .into(),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let (file, dir) = (
        cluster.directory().join("cluster.toml"),
        cluster.directory().join("team"),
    );
    std::fs::create_dir(&dir).unwrap();
    let apply = async |text: &str, more: &[&str]| {
        std::fs::write(&file, text.replace("DIR", dir.to_str().unwrap())).unwrap();
        cluster
            .command(0, &[&["apply", file.to_str().unwrap()], more].concat())
            .await
            .unwrap()
    };
    let before = operator(&cluster, 0, "export").await;
    for (right, wrong, named) in [
        ("ANN", "anne", "anne"),
        ("bob =", "bobby =", "bobby"),
        ("hosts-allow", "host-allow", "host-allow"),
        ("DIR", "/nonexistent", "/nonexistent"),
        ("\"read\"", "\"reed\"", "reed"),
        ("daily", "dayly", "dayly"),
        ("daily = 7", "daily = 60000", "snapshots of team"),
        ("lockout-threshold", "break-timeout-ms", "settings"),
        (
            "[groups.staff]",
            "[groups.a]\ngid = 9\n[groups.staff]\ngid = 9",
            "group staff",
        ),
        ("ANN", "staff", "member staff"),
        (
            "[groups.staff]",
            "[groups.bob]\n[groups.staff]",
            "group bob",
        ),
    ] {
        let text = FILE.replace(right, wrong);
        let (code, said) = apply(&text, &[]).await;
        assert!(code == Some(65) && said.contains(named), "{said}");
        assert_eq!(apply(&text, &["--dry-run"]).await, (code, said));
    }
    assert!(
        apply(FILE, &["--dry-run"])
            .await
            .1
            .contains("add share team")
    );
    assert_eq!(operator(&cluster, 0, "export").await, before);

    assert_eq!(apply(FILE, &[]).await.0, Some(0));
    let may_write = async |user| {
        let said = samba(
            &cluster,
            0,
            user,
            &["smbclient", "//HOST/team", "-c", "put cluster.toml"],
        )
        .await;
        said.contains("putting file")
    };
    assert!(may_write("ann").await && !may_write("bob").await);
    let exported = operator(&cluster, 0, "export").await;
    for same in [FILE, &FILE.replace('\n', "\r\n"), &exported] {
        let (_, said) = apply(same, &[]).await;
        assert!(said.contains("matches the file"), "{said}");
    }
    let (code, said) = apply(&FILE.replace("ANN", "bob").replace("hosts-allow", "#"), &[]).await;
    assert!(
        code == Some(0) && said.contains("hosts-allow= (was"),
        "{said}"
    );
    assert!(may_write("bob").await && !may_write("ann").await);
    let unlisted = FILE.replace("[groups.staff]\nmembers = [\"ANN\"]", "");
    let (code, said) = apply(&unlisted, &["--prune"]).await;
    assert!(
        code == Some(65) && said.contains("share team names the group staff"),
        "{said}"
    );
    operator(&cluster, 0, "snapshot create team").await;
    assert_eq!(apply(&before, &["--prune"]).await.0, Some(0));
    assert_eq!(operator(&cluster, 0, "export").await, before);
    assert!(dir.join("cluster.toml").exists());
    assert_eq!(apply("", &["--prune"]).await.0, Some(65));
    assert_eq!(apply(&exported, &[]).await.0, Some(0));
    assert_eq!(operator(&cluster, 0, "export").await, exported);
    let taken = cluster
        .command(0, &["share", "rename", "team", "PLAIN"])
        .await;
    assert_eq!(taken.unwrap().0, Some(65));
    operator(&cluster, 0, "share rename team work").await;
    assert_eq!(
        operator(&cluster, 0, "export").await,
        exported.replace("shares.team", "shares.work")
    );
    let versions = ["smbclient", "//HOST/work", "-c", "allinfo cluster.toml"];
    has(&samba(&cluster, 0, "ann", &versions).await, "@GMT-");
    has(
        &operator(&cluster, 0, "snapshot list work --json").await,
        "operator",
    );
    has(&exported, "sid = \"S-1-5-21-");
    has(&exported, "[\"Smith, Jones*\"]");
    has(
        &operator(&cluster, 0, "audit --json").await,
        "groups/member",
    );
    cluster.stop().await.unwrap();
}

const WITH_USERS: &str = r#"
[floating-ips."192.0.2.20"]
prefix = 24
interface = "lan"

[users.carl]
uid = 3001
password-file = "DIR.password"

[users.dora]
enabled = false

[shares.vms]
for = "hyper-v"
path = "DIR"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_has_users_presets_and_floating_ips() {
    if !crate::addresses::has_own_lan() {
        return;
    }
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let [file, dir] = ["cluster.toml", "vms"].map(|name| cluster.directory().join(name));
    std::fs::create_dir(&dir).unwrap();
    write_secret(&cluster.directory(), "vms.password", PASSWORD).unwrap();
    let apply = async |text: &str| {
        std::fs::write(&file, text.replace("DIR", dir.to_str().unwrap())).unwrap();
        operator(&cluster, 0, &format!("apply {}", file.display())).await
    };
    let said = apply(WITH_USERS).await;
    for change in ["add user carl", "disable user dora", "add floating IP"] {
        has(&said, change);
    }
    let exported = operator(&cluster, 0, "export").await;
    for part in [
        "192.0.2.20",
        "uid = 3001",
        "enabled = false",
        "ca-timeout = 180",
    ] {
        has(&exported, part);
    }
    for same in [WITH_USERS, &exported] {
        has(&apply(same).await, "matches the file");
    }
    let list = ["smbclient", "//HOST/vms", "-c", "ls"];
    has(&samba(&cluster, 0, "carl", &list).await, "ACCESS_DENIED");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_tells_what_it_costs() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let options = MountOptions::new(
        cluster.endpoints(),
        &cluster.net_name,
        CA_SHARE,
        cluster.identity(),
    );
    let mount = Mount::connect(options, 1, Timeline::default())
        .await
        .unwrap();
    let disk = PersistentFile::open(&mount, OpenPlan::read_write("disk"))
        .await
        .unwrap();
    let (program, config) = (cluster.program().display(), cluster.config_file(0).unwrap());
    let on_terminal = |answer| {
        let remove = format!(
            "{program} share remove {CA_SHARE} --config {}",
            config.display()
        );
        let line = format!("echo {answer} | script -qec '{remove}' /dev/null");
        let output = std::process::Command::new("sh")
            .args(["-c", &line])
            .output()
            .unwrap();
        has(
            &String::from_utf8_lossy(&output.stdout),
            "handles of share (1) are closed",
        );
        output.status.code()
    };
    assert_eq!(on_terminal("n"), Some(65));
    let renamed = cluster
        .command(0, &["share", "rename", CA_SHARE, "other"])
        .await;
    has(&renamed.unwrap().1, "open handles would be lost");
    disk.flush().await.unwrap();
    assert_eq!(on_terminal("y"), Some(0));

    for (command, warning) in [
        ("group add dashboard-operators", "no user can make changes"),
        ("cluster set ntlm=off", "no user can log on"),
        ("share set plain veto-files=*.exe;*.bat", "with commas"),
        ("share set plain max-bandwidth=100", "means bytes"),
        ("node drain 1", "safe to stop"),
    ] {
        has(&operator(&cluster, 0, command).await, warning);
    }
    operator(&cluster, 0, "node lead 2").await;
    cluster.kill(2).unwrap();
    until(async || {
        cluster
            .command(0, &["status"])
            .await
            .unwrap()
            .1
            .contains("systemctl start")
    })
    .await;
    let (code, said) = cluster
        .command(0, &["node", "drain", "1", "--wait", "1"])
        .await
        .unwrap();
    assert!(code == Some(69) && said.contains("no quorum"), "{said}");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_can_run_twice() {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let password =
        chaos::cluster::write_secret(&cluster.directory(), "password", PASSWORD).unwrap();
    let json = async |line: &str| {
        let said = operator(&cluster, 0, &format!("{line} --json")).await;
        let line = said.lines().find(|line| line.starts_with('{'));
        serde_json::from_str::<serde_json::Value>(line.unwrap()).unwrap()
    };
    let add = format!(
        "user add ann --if-missing --password-file {} --uid",
        password.display()
    );
    let first = json(&format!("{add} 1500")).await;
    assert!(
        first["done"] == true && first["existed"].is_null(),
        "{first}"
    );
    assert_eq!(json(&format!("{add} 1500")).await["existed"], true);
    let setup = "setup --if-missing --net-name";
    assert_eq!(
        json(&format!("{setup} {}", cluster.net_name)).await["existed"],
        true
    );
    for (line, code) in [(format!("{add} 1501"), 65), (format!("{setup} OTHER"), 73)] {
        let words: Vec<_> = line.split(' ').collect();
        assert_eq!(cluster.command(0, &words).await.unwrap().0, Some(code));
    }
    has(
        &json("share set plain max-bandwidth=100").await["warnings"].to_string(),
        "means bytes",
    );
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_health_finding_reaches_a_webhook() {
    use std::os::unix::fs::PermissionsExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = cluster.config_file(0).unwrap();
    let (hooks, conf) = (
        config.with_file_name("data/hooks"),
        config.with_file_name("webhook.conf"),
    );
    std::fs::create_dir_all(&hooks).unwrap();
    std::fs::write(
        &conf,
        format!(
            "noproxy = *\nurl = http://{}/\n",
            listener.local_addr().unwrap()
        ),
    )
    .unwrap();
    let packaged = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../smb-server/node/package/hooks/webhook"
    );
    let script = format!(
        "#!/bin/sh\nWEBHOOK_CONF='{}' exec sh '{packaged}' \"$@\"\n",
        conf.display()
    );
    std::fs::write(hooks.join("webhook"), script).unwrap();
    for path in [hooks.join("webhook"), hooks] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    operator(&cluster, 0, "cluster set ntlm=off").await;
    let alert = async {
        loop {
            let (mut stream, mut request) = (listener.accept().await.unwrap().0, String::new());
            while !request.ends_with('}') {
                request.push(stream.read_u8().await.unwrap().into());
            }
            _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
            if request.contains("no user can log on") {
                return request;
            }
        }
    };
    let request = tokio::time::timeout(std::time::Duration::from_secs(180), alert)
        .await
        .unwrap();
    has(&request, "\"state\":\"started\"");
    cluster.stop().await.unwrap();
}
