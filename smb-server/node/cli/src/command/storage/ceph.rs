//! What `storage add` asks of Ceph. The administrator's key is used only here, by the `ceph`
//! program: it never reaches a node.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use admin_api::storage::{StorageAdd, StorageKey, StorageMount, key_type_problem, value_in};
use clap::Args;
use holdfast_base::{
    exit::{DATA, Failure, UNAVAILABLE},
    text_file,
};

use super::{ceph_output, users::User};
use crate::command::warn;

/// Where the `ceph` program looks first.
const ADMIN_KEYRING: &str = "/etc/ceph/ceph.client.admin.keyring";

/// The reasons are in docs/operations/cephfs.md.
const TUNING: [[&str; 3]; 3] = [
    ["mon", "paxos_propose_interval", "0.1"],
    ["mds", "mds_client_writeable_range_max_inc_objs", "32"],
    ["mds", "mds_max_file_recover", "1024"],
];

/// How Ceph is reached.
#[derive(Debug, Default, Args)]
pub struct CephArgs {
    /// A configuration that names Ceph's monitors. Default: /etc/ceph/ceph.conf
    #[arg(long, value_name = "FILE")]
    pub ceph_conf: Option<PathBuf>,
    /// The keyring of a Ceph administrator, used once to create two keys. Default: Ceph's
    #[arg(long, value_name = "FILE")]
    pub admin_keyring: Option<PathBuf>,
    /// That administrator. Default: admin
    #[arg(long, value_name = "NAME")]
    pub admin_user: Option<String>,
    /// Take the two keys from this file, which was made with the output of --print-commands
    #[arg(long, value_name = "FILE", conflicts_with_all = ["admin_keyring", "admin_user", "tune_ceph"])]
    pub keyring: Option<PathBuf>,
    /// Only print the commands with which Ceph's administrator makes the keys
    #[arg(long, conflicts_with = "tune_ceph")]
    pub print_commands: bool,
    /// Shorten failovers: set Ceph's paxos_propose_interval, mds_max_file_recover and
    /// mds_client_writeable_range_max_inc_objs, unless they are set
    #[arg(long)]
    pub tune_ceph: bool,
    /// A further RADOS namespace that the mounts may use; `NAME*` for all that begin with NAME
    #[arg(long, value_name = "NAME", value_parser = super::users::namespace)]
    pub namespace: Vec<String>,
    /// Let the fence run `ceph mds fail` for an MDS on a dead node's machine. Default: as before
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub allow_mds_fail: Option<bool>,
}

