//! Previous versions and shadow copies on real clusters, with Samba's clients.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::client::{OpenPlan, Session, Tree, Try};
use chaos::cluster::{CA_SHARE, Cluster, ClusterOptions, PASSWORD, PLAIN_SHARE, USER};
use lab::Need;
use serde_json::json;
use smb_types::NtStatus;

use crate::samba_tools::{has, install, operator, samba, until};

const SNAPSHOTS: &str = "/api/v1/shares/snapshots";

async fn smbclient(cluster: &Cluster, node: usize, share: &str, commands: &str) -> String {
    samba(
        cluster,
        node,
        USER,
        &["smbclient", &format!("//HOST/{share}"), "-c", commands],
    )
    .await
}

async fn rpcclient(cluster: &Cluster, node: usize, command: &str) -> String {
    samba(cluster, node, USER, &["rpcclient", "HOST", "-c", command]).await
}

async fn put(cluster: &Cluster, share: &str, text: &str) -> String {
    std::fs::write(cluster.directory().join("report"), text).unwrap();
    smbclient(cluster, 2, share, "put report").await
}

async fn snapshots(cluster: &Cluster) -> serde_json::Value {
    cluster.admin_get(2, SNAPSHOTS).await.unwrap()[0]["snapshots"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_snapshot_restores_a_file_after_the_death_of_its_maker() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    put(&cluster, CA_SHARE, "yesterday").await;
    operator(
        &cluster,
        0,
        "snapshot schedule share --weekly 4 --method copies",
    )
    .await;
    until(async || snapshots(&cluster).await[0]["state"] == "ready").await;
    let first = snapshots(&cluster).await[0].take();
    let name = first["name"].as_str().unwrap();
    put(&cluster, CA_SHARE, "today").await;
    cluster.kill(0).unwrap();
    cluster.restart(0).await.unwrap();
    cluster.wait_ready().await.unwrap();

    has(
        &smbclient(&cluster, 1, CA_SHARE, "allinfo report").await,
        name,
    );
    let restore = format!("del report; scopy {name}/report report; get report -");
    has(
        &smbclient(&cluster, 1, CA_SHARE, &restore).await,
        "yesterday",
    );
    operator(&cluster, 1, "snapshot schedule share --off").await;
    operator(&cluster, 1, "node drain 2").await;
    has(
        &operator(&cluster, 1, "snapshot create share").await,
        "ready",
    );
    operator(&cluster, 0, &format!("snapshot remove share {name}")).await;
    until(async || snapshots(&cluster).await[0]["name"] != name).await;
    assert!(!std::path::Path::new(first["path"].as_str().unwrap()).exists());
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shadow_copy_outlives_its_node_and_half_a_one_is_removed() {
    let options = ClusterOptions {
        users: vec![format!("ann:{PASSWORD}")],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let script = r#"[ "$1" = create ] || exec rm -rf "copies/$3"
        mkdir -p copies; cp -a "$2" "copies/$3"; echo "$PWD/copies/$3"
        if rm fatal; then kill -9 $PPID; fi"#;
    install(&mut cluster, "snapshot", script).await;
    operator(&cluster, 0, "snapshot schedule share --method program").await;
    operator(&cluster, 0, "group member remove administrators ann").await;
    let create = "fss_create_expose backup rw share";
    has(
        &samba(&cluster, 0, "ann", &["rpcclient", "HOST", "-c", create]).await,
        "0x80070005",
    );
    put(&cluster, CA_SHARE, "frozen").await;
    let said = rpcclient(&cluster, 1, create).await;
    has(&said, "exposed as a snapshot");
    let (set, copy) = (&said[..36], &said.split_once("@{").unwrap().1[..36]);
    let shadow = format!("share@{{{copy}}}");

    std::fs::write(cluster.directory().join("fatal"), "").unwrap();
    has(
        &rpcclient(&cluster, 1, create).await,
        "CommitShadowCopySet failed",
    );
    until(async || snapshots(&cluster).await[1].is_null()).await;
    put(&cluster, CA_SHARE, "present").await;
    has(
        &smbclient(&cluster, 0, &shadow, "get report -").await,
        "frozen",
    );
    put(&cluster, &shadow, "recovered").await;
    has(
        &rpcclient(&cluster, 2, &format!("fss_get_mapping share {set} {copy}")).await,
        &shadow,
    );
    has(
        &rpcclient(&cluster, 0, &format!("fss_recovery_complete {set}")).await,
        "marked recovery complete",
    );
    has(&put(&cluster, &shadow, "too late").await, "ACCESS_DENIED");
    has(
        &smbclient(&cluster, 0, &shadow, "get report -").await,
        "recovered",
    );
    has(
        &smbclient(&cluster, 0, CA_SHARE, "get report -").await,
        "present",
    );
    has(
        &rpcclient(&cluster, 0, &format!("fss_delete share {set} {copy}")).await,
        "deleted",
    );
    has(
        &smbclient(&cluster, 2, &shadow, "ls").await,
        "BAD_NETWORK_NAME",
    );
    until(async || snapshots(&cluster).await == json!([])).await;
    assert_eq!(
        cluster
            .directory()
            .join("copies")
            .read_dir()
            .unwrap()
            .count(),
        0
    );
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn smbtorture_makes_shadow_copies_with_signed_binds_in_both_syntaxes() {
    lab::require!(Need::Program("smbtorture"));
    let options = ClusterOptions {
        nodes: 1,
        shares: vec!["fsrvp_share".to_owned()],
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    operator(&cluster, 0, "snapshot schedule fsrvp_share --method copies").await;
    let tests = [
        "create_simple",
        "sc_set_abort",
        "bad_id",
        "sc_share_io",
        "share_sd",
        "enum_created",
    ];
    for (test, syntax) in tests
        .into_iter()
        .zip(["sign,ndr64", "seal"].into_iter().cycle())
    {
        let words = [
            "smbtorture",
            &format!("ncacn_np:HOST[{syntax}]"),
            &format!("rpc.fsrvp.fsrvp.{test}"),
        ];
        has(
            &samba(&cluster, 0, USER, &words).await,
            &format!("success: fsrvp.{test}"),
        );
    }
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_share_gives_more_access_to_snapshots_than_their_origin() {
    let options = ClusterOptions {
        nodes: 1,
        users: vec![format!("ann:{PASSWORD}")],
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    let root = cluster.directory().join("shares").join(CA_SHARE);
    std::fs::write(root.join("report"), "secret").unwrap();
    operator(&cluster, 0, "snapshot schedule share --method copies").await;
    let said = rpcclient(&cluster, 0, "fss_create_expose backup ro share").await;
    let shadow = format!(
        "//HOST/share@{{{}}}",
        &said.split_once("@{").unwrap().1[..36]
    );
    let read = async || {
        samba(
            &cluster,
            0,
            "ann",
            &["smbclient", &shadow, "-c", "get report -"],
        )
        .await
    };
    has(&read().await, "secret");
    operator(&cluster, 0, "group member remove Administrators ann").await;
    for (mode, expected) in [(0o600, "ACCESS_DENIED"), (0o644, "secret")] {
        let mode = std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(root.join("report"), mode).unwrap();
        has(&read().await, expected);
    }
    operator(&cluster, 0, &format!("share set share valid-users={USER}")).await;
    has(&read().await, "ACCESS_DENIED");
    let listed = async || rpcclient(&cluster, 0, "netshareenum").await;
    has(&listed().await, "share@{");
    operator(&cluster, 0, "share set share hidden=on").await;
    assert!(!listed().await.contains("share@{"));

    std::fs::create_dir(root.join("folder")).unwrap();
    std::os::unix::fs::symlink(".holdfast-volume.snapshots", root.join("in")).unwrap();
    std::os::unix::fs::symlink(cluster.directory(), root.join("out")).unwrap();
    for name in [".holdfast-volume.snapshots", "in", "out", "FOLDER"] {
        rpcclient(
            &cluster,
            0,
            &format!(r"netshareadd C:\\share\\{name} added"),
        )
        .await;
        let shares = operator(&cluster, 0, "share list").await;
        assert_eq!(
            shares.contains("added"),
            name == "FOLDER",
            "{name}: {shares}"
        );
    }
    let share = format!("snaps={}/in", root.display());
    has(
        &cluster
            .command(0, &["share", "add", &share])
            .await
            .unwrap()
            .1,
        "is reserved",
    );

    std::fs::remove_dir_all(root.join(".holdfast-volume.snapshots")).unwrap();
    has(&operator(&cluster, 0, "snapshot list").await, "missing");
    cluster.stop().await.unwrap();
}

/// As a shadow copy's share is removed when it becomes read-only.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_share_takes_the_handles_that_only_their_node_knows() {
    let cluster = Cluster::start(&ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let (session, _breaks) = Session::connect(cluster.nodes[0].smb, &cluster.identity(), 0)
        .await
        .unwrap();
    let (tree, mut files) = (
        Tree::connect(&session, "HOLDFAST", PLAIN_SHARE)
            .await
            .unwrap(),
        Vec::new(),
    );
    for name in 0..20 {
        files.push(
            tree.create(
                &OpenPlan::read_write(&name.to_string()).request(),
                Try::default(),
            )
            .await
            .unwrap()
            .file_id,
        );
    }
    cluster
        .order(
            0,
            "/api/v1/shares/remove?confirmed=true",
            &json!({"name": PLAIN_SHARE}),
        )
        .await
        .unwrap();
    for file in files.into_iter().rev() {
        let refused = tree
            .write(file, 0, "x".into(), Try::default())
            .await
            .unwrap_err();
        assert!(refused.status().is_some_and(NtStatus::is_error));
    }
    until(async || cluster.admin_get(0, "/api/v1/handles").await.unwrap() == json!([])).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn share_check_frees_values_of_deleted_files_and_names_lost_ones() {
    let options = ClusterOptions {
        nodes: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(&options).await.unwrap();
    std::fs::write(cluster.directory().join("large"), vec![1; 200_000]).unwrap();
    let commands = "put large kept:s; put large gone:s; put large freed:s; del freed";
    smbclient(&cluster, 0, CA_SHARE, commands).await;
    std::fs::remove_file(cluster.directory().join("shares/share/gone")).unwrap();
    let check = async |more| operator(&cluster, 0, &format!("share check share{more}")).await;
    check(" --repair").await;
    has(&check("").await, "deleted files: 2 (see --repair)");
    has(&check(" --repair").await, "deleted files: 2 (freed)");
    let found: serde_json::Value = serde_json::from_str(&check(" --json").await).unwrap();
    assert_eq!(
        (&found["owners"], &found["deleted"]),
        (&json!(1), &json!(0))
    );

    let store = cluster
        .directory()
        .join("shares/share/.holdfast-volume.large");
    std::fs::remove_dir_all(store).unwrap();
    let (code, said) = cluster
        .command(0, &["share", "check", CA_SHARE])
        .await
        .unwrap();
    assert_eq!(code, Some(65), "{said}");
    has(&said, "/kept");
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_from_samba_is_read_in_place_and_converted_by_the_command() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let root = cluster.directory().join("shares/share");
    let entry = [2_u32, 38, 4].map(u32::to_be_bytes).concat();
    let fork = [
        b"\0\x05\x16\x07\0\x02\0\0",
        &[0; 17][..],
        &[1],
        &entry,
        b"fork",
    ]
    .concat();
    for (name, data) in [("f", &[][..]), ("._f", &fork), ("._gone", &fork)] {
        std::fs::write(root.join(name), data).unwrap();
    }
    let convert = async |more: &[&str]| {
        let arguments = [&["share", "convert-apple-double", CA_SHARE], more].concat();
        cluster.command(0, &arguments).await.unwrap()
    };
    let assert_fork = async || {
        smbclient(&cluster, 1, CA_SHARE, "get f:AFP_Resource fork").await;
        let copy = cluster.directory().join("fork");
        assert_eq!(std::fs::read(&copy).unwrap(), b"fork");
        std::fs::remove_file(copy).unwrap();
    };
    has(&convert(&[]).await.1, "set apple=on");
    operator(&cluster, 0, "share set share apple=on").await;
    assert_fork().await;
    has(&convert(&["missing"]).await.1, "does not exist");
    let (code, said) = convert(&["f", "--dry-run", "--json"]).await;
    let view: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert_eq!((code, &view["converted"]), (Some(0), &json!(1)));
    assert!(root.join("._f").exists());

    let (code, said) = convert(&[]).await;
    assert_eq!(code, Some(65), "{said}");
    has(&said, "\"._gone\" (orphan)");
    has(&said, "1 converted, 1 skipped");
    assert!(!root.join("._f").exists());
    assert_fork().await;
    cluster.stop().await.unwrap();
}
