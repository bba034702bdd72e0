//! `holdfast import samba`, judged by smbd: the same users try the same things before and after.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::{net::SocketAddr, path::Path};

use chaos::bench::smbd::Smbd;
use chaos::cluster::{Cluster, ClusterOptions, PASSWORD};
use lab::{Namespaces, Need};
use tokio::process::Command;

const USERS: [&str; 3] = ["ann", "bob", "cat"];
/// Shares with their settings. Ann and Bob are in `team`; Ann alone is in `users`.
const SHARES: [(&str, &str); 11] = [
    ("open", ""),
    ("valid", "valid users = @team"),
    ("builtin", "valid users = @users"),
    ("invalid", "invalid users = bob root"),
    ("readlist", "read list = @team"),
    ("writelist", "read only = yes\nwrite list = bob"),
    ("mask", "create mask = 0600\ndirectory mask = 0700"),
    ("forced", "force user = ann"),
    ("unixgroup", "create mask = 0660"),
    ("sharesec", ""),
    ("guests", "guest ok = yes\nread list = nobody"),
];

async fn shell(dir: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// For each share and user: list, write, read Ann's new file, write into her new folder.
async fn table(dir: &Path, at: SocketAddr, round: &str) -> Vec<String> {
    let mut rows = Vec::new();
    for (share, _) in SHARES {
        for user in USERS {
            let commands = [
                "ls".to_owned(),
                format!("put text {round}-{user}; mkdir {round}-{user}.d"),
                format!("get {round}-ann /dev/null"),
                format!("put text {round}-ann.d/{user}"),
            ];
            let mut row = format!("{share:<10} {user}");
            for command in commands {
                let client = format!(
                    "smbclient //{}/{share} -p {} -U '{user}%{PASSWORD}'",
                    at.ip(),
                    at.port()
                );
                let said = shell(
                    dir,
                    &format!("{client} -c '{command}' 2>&1 || echo NT_STATUS"),
                )
                .await;
                row += if said.contains("NT_STATUS") {
                    " no "
                } else {
                    " yes"
                };
            }
            let file = format!("{share}/{round}-{user}");
            row += &shell(
                dir,
                &format!("printf ' %s' $(stat -c '%U:%G' {file}) $(stat -c %A {file} | tr x -)"),
            )
            .await;
            rows.push(row);
        }
    }
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn users_may_do_after_an_import_what_smbd_let_them() {
    lab::require!(Need::Root, Need::Program("smbd"), Need::Program("pdbedit"));
    let script = r"echo root:x:0:0::/:/bin/sh >passwd; echo nobody:x:65534:65534::/:/bin/false >>passwd
        printf 'root:x:0:\nnogroup:x:65534:\nteam:x:3000:ann,bob\nusers:x:100:ann\n' >group
        id=2000; for user in ann bob cat; do id=$((id + 1))
          echo $user:x:$id:$id::/:/bin/false >>passwd; echo $user:x:$id: >>group; done
        mount --bind passwd /etc/passwd; mount --bind group /etc/group";
    if lab::isolated(Namespaces::Mounts, script).is_some() {
        Box::pin(compare()).await;
    }
}

async fn compare() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, mut included) = (temporary.path(), String::new());
    for (share, settings) in SHARES {
        included += &format!(
            "[{share}]\npath = {}/{share}\nread only = no\n{settings}\n",
            dir.display()
        );
        shell(dir, &format!("mkdir -m 777 {share}")).await;
    }
    included += "[remote]\npath = /\nvfs objects = ceph_new\n";
    std::fs::write(dir.join("shares.conf"), included).unwrap();
    shell(dir, "chmod 755 .; echo text >text; chown ann forced; chmod 700 forced; chgrp team unixgroup; chmod 2770 unixgroup").await;
    let smbd = Smbd::start(
        dir,
        "old",
        &format!("include = {}/shares.conf", dir.display()),
    )
    .await
    .unwrap();
    for user in USERS {
        shell(
            dir,
            &format!("yes '{PASSWORD}' | head -n 2 | smbpasswd -c old/smb.conf -s -a {user}"),
        )
        .await;
    }
    let script = r#"sid() { pdbedit --configfile old/smb.conf -v $1 | sed -n 's/^User SID: *//p'; }
        sharesec --configfile old/smb.conf sharesec --replace "$(sid ann):ALLOWED/0/FULL,S-1-22-2-3000:ALLOWED/0/READ"
        pdbedit --configfile old/smb.conf -L -w >users"#;
    shell(dir, script).await;
    let before = table(dir, smbd.target.address, "smbd").await;

    let cluster = Cluster::start(&ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let (conf, users) = (dir.join("old/smb.conf"), dir.join("users"));
    let import = [
        "import",
        "samba",
        "--smb-conf",
        conf.to_str().unwrap(),
        "--users",
        users.to_str().unwrap(),
    ];
    for more in [&["--dry-run"][..], &[]] {
        let (code, said) = cluster.command(0, &[&import, more].concat()).await.unwrap();
        eprintln!("{said}");
        assert!(
            code == Some(65)
                && said.contains("refused: [remote]")
                && said.contains("1 shares were refused")
        );
    }
    let after = table(dir, cluster.nodes[0].smb, "holdfast").await;
    for (old, new) in before.iter().zip(&after) {
        eprintln!("{old:<55}| {}", if old == new { "the same" } else { new });
    }
    assert!(before.iter().any(|row| row.contains("yes yes yes yes")));
    assert_eq!(before, after);
    // By smb.conf(5), `read list` names those who get no write access, and guests are nobody.
    let at = cluster.nodes[0].smb;
    let guest = format!(
        "smbclient //{}/guests -p {} -U% -c 'put text' || true",
        at.ip(),
        at.port()
    );
    crate::samba_tools::has(
        &shell(dir, &guest).await,
        "ACCESS_DENIED opening remote file",
    );
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn an_import_leaves_out_the_same_in_its_dry_run_and_in_its_commit() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (conf, users, data, missing) = (
        path("smb.conf"),
        path("users"),
        path("data"),
        path("missing"),
    );
    std::fs::create_dir(&data).unwrap();
    // No user can have the name of a built-in group.
    std::fs::write(&users, "erin:Only-a-test-1\nAdministrators:Only-a-test-1\n").unwrap();
    let text = format!(
        "[good]\npath = {data}\nvalid users = erin Administrators\n\
         [lonely]\npath = {data}\nvalid users = Administrators\n[gone]\npath = {missing}\n"
    );
    std::fs::write(&conf, text).unwrap();
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let run = async |words: &[&str]| cluster.command(0, words).await.unwrap();
    let import = [
        "import",
        "samba",
        "--smb-conf",
        &conf,
        "--users",
        &users,
        "--ignore",
        "sharesec",
    ];
    assert_eq!(
        run(&["user", "import", &users, "--dry-run"]).await.0,
        Some(65)
    );
    for more in [&["--dry-run"][..], &[]] {
        assert!(!run(&["user", "list"]).await.1.contains("erin"));
        let (code, said) = run(&[&import, more].concat()).await;
        assert_eq!(code, Some(65), "{said}");
        for part in [
            "refused: user Administrators",
            "refused: [lonely]",
            "refused: [gone]",
            "share good ",
        ] {
            assert!(said.contains(part), "{part}: {said}");
        }
    }
    let export = run(&["export"]).await.1;
    assert!(export.contains(r#"valid-users = ["erin"]"#), "{export}");
    cluster.stop().await.unwrap();
}
