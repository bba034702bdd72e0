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
    holdfast(cluster, &["cluster", "set", "id-mapping=sssd"]).await;
}
