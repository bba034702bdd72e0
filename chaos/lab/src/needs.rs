//! What a test can need, and how each need is probed.

use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::Namespaces;

/// If this variable is set, as in CI, a missing need fails its test.
const STRICT: &str = "HOLDFAST_NO_SKIPS";

/// Something that not every machine has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The superuser, with all user ids.
    Root,
    /// A program in the search path.
    Program(&'static str),
    /// A network namespace with virtual interfaces.
    Network,
    /// A time namespace.
    TimeNamespace,
    /// A mount namespace.
    Mounts,
    /// An ext4 on a loop device.
    LoopDevice,
    /// A FUSE mount, and bindfs.
    Fuse,
    /// Extended attributes in the `security` namespace.
    SecurityAttributes,
    /// Ceph's daemons, and machines that can mount it.
    Ceph,
    /// MIT Kerberos' key distribution centre.
    Kdc,
    /// Samba's domain controller, and the tools that join it.
    Domain,
    /// Chromium with its WebDriver.
    Browser,
    /// An smbclient that can sign with AES-GMAC. Debian 12 has none, so this stays a skip in CI.
    GmacClient,
}

impl Need {
    /// Probes this machine.
    #[must_use]
    pub fn is_met(self) -> bool {
        let programs = |names: &'static str| names.split(' ').all(|it| Self::Program(it).is_met());
        let shell = |script: &str| succeeds(Command::new("sh").args(["-ec", script]));
        let mounts = |script| succeeds(Namespaces::Mounts.command(script).arg("true"));
        match self {
            Self::Root => shell("touch f; chown 1:1 f; chown 2:2 f"),
            Self::Program(name) => shell(&format!("command -v {name}")),
            Self::Network => {
                succeeds((Namespaces::Network.command("ip link add type veth")).arg("true"))
            }
            Self::TimeNamespace => shell("unshare -UrTf --boottime 1 true"),
            Self::Mounts => mounts("mkdir m; mount -t tmpfs none m"),
            Self::LoopDevice => {
                mounts("truncate -s 8M i; mkfs.ext4 -q i; mkdir m; mount -o loop i m; umount m")
            }
            Self::Fuse => mounts("mkdir a b; bindfs a b; umount b"),
            Self::SecurityAttributes => shell("touch f; setfattr -n security.NTACL -v x f"),
            Self::Ceph => {
                programs("ceph ceph-mon ceph-mgr ceph-osd ceph-mds ceph-fuse")
                    && Self::Fuse.is_met()
                    && mounts(
                        "mkdir u w m; mount -t overlay -o lowerdir=/etc,upperdir=u,workdir=w etc m
                         unshare --net ip link add name lab type bridge",
                    )
            }
            Self::Kdc => programs("krb5kdc kdb5_util kadmin.local kinit"),
            Self::Domain => {
                programs("samba samba-tool kinit adcli ldapsearch") && Self::Mounts.is_met()
            }
            Self::Browser => programs("chromedriver"),
            Self::GmacClient => shell("testparm -sv /dev/null | grep AES-128-GMAC"),
        }
    }
}

fn succeeds(command: &mut Command) -> bool {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let command = command.current_dir(directory.path()).stdin(Stdio::null());
    command.output().is_ok_and(|output| output.status.success())
}

/// Tells whether this machine has all needs. If not, the calling test counts as skipped, and must
/// return.
///
/// # Panics
/// A need is missing, and `HOLDFAST_NO_SKIPS` is set.
#[must_use]
pub fn has_all(needs: &[Need]) -> bool {
    let Some(missing) = needs.iter().find(|need| !need.is_met()) else {
        return true;
    };
    match missing {
        Need::GmacClient => {
            report_skip("needs testparm, and an smbclient that signs with AES-GMAC")
        }
        Need::Program(name) => lacks(name),
        _ => lacks(&format!("{missing:?}")),
    }
    false
}

/// Counts the calling test as skipped, for a need that it has probed itself. It must return.
///
/// # Panics
/// `HOLDFAST_NO_SKIPS` is set.
pub fn lacks(need: &str) {
    assert!(
        std::env::var_os(STRICT).is_none(),
        "this machine lacks {need}, and {STRICT} is set"
    );
    report_skip(&format!("needs {need}"));
}

/// Writes past the test harness, which hides the output of a test that does not fail.
pub(crate) fn report_skip(reason: &str) {
    std::io::stderr()
        .write_all(format!("SKIPPED: {reason}\n").as_bytes())
        .expect("a skipped test must not pass unseen");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_need_is_a_skip_and_a_failure_in_ci() {
        if std::env::var_os("IS_REPEATED").is_some() {
            crate::require!(Need::Program("sh"), Need::Program("no-such-program"));
            unreachable!("the test has continued");
        }
        let mut again = Command::new(std::env::current_exe().expect("our path"));
        again.arg("a_missing_need").env("IS_REPEATED", "1");
        let skipped = again.env_remove(STRICT).output().expect("it runs");
        assert!(skipped.status.success());
        assert_eq!(skipped.stderr, b"SKIPPED: needs no-such-program\n");
        let failed = again.env(STRICT, "1").output().expect("it runs");
        assert!(!failed.status.success());
        assert!(String::from_utf8_lossy(&failed.stdout).contains("this machine lacks"));
    }
}
