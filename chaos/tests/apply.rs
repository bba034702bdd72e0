//! `holdfast apply` and `holdfast export`, with smbclient as the judge.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::cluster::{Cluster, ClusterOptions, PASSWORD};

use crate::samba_tools::{operator, samba};

const FILE: &str = r#"
[settings]
lockout-threshold = 7

[groups.staff]
members = ["ANN"]

[shares.team]
path = "DIR"
hosts-allow = ["127.0.0.0/8"]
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
    ] {
        let (code, said) = apply(&FILE.replace(right, wrong), &[]).await;
        assert!(code == Some(65) && said.contains(named), "{said}");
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
    assert_eq!(apply(&before, &["--prune"]).await.0, Some(0));
    assert_eq!(operator(&cluster, 0, "export").await, before);
    assert!(dir.join("cluster.toml").exists());
    cluster.stop().await.unwrap();
}
