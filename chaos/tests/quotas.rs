//! Quotas that a program keeps, as Samba's `smbcquotas` sets and sees them.
#![allow(clippy::unwrap_used, reason = "tests")]

use chaos::cluster::{Cluster, ClusterOptions, PASSWORD, USER};
use lab::Namespaces;

use crate::samba_tools::{has, install, operator, samba};

#[tokio::test(flavor = "multi_thread")]
async fn administrators_set_them_and_users_see_their_own() {
    // `smbcquotas` knows no port but 445.
    if lab::isolated(Namespaces::Network, "").is_none() {
        return;
    }
    let options = ClusterOptions {
        nodes: 1,
        well_known_ports: true,
        users: vec![format!("ann:{PASSWORD}")],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let script = r#"[ "$1" = list ] || exec echo "$3 1048576 $4 $5" >limits
        printf '7\t512 0 0\r\n\n'; cat limits || true"#;
    install(&mut cluster, "quota", script).await;
    operator(&cluster, 0, "user map ann --uid 2001").await;
    operator(&cluster, 0, "group member remove administrators ann").await;
    operator(&cluster, 0, "share set plain map=yes").await;
    let quotas = async |user, option| {
        samba(&cluster, 0, user, &["smbcquotas", "//HOST/plain", option])
            .await
            .replace(' ', "")
    };

    has(
        &quotas(USER, "-SUQLIM:ann:4194304/8388608").await,
        "1048576/4194304/8388608",
    );
    let all = quotas(USER, "-L").await;
    has(&all, "7:512/");
    has(&all, "ann:1048576/4194304/8388608");
    has(&quotas("ann", "-uann").await, "1048576/4194304/8388608");
    has(&quotas("ann", "-L").await, "ACCESS_DENIED");
    has(&quotas("ann", "-SUQLIM:ann:1/1").await, "ACCESS_DENIED");
    has(
        &samba(
            &cluster,
            0,
            "ann",
            &["smbclient", "//HOST/plain", "-c", "ls"],
        )
        .await,
        "2048 blocks of size 4096. 1792 blocks available",
    );
    let limit = serde_json::json!({"share": "plain", "user": "ann", "hard_bytes": 1 << 24});
    assert_eq!(
        cluster
            .order(0, "/api/v1/shares/quotas", &limit)
            .await
            .unwrap()
            .0,
        200
    );
    has(&quotas("ann", "-uann").await, "/16777216");
    let listed = cluster
        .admin_get(0, "/api/v1/shares/quotas?name=plain")
        .await
        .unwrap();
    assert_eq!(listed["users"][1]["user"], "ann", "{listed}");
    cluster.stop().await.unwrap();
}
