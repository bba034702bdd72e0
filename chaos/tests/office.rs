//! The share options and cluster settings that offices use, through smbclient. Options are set at
//! one node and used at another.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use chaos::cluster::{Cluster, ClusterOptions, PASSWORD, USER};

use crate::samba_tools::{has, operator, samba, until};

/// Three nodes, the administrator [`USER`], and the users `ann` and `bob`.
pub(crate) async fn start(loopback: &str) -> Cluster {
    let options = ClusterOptions {
        loopback: Some(loopback.to_owned()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let file = cluster.directory().join("password");
    std::fs::write(&file, PASSWORD).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    for user in ["ann", "bob"] {
        let line = format!("user add {user} --password-file {}", file.display());
        operator(&cluster, 0, &line).await;
    }
    std::fs::write(cluster.directory().join("text"), "a letter").unwrap();
    cluster
}

/// Adds a share in which everyone may create files.
pub(crate) async fn share(cluster: &Cluster, name: &str, options: &str) -> PathBuf {
    let root = cluster.directory().join("shares").join(name);
    std::fs::create_dir(&root).unwrap();
    std::fs::set_permissions(&root, std::fs::Permissions::from_mode(0o777)).unwrap();
    let options = options.split_whitespace();
    let options: Vec<String> = options.map(|option| format!(" --set {option}")).collect();
    let line = format!("share add {name}={}{}", root.display(), options.concat());
    operator(cluster, 0, &line).await;
    root
}

/// What smbclient prints at the second node. The user "" is anonymous.
pub(crate) async fn at(cluster: &Cluster, user: &str, share: &str, commands: &str) -> String {
    let unc = format!("//HOST/{share}");
    let mut words = vec!["smbclient", "-s/dev/null", &unc, "-c", commands];
    words.extend(user.is_empty().then_some("-U%"));
    samba(cluster, 1, user, &words).await
}

#[track_caller]
pub(crate) fn lacks(said: &str, text: &str) {
    assert!(!said.contains(text), "{text:?} is in: {said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn share_options_hold_at_every_node() {
    let cluster = start("127.0.142").await;
    guests(&cluster).await;
    home_folders(&cluster).await;
    hidden_and_vetoed(&cluster).await;
    recycle_bin(&cluster).await;
    dfs(&cluster).await;
    cluster.stop().await.unwrap();
}

async fn guests(cluster: &Cluster) {
    let root = share(cluster, "public", "").await;
    has(&at(cluster, "", "public", "ls").await, "NT_STATUS_");
    let warning = operator(cluster, 0, "share set public guest=on").await;
    has(&warning, "sign");
    lacks(&at(cluster, "", "public", "put text a").await, "NT_STATUS_");
    assert_eq!(std::fs::read(root.join("a")).unwrap(), b"a letter");
    has(&at(cluster, "", "plain", "ls").await, "ACCESS_DENIED");
    has(&at(cluster, "carl", "public", "ls").await, "LOGON_FAILURE");
    operator(cluster, 0, "cluster set map-to-guest=on").await;
    has(&at(cluster, "carl", "public", "ls").await, "blocks");
    has(&at(cluster, "carl", "plain", "ls").await, "ACCESS_DENIED");
    let wrong = ["smbclient", "//HOST/public", "-Uann%wrong", "-cls"];
    has(&samba(cluster, 1, "ann", &wrong).await, "LOGON_FAILURE");
    operator(cluster, 0, "share set public guest=off").await;
    has(&at(cluster, "", "public", "ls").await, "NT_STATUS_");
}

async fn home_folders(cluster: &Cluster) {
    let root = share(cluster, "home", "home-folders=on").await;
    lacks(&at(cluster, "ann", "home", "put text diary").await, "NT_S");
    assert!(root.join("ann/diary").exists());
    has(&at(cluster, "ANN", "home", "ls").await, "diary");
    has(&at(cluster, "ann", "ann", "ls").await, "diary");
    lacks(&at(cluster, "bob", "home", "ls").await, "diary");
    has(&at(cluster, "bob", "ann", "ls").await, "NT_STATUS_");
    let said = at(cluster, "bob", "home", r"get ..\ann\diary stolen").await;
    has(&said, "NT_STATUS_");
    let said = at(cluster, "ann", "home", "mkdir d; rename diary d/new").await;
    lacks(&said, "NT_STATUS_");
    assert!(root.join("ann/d/new").exists());

    lacks(&at(cluster, "bob", "home", "put text old").await, "NT_S");
    let password = cluster.directory().join("password");
    operator(cluster, 0, "user remove bob").await;
    let line = format!("user add bob --password-file {}", password.display());
    operator(cluster, 0, &line).await;
    has(&at(cluster, "bob", "home", "get old -").await, "NOT_FOUND");
    let said = operator(cluster, 0, "share assign-home home bob bob").await;
    has(&said, "now belongs to bob (previous owner: S-1-5-21-");
    has(&at(cluster, "bob", "home", "get old -").await, "a letter");
}

async fn hidden_and_vetoed(cluster: &Cluster) {
    let root = share(cluster, "quiet", "hidden=on").await;
    let listed = samba(cluster, 1, "ann", &["smbclient", "-L", "HOST"]).await;
    has(&listed, "public");
    lacks(&listed, "quiet");
    let line = "share set quiet hide-files=*.ini veto-files=*.exe,.DS_Store";
    operator(cluster, 0, line).await;
    for name in ["desktop.INI", "setup.EXE", "letter"] {
        std::fs::write(root.join(name), "x").unwrap();
    }
    let said = at(cluster, USER, "quiet", "ls").await;
    let attributes = |name| {
        let line = said.lines().find(|line| line.contains(name)).unwrap();
        line.split_whitespace().nth(1).unwrap()
    };
    has(attributes("desktop"), "H");
    lacks(attributes("letter"), "H");
    lacks(&said, "setup");
    for command in ["get setup.exe x", "put text a.exe", "rename letter b.Exe"] {
        has(&at(cluster, USER, "quiet", command).await, "NT_STATUS_");
    }
    assert!(root.join("letter").exists());
    assert!(!root.join("a.exe").exists() && !root.join("b.Exe").exists());
}

async fn recycle_bin(cluster: &Cluster) {
    let root = share(cluster, "kept", "recycle=on recycle-exclude=*.tmp").await;
    let twice = "put text d/a.txt; rm d/a.txt; put text d/a.txt; rm d/a.txt";
    let commands = format!("mkdir d; {twice}; put text d/b.tmp; rm d/b.tmp; rmdir d");
    lacks(&at(cluster, "ann", "kept", &commands).await, "NT_STATUS_");
    assert!(!root.join("d").exists());
    let mut kept = Vec::new();
    for day in std::fs::read_dir(root.join(".recycle/ann")).unwrap() {
        let files = std::fs::read_dir(day.unwrap().path().join("d")).unwrap();
        kept.extend(files.map(|file| file.unwrap().path()));
    }
    assert_eq!(kept.len(), 2, "{kept:?}");
    let name = |n: usize| kept[n].strip_prefix(&root).unwrap().display();
    let get = format!(r#"get "{}" -"#, name(0));
    has(&at(cluster, "bob", "kept", &get).await, "ACCESS_DENIED");
    let commands = format!(r#"rename "{}" back; rm "{}""#, name(0), name(1));
    lacks(&at(cluster, "ann", "kept", &commands).await, "NT_STATUS_");
    assert_eq!(std::fs::read(root.join("back")).unwrap(), b"a letter");
    assert!(!kept[0].exists() && !kept[1].exists());
}

async fn dfs(cluster: &Cluster) {
    share(cluster, "old", "dfs-root=on").await;
    operator(cluster, 0, "share set old dfs-links=Plans=//fs/a").await;
    has(&at(cluster, "ann", "old", "ls").await, "Plans");
    // Told that the path is elsewhere, smbclient asks for the referral at port 445, not at ours.
    has(&at(cluster, "ann", "old", "cd plans").await, "do_connect");
    lacks(&at(cluster, "ann", "old", "put text own").await, "NT_S");
}

#[tokio::test(flavor = "multi_thread")]
async fn hardening_locks_out_only_whom_it_names() {
    let cluster = start("127.0.143").await;
    let with = async |user, options: &[&str]| {
        let words = [
            &["smbclient", "-s/dev/null", "//HOST/plain", "-cls"],
            options,
        ];
        samba(&cluster, 1, user, &words.concat()).await
    };
    has(&with("ann", &["-mSMB2_10"]).await, "blocks");
    operator(&cluster, 0, "cluster set min-dialect=3.0").await;
    has(&with("ann", &["-mSMB2_10"]).await, "NOT_SUPPORTED");
    has(&with("ann", &["-mSMB3_00"]).await, "blocks");

    operator(&cluster, 0, "cluster set ciphers=AES-256-GCM").await;
    for (cipher, expected) in [("AES-256-GCM", "blocks"), ("AES-128-GCM", "failing")] {
        let only = format!("--option=client smb3 encryption algorithms={cipher}");
        let said = with("ann", &["--client-protection=encrypt", &only]).await;
        has(&said, expected);
    }

    operator(&cluster, 0, "cluster set ntlm=off ntlm-exceptions=Bob").await;
    has(&with("ann", &[]).await, "NTLM_BLOCKED");
    has(&with("bob", &[]).await, "blocks");
    operator(&cluster, 0, "cluster set ntlm-exceptions=127.0.0.0/8").await;
    has(&with("ann", &[]).await, "blocks");

    let session = chaos::client::Session::connect(cluster.nodes[2].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    until(async || {
        operator(&cluster, 0, "sessions")
            .await
            .contains("SMB 3.1.1")
    })
    .await;
    has(&operator(&cluster, 0, "sessions").await, "channels 1");
    drop(session);
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_hyper_v_host_keeps_no_other_from_an_iso() {
    use chaos::client::{OpenPlan, Session, Tree, Try};
    use smb_types::{AccessMask, Guid, LeaseState};

    let cluster = start("127.0.145").await;
    let root = cluster.directory().join("shares/vms");
    std::fs::create_dir(&root).unwrap();
    std::fs::write(root.join("setup.iso"), "an image").unwrap();
    operator(
        &cluster,
        0,
        &format!("share add vms={} --for hyper-v", root.display()),
    )
    .await;
    // This host never answers a lease break.
    let (host, mut breaks) = Session::connect(cluster.nodes[0].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let tree = Tree::connect(&host, &cluster.net_name, "vms")
        .await
        .unwrap();
    let plan = OpenPlan {
        desired_access: AccessMask::READ_DATA,
        lease: Some((Guid([1; 16]), LeaseState::RWH)),
        ..OpenPlan::read_write("setup.iso")
    };
    tree.create(&plan.durable_request(true), Try::default())
        .await
        .unwrap();
    has(
        &at(&cluster, USER, "vms", "get setup.iso -").await,
        "an image",
    );
    assert!(breaks.try_recv().is_err());
    cluster.stop().await.unwrap();
}
