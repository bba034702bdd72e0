//! Samba's tests of Apple's extensions and of local programs, and those that QUIC cannot carry.

use std::os::unix::fs::PermissionsExt as _;

use anyhow::ensure;

use crate::cluster::Cluster;

/// Each suite and its share.
const SUITES: &[(&str, &str)] = &[
    ("vfs.fruit.", "apple"),
    ("vfs.fruit_conversion.", "apple"),
    ("vfs.fruit_file_id.", "apple"),
    ("vfs.fruit_netatalk.", "apple"),
    ("vfs.fruit_timemachine.", "timemachine"),
    ("vfs.fruit_validate_afpinfo", "apple"),
    ("smb2.kernel-oplocks.", "local"),
    ("smb2.samba3misc.", "local"),
];

/// These block a TCP connection with iptables, or expect the error of a TCP reset.
const OF_TCP: &[&str] = &[
    "smb2.oplock.batch22b",
    "smb2.replay.dhv2-pending3",
    "smb2.multichannel.oplocks.test2",
    "smb2.session.anon-encryption1",
    "smb2.session.anon-encryption3",
];

pub(super) fn needs_tcp(test: &str) -> bool {
    OF_TCP.iter().any(|start| test.starts_with(start))
}

/// The share of a test, if it is one of these.
pub(super) fn share_of(test: &str) -> Option<&'static str> {
    let found = SUITES.iter().find(|(suite, _)| test.starts_with(suite));
    found.map(|(_, share)| *share)
}

/// Adds a share unless it exists, and a second one without options on the same directory. Returns
/// the options that describe them to smbtorture.
pub(super) async fn prepare(cluster: &Cluster, share: &str) -> anyhow::Result<Vec<String>> {
    let root = cluster.directory().join("shares").join(share);
    if std::fs::create_dir(&root).is_ok() {
        std::fs::set_permissions(&root, std::fs::Permissions::from_mode(0o777))?;
        let add = format!("{share}={}", root.display());
        let set = ["share", "set", share];
        let options: &[&str] = match share {
            "apple" => &["apple=on"],
            "timemachine" => &["time-machine=on", "time-machine-size=32K"],
            _ => &["shared-use=on"],
        };
        let other = format!("{share}-plain={}", root.display());
        for arguments in [
            &["share", "add", &other][..],
            &["share", "add", &add],
            &[&set, options].concat(),
            &["cluster", "set", "apple-nfs-aces=on"],
        ] {
            let (code, said) = cluster.command(0, arguments).await?;
            ensure!(code == Some(0), "holdfast {}: {said}", arguments.join(" "));
        }
    }
    Ok(vec![
        format!("--option=torture:localdir={}", root.display()),
        format!("--option=torture:share2={share}-plain"),
        "--option=torture:validate_afpinfo=yes".to_owned(),
    ])
}
