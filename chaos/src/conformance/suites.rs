//! Which tests of a version of smbtorture are run.

use std::path::Path;

use anyhow::Context as _;
use tokio::process::Command;

use super::{WITHOUT_NOTIFY, extensions, versions};

/// Suites whose tests are run.
const SUITES: &[&str] = &[
    "smb2.connect",
    "smb2.rw",
    "smb2.notify",
    WITHOUT_NOTIFY,
    "smb2.read",
    "smb2.tcon",
    "smb2.create",
    "smb2.durable-open",
    "smb2.durable-v2-open",
    "smb2.durable-v2-delay",
    "smb2.persistent-open",
    "smb2.persistent-open-reconnect-contended",
    "smb2.lock",
    "smb2.compound",
    "smb2.lease",
    "smb2.oplock",
    "smb2.session",
    "smb2.session-id",
    "smb2.replay",
    "smb2.multichannel",
    "smb2.sharemode",
    "smb2.credits",
    "smb2.dir",
    "smb2.rename",
    "smb2.getinfo",
    "smb2.setinfo",
    "smb2.mkdir",
    "smb2.delete-on-close-perms",
    "smb2.winattr",
    "smb2.streams",
    "smb2.timestamps",
    "smb2.dirlease",
    "smb2.ioctl",
    "smb2.ioctl-on-stream",
    "smb2.maxfid",
    "smb2.name-mangling",
    "smb2.acls",
    "smb2.maximum_allowed",
    "smb2.sdread",
    "smb2.secleak",
    "smb2.stream-inherit-perms",
    versions::SUITE,
];
/// Tests that are left out in versions without the test named second, which expect Samba's earlier
/// behaviour: write times that lag, and a reauthentication that changes the user.
const OUTDATED: [(&[&str], &str); 2] = [
    (&["smb2.timestamps."], "smb2.timestamps.modern_"),
    (
        &[
            "smb2.session.reauth2",
            "smb2.session.reauth3",
            "smb2.session.reauth4",
            "smb2.session.reauth5",
        ],
        "smb2.session.reauth7",
    ),
];

pub(super) async fn list_tests(smbtorture: &Path) -> anyhow::Result<Vec<String>> {
    let output = Command::new(smbtorture)
        .arg("--list")
        .output()
        .await
        .with_context(|| {
            format!(
                "cannot run {}: install it (Debian: samba-testsuite)",
                smbtorture.display()
            )
        })?;
    Ok(names(&String::from_utf8_lossy(&output.stdout)))
}

/// The tests of our suites in a listing; a suite of one test is listed with its name doubled.
fn names(listing: &str) -> Vec<String> {
    let mut all = Vec::new();
    for line in listing.lines().map(str::trim) {
        let name = match line.rsplit_once('.') {
            Some((head, last)) if head.ends_with(&format!(".{last}")) => head,
            _ => line,
        };
        let ours = SUITES.iter().any(|s| {
            name == *s
                || name
                    .strip_prefix(s)
                    .is_some_and(|rest| rest.starts_with('.'))
        });
        if (ours || extensions::share_of(name).is_some()) && !all.iter().any(|n| n == name) {
            all.push(name.to_owned());
        }
    }
    for (tests, modern) in OUTDATED {
        if !listing.contains(modern) {
            all.retain(|name| !tests.iter().any(|test| name.starts_with(test)));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubled_names_and_foreign_suites() {
        let listing = "smb2.connect.connect\nsmb2.lock.valid-request\nbase.lock\nsmb2.lockx.a\n  smb2.rw.rw1\nsmb2.rw.rw1\n";
        assert_eq!(
            names(listing),
            ["smb2.connect", "smb2.lock.valid-request", "smb2.rw.rw1"]
        );
    }

    #[test]
    fn old_versions_are_not_asked_about_write_times() {
        let old = "smb2.timestamps.delayed-2write\n";
        assert!(names(old).is_empty());
        assert_eq!(
            names(&format!("{old}smb2.timestamps.modern_write")).len(),
            2
        );
    }

    #[test]
    fn old_versions_are_not_asked_to_change_the_user() {
        let old = "smb2.session.reauth1\nsmb2.session.reauth2\n";
        assert_eq!(names(old), ["smb2.session.reauth1"]);
        assert_eq!(names(&format!("{old}smb2.session.reauth7")).len(), 3);
    }
}
