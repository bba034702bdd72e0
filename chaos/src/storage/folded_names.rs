//! A share on storage that takes `ﬆ` for `st` and `ß` for `ss`, as a case-insensitive directory of
//! Ceph 20 does.

use lab::{Namespaces, Need};

use super::matrix::FileSystem;
use super::mounts::Mounts;
use crate::cluster::{Cluster, ClusterOptions, PASSWORD, PLAIN_SHARE, Storage, USER};

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_reaches_a_vetoed_name_or_a_file_of_the_server() {
    lab::require!(Need::Fuse, Need::Program("smbclient"));
    let Some(directory) = lab::isolated(Namespaces::Machine, "") else {
        return;
    };
    let mounts = Mounts::new(FileSystem::Fuse, &directory).await.unwrap();
    mounts.disk.lock().volume.folds_names = true;
    let options = ClusterOptions {
        nodes: 1,
        storage: Some(Storage {
            directory: mounts.shared(),
            start_with: None,
        }),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let root = mounts.shared().join(PLAIN_SHARE);
    std::fs::create_dir(root.join("Straße")).unwrap();
    for name in ["mail.pst", "Straße/plan", "maße", "liﬆ", "local.pﬆ"] {
        std::fs::write(root.join(name), "content").unwrap();
    }
    let veto = ["share", "set", PLAIN_SHARE, "veto-files=*.pst,straße,ma?e"];
    assert_eq!(cluster.command(0, &veto).await.unwrap().0, Some(0));

    for (command, expected) in [
        ("get mail.pﬆ -", "NAME_NOT_FOUND"),
        ("get MAIL.PſT -", "NAME_NOT_FOUND"),
        ("get strasse/plan -", "PATH_NOT_FOUND"),
        ("get masse -", "NAME_NOT_FOUND"),
        ("ls mail.pﬆ", "NO_SUCH_FILE"),
        ("put /etc/passwd new.pﬆ", "NAME_NOT_FOUND"),
        ("rename list new.pﬆ", "NAME_NOT_FOUND"),
        ("hardlink list new.pﬆ", "NAME_NOT_FOUND"),
        ("get .holdfaﬆ-volume -", "NAME_INVALID"),
        ("mkdir .holdfaﬆ-volume.deleted", "NAME_INVALID"),
        ("rename list .holdfaſt-volume.large", "NAME_INVALID"),
        // These entries match no pattern.
        ("get list -", "content"),
        ("get local.pﬆ -", "content"),
    ] {
        let at = cluster.nodes[0].smb;
        let output = tokio::process::Command::new("smbclient")
            .arg(format!("//{}/{PLAIN_SHARE}", at.ip()))
            .args([format!("-p{}", at.port()), format!("-U{USER}%{PASSWORD}")])
            .args(["-s/dev/null", "-c", command])
            .env("LC_ALL", "C.UTF-8")
            .output();
        let output = output.await.unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(said.contains(expected), "{command}: {said}");
    }
    assert!(!root.join("new.pst").exists());
    cluster.stop().await.unwrap();
}
