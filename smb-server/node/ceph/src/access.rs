//! Which configuration and key reach Ceph: those of the managed storage, or else those in
//! `/etc/ceph`.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use admin_api::storage::{FENCE_MDS_CAPS, FENCE_MON_CAPS};
use holdfast_base::programs;
use parking_lot::Mutex;

use super::CephError;

/// The Ceph user of the fence. Without its keyring, Ceph's default user is taken.
const USER: &str = "holdfast-fence";
const KEYRING: &str = "/etc/ceph/ceph.client.holdfast-fence.keyring";
/// Longest run of one command; callers have shorter limits of their own.
pub(super) const COMMAND_MAX: Duration = Duration::from_mins(10);
/// How a child process of the node learns its access.
const VARIABLES: [&str; 3] = [
    "HOLDFAST_CEPH_CONF",
    "HOLDFAST_CEPH_USER",
    "HOLDFAST_CEPH_KEYRING",
];

static MANAGED: Mutex<Option<Access>> = Mutex::new(None);

/// A way to log on to Ceph. What is None has Ceph's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) conf: Option<PathBuf>,
    /// A user with its keyring.
    pub(super) key: Option<(String, PathBuf)>,
}

impl Access {
    pub(super) fn of_fence() -> Self {
        let key = || {
            Path::new(KEYRING)
                .exists()
                .then(|| (USER.to_owned(), KEYRING.into()))
        };
        MANAGED.lock().clone().unwrap_or_else(|| Self {
            conf: None,
            key: key(),
        })
    }

    pub(super) fn set_managed(access: Option<Self>) {
        *MANAGED.lock() = access;
    }

    /// The `ceph` program.
    pub(super) fn program(&self) -> Command {
        let mut command = Command::new("ceph");
        if let Some(conf) = &self.conf {
            command.arg("--conf").arg(conf);
        }
        if let Some((user, keyring)) = &self.key {
            command.args(["--id", user, "--keyring"]).arg(keyring);
        }
        command
    }

    /// The variables from which [`Self::of_parent`] reads it.
    pub(super) fn variables(self) -> impl Iterator<Item = (&'static str, OsString)> {
        let (user, keyring) = self.key.unwrap_or_default();
        VARIABLES.into_iter().zip([
            self.conf.unwrap_or_default().into(),
            user.into(),
            keyring.into(),
        ])
    }

    pub(super) fn of_parent() -> Self {
        let [conf, user, keyring] =
            VARIABLES.map(|name| std::env::var_os(name).filter(|it| !it.is_empty()));
        Self {
            conf: conf.map(Into::into),
            key: user
                .and_then(|user| user.into_string().ok())
                .zip(keyring.map(Into::into)),
        }
    }
}

/// Runs the `ceph` program.
pub(super) async fn run(access: &Access, words: &[String]) -> Result<String, CephError> {
    let mut command = access.program();
    command.args(["--connect-timeout", "5"]).args(words);
    programs::checked(&command, COMMAND_MAX)
        .await
        .map_err(CephError::Program)
}

/// How an operator gets a key that may evict.
#[must_use]
pub fn key_remedy() -> String {
    if Access::of_fence().conf.is_some() {
        return "install ceph-common on every node, and repair the keys with `holdfast storage renew NAME`".to_owned();
    }
    format!(
        "install ceph-common, run `ceph auth get-or-create client.{USER} mon '{FENCE_MON_CAPS}' mds '{FENCE_MDS_CAPS}' -o {KEYRING}` with an admin key, and copy that file to every node"
    )
}
