//! `id-mapping=rfc2307`: files belong to the uid that the directory has for their creator.

use std::os::unix::fs::MetadataExt as _;

use chaos::cluster::{Cluster, PLAIN_SHARE};

use super::{CONTROLLER, Domain, PASSWORD, holdfast, write};
use crate::samba_tools::until;

pub(super) async fn come_from_the_directory(domain: &Domain, cluster: &Cluster) {
    // This controller has no name in DNS.
    domain.tool(&["spn", "add", &format!("ldap/{CONTROLLER}"), "DC1$"]);
    domain.tool(&["user", "create", "dora", PASSWORD, "--uid-number=5001"]);
    assert!(domain.log_on("dora"));
    holdfast(cluster, &["cluster", "set", "id-mapping=rfc2307"]).await;
    let text = write(&domain.path("text"), "of dora");
    let root = cluster.directory().join("shares").join(PLAIN_SHARE);
    for node in 0..3 {
        let (name, at) = (format!("dora-{node}"), (node, PLAIN_SHARE));
        until(async || {
            _ = std::fs::remove_file(root.join(&name));
            let put = format!("put {text} {name}");
            let is_made = domain.smbclient(cluster, at, "dora", &put).await.is_ok();
            is_made && std::fs::metadata(root.join(&name)).unwrap().uid() == 5001
        })
        .await;
    }
    // Both are newer than the last reading of the directory.
    domain.tool(&["user", "create", "finn", PASSWORD, "--uid-number=5002"]);
    domain.tool(&["user", "create", "gus", PASSWORD]);
    for (user, uid) in [("finn", 5002), ("gus", 65_534)] {
        assert!(domain.log_on(user));
        let put = format!("put {text} {user}");
        let made = domain.smbclient(cluster, (1, PLAIN_SHARE), user, &put);
        made.await.unwrap();
        assert_eq!(std::fs::metadata(root.join(user)).unwrap().uid(), uid);
    }
    until(async || {
        let status = holdfast(cluster, &["status", "--json"]).await;
        status.contains("accounts_unmapped") && status.contains("gus (no uidNumber)")
    })
    .await;
    holdfast(cluster, &["cluster", "set", "id-mapping=sssd"]).await;
}
