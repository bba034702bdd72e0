//! Which configuration and key reach Ceph: those of the managed storage, or else those in
//! `/etc/ceph`.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
};

use parking_lot::Mutex;

use super::ceph::{KEYRING, USER};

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