impl CephArgs {
    /// `user`: the one to log on as, instead of the administrator.
    fn run(&self, user: Option<&str>, words: &[&str]) -> Result<String, Failure> {
        let mut command = Command::new("ceph");
        let keyring = self.keyring.as_ref().or(self.admin_keyring.as_ref());
        for (option, path) in [("--conf", self.ceph_conf.as_ref()), ("--keyring", keyring)] {
            if let Some(path) = path {
                path.metadata()
                    .map_err(|error| Failure::file("read", path, &error))?;
                command.arg(option).arg(path);
            }
        }
        if let Some(user) = user.or(self.admin_user.as_deref()) {
            command.args(["--id", user.trim_start_matches("client.")]);
        }
        let output = command
            .args(["--connect-timeout", "20"])
            .args(words)
            .stdin(Stdio::null())
            .output();
        let output = output.map_err(|error| {
            Failure::new(
                UNAVAILABLE,
                format!("cannot run ceph: {error}; install ceph-common"),
            )
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let reason = errors
            .lines()
            .rfind(|line| !line.trim().is_empty())
            .unwrap_or_default();
        let keys =
            std::fs::read_to_string(keyring.map_or(Path::new(ADMIN_KEYRING), PathBuf::as_path));
        let remedy = keys
            .unwrap_or_default()
            .split("key = ")
            .skip(1)
            .find_map(key_type_problem);
        let remedy = remedy.unwrap_or("check --ceph-conf and the keyring; without an administrator's key, use --print-commands");
        Err(Failure::new(
            UNAVAILABLE,
            format!("`ceph {}` failed: {reason}; {remedy}", words.join(" ")),
        ))
    }

    /// The data directory of a subvolume, which is written as `[GROUP/]NAME`.
    pub(super) fn subvolume_path(&self, fs: &str, subvolume: &str) -> Result<String, Failure> {
        let names = subvolume.rsplitn(2, '/');
        self.run(
            None,
            &Vec::from_iter(["fs", "subvolume", "getpath", fs].into_iter().chain(names)),
        )
    }

    /// Checks the file system, and creates or reads the keys.
    pub(super) fn request(
        &self,
        name: &str,
        mount: StorageMount,
        of_mounts: &User,
        of_fence: &User,
    ) -> Result<StorageAdd, Failure> {
        let logon = self
            .keyring
            .as_ref()
            .map(|_| self.key(of_fence))
            .transpose()?;
        let logon = logon.as_ref().map(|key| key.user.as_str());
        let listed = self.run(logon, &["fs", "ls", "--format", "json"])?;
        ceph_output::check_file_system(&listed, &mount.cephfs, mount.data_pool.as_deref())
            .map_err(|wrong| Failure::new(DATA, wrong))?;
        let conf = self.run(logon, &["config", "generate-minimal-conf"])?;
        let setting = |key| {
            value_in(&conf, "global", key)
                .ok_or_else(|| Failure::new(UNAVAILABLE, format!("Ceph does not report its {key}")))
        };
        Ok(StorageAdd {
            name: name.to_owned(),
            mount,
            fsid: setting("fsid")?,
            monitors: setting("mon_host")?,
            mount_key: self.key(of_mounts)?,
            fence_key: self.key(of_fence)?,
            replace: false,
        })
    }

    /// Tells whether this command may create and delete keys.
    pub(super) const fn is_administrator(&self) -> bool {
        self.keyring.is_none() && !self.print_commands
    }

    fn read<T>(
        &self,
        words: &[&str],
        decode: impl FnOnce(&str) -> serde_json::Result<T>,
    ) -> Result<T, Failure> {
        let output = self.run(None, &[words, &["--format", "json"]].concat())?;
        decode(&output).map_err(|error| {
            let message = format!("unexpected output of `ceph {}`: {error}", words.join(" "));
            Failure::new(UNAVAILABLE, message)
        })
    }

    /// Carries `--tune-ceph` out. A value that Ceph's administrator has set stays.
    pub(super) fn tune(&self) -> Result<(), Failure> {
        if !self.tune_ceph {
            return Ok(());
        }
        let chosen = self.read(&["config", "dump"], ceph_output::options_in)?;
        for [daemon, name, value] in TUNING {
            if chosen.contains(name) {
                warn(&format!(
                    "{name} is set in Ceph, and stays; the shortest failovers need {value}"
                ));
            } else {
                self.run(None, &["config", "set", daemon, name, value])?;
            }
        }
        Ok(())
    }

    /// All users of the Ceph cluster.
    pub(super) fn users(&self) -> Result<BTreeSet<String>, Failure> {
        self.read(&["auth", "ls"], ceph_output::users_in)
    }

    /// The users that have mounted a file system.
    pub(super) fn users_of_mounts(&self, fs: &str) -> Result<BTreeSet<String>, Failure> {
        let words = ["tell", &format!("mds.{fs}:0"), "client", "ls"];
        self.read(&words, ceph_output::users_of_sessions)
    }

    pub(super) fn delete_user(&self, user: &str) -> Result<(), Failure> {
        self.run(None, &["auth", "rm", &format!("client.{user}")])
            .map(drop)
    }

    /// What a user may do at a service. Empty without an administrator's key, or without that user.
    pub(super) fn capabilities(&self, user: &str, service: &str) -> Result<String, Failure> {
        if !self.is_administrator() || !self.users()?.contains(user) {
            return Ok(String::new());
        }
        let decode = |got: &str| ceph_output::capabilities_in(got, service);
        self.read(&["auth", "get", &format!("client.{user}")], decode)
    }

    /// Reads a user's key from `--keyring`, or else creates the user or sets its capabilities.
    pub(super) fn key(&self, user: &User) -> Result<StorageKey, Failure> {
        let entity = user.entity();
        let secret = if let Some(file) = &self.keyring {
            let missing = || {
                Failure::new(
                    DATA,
                    format!(
                        "{} has no key for {entity}: make it with the output of --print-commands",
                        file.display()
                    ),
                )
            };
            value_in(&text_file::read_file(file)?, &entity, "key").ok_or_else(missing)?
        } else {
            let run = |verb| {
                self.run(
                    None,
                    &Vec::from_iter(
                        ["auth", verb, &entity].into_iter().chain(
                            user.capabilities
                                .iter()
                                .flat_map(|(service, allowed)| [service, allowed.as_str()]),
                        ),
                    ),
                )
            };
            // It is refused for a key that exists with other capabilities.
            let create = || run("get-or-create-key");
            create().or_else(|failure| run("caps").or(Err(failure)).and_then(|_| create()))?
        };
        Ok(StorageKey {
            user: user.name.clone(),
            secret,
        })
    }
}
