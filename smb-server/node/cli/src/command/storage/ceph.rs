//! What `storage add` asks of Ceph. The administrator's key is used only here, by the `ceph`
//! program: it never reaches a node.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use admin_api::{
    printable::shell_word,
    storage::{StorageAdd, StorageKey, StorageMount},
};
use clap::Args;
use holdfast_base::{
    exit::{DATA, Failure, UNAVAILABLE},
    text_file,
};

use super::ceph_output::{check_file_system, value_in};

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
    /// Shorten failovers: set Ceph's paxos_propose_interval, mds_max_file_recover and
    /// mds_client_writeable_range_max_inc_objs
    #[arg(long)]
    pub tune_ceph: bool,
}

/// A Ceph user with its capabilities.
pub(super) struct User {
    name: String,
    capabilities: Vec<String>,
}

/// The users of the mounts and of the fence.
pub(super) fn users(cluster: &str, name: &str, mount: &StorageMount) -> [User; 2] {
    let cluster = cluster
        .to_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let (fs, path) = (&mount.cephfs, mount.mounted_path().0);
    let user = |name, all: &[&str]| User {
        name,
        capabilities: all.iter().map(|it| (*it).to_owned()).collect(),
    };
    let (mon, mds, osd) = (
        format!("allow r fsname={fs}"),
        format!("allow rwps fsname={fs} path={path}"),
        format!("allow rw tag cephfs data={fs}"),
    );
    [
        user(
            format!("holdfast.{cluster}.{name}"),
            &["mon", &mon, "mds", &mds, "osd", &osd],
        ),
        user(
            format!("holdfast-fence.{cluster}"),
            &[
                "mon",
                "allow r, allow command \"osd blocklist\"",
                "mds",
                "allow *",
            ],
        ),
    ]
}

/// The commands with which Ceph's administrator makes `holdfast.conf` and `holdfast.keyring`.
pub(super) fn commands(users: &[User; 2]) -> Vec<String> {
    let create = |(user, redirect): (&User, &str)| {
        let pairs = user
            .capabilities
            .as_chunks()
            .0
            .iter()
            .map(|[service, allowed]| format!("{service} {}", shell_word(allowed)));
        format!(
            "ceph auth get-or-create client.{} {} {redirect}holdfast.keyring",
            user.name,
            Vec::from_iter(pairs).join(" ")
        )
    };
    let first = [
        "umask 077",
        "ceph config generate-minimal-conf >holdfast.conf",
    ]
    .map(str::to_owned);
    first
        .into_iter()
        .chain(users.iter().zip([">", ">>"]).map(create))
        .collect()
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
        let remedy = "check --ceph-conf and the keyring; without an administrator's key, use --print-commands";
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
        [of_mounts, of_fence]: [User; 2],
    ) -> Result<StorageAdd, Failure> {
        let logon = self
            .keyring
            .as_ref()
            .map(|_| self.key(&of_fence))
            .transpose()?;
        let logon = logon.as_ref().map(|key| key.user.as_str());
        let listed = self.run(logon, &["fs", "ls", "--format", "json"])?;
        check_file_system(&listed, &mount.cephfs, mount.data_pool.as_deref())
            .map_err(|wrong| Failure::new(DATA, wrong))?;
        let conf = self.run(logon, &["config", "generate-minimal-conf"])?;
        let setting = |key| {
            value_in(&conf, "global", key)
                .ok_or_else(|| Failure::new(UNAVAILABLE, format!("Ceph does not report its {key}")))
        };
        let request = StorageAdd {
            name: name.to_owned(),
            mount,
            fsid: setting("fsid")?,
            monitors: setting("mon_host")?,
            mount_key: self.key(&of_mounts)?,
            fence_key: self.key(&of_fence)?,
        };
        for [daemon, name, value] in TUNING.into_iter().filter(|_| self.tune_ceph) {
            self.run(None, &["config", "set", daemon, name, value])?;
        }
        Ok(request)
    }

    fn key(&self, user: &User) -> Result<StorageKey, Failure> {
        let entity = format!("client.{}", user.name);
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
                        ["auth", verb, &entity]
                            .into_iter()
                            .chain(user.capabilities.iter().map(String::as_str)),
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
