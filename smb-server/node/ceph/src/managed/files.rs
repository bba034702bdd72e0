//! The files of each managed storage in the node's data directory. They are derived from the
//! records, and `/etc/ceph` is never read or changed.

use std::{
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use persistence_model::{CephKey, ManagedStorage};

use crate::access::Access;

const KINDS: [&str; 4] = ["keyring", "mounted", "options", "conf"];

pub(crate) fn path(dir: &Path, name: &str, kind: &str) -> PathBuf {
    dir.join(format!("{name}.{kind}"))
}

pub(crate) fn access(dir: &Path, name: &str, key: &CephKey) -> Access {
    Access {
        conf: Some(path(dir, name, "conf")),
        key: Some((key.user.clone(), path(dir, name, "keyring"))),
    }
}

/// Writes the configuration and the keyring, which only the node's user can read.
pub(crate) fn write(dir: &Path, name: &str, storage: &ManagedStorage) -> io::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)?;
    let entry = |key: &CephKey| format!("[client.{}]\nkey = {}\n", key.user, key.secret);
    let keyring = path(dir, name, "keyring");
    // A failover journal relies on reads at the primary OSD.
    let conf = format!(
        "# Written by Holdfast. Changes are overwritten.\n[global]\nfsid = {}\nmon_host = {}\nkeyring = \"{}\"\nrados_replica_read_policy = default\n",
        storage.fsid,
        storage.monitors,
        keyring.display()
    );
    replace(dir, &path(dir, name, "conf"), &conf)?;
    replace(
        dir,
        &keyring,
        &(entry(&storage.mount_key) + &entry(&storage.fence_key)),
    )
}

fn replace(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

/// Notes the client id, the [`identity`], the options and the key of a mount that this node has made.
pub(super) fn note_mount(
    dir: &Path,
    name: &str,
    client: u64,
    storage: &ManagedStorage,
    options: &str,
) -> io::Result<()> {
    let lines = option_lines(client, storage, options);
    replace(dir, &path(dir, name, "options"), &lines.join("\n"))?;
    let mounted = format!("{client} {}", identity(storage));
    replace(dir, &path(dir, name, "mounted"), &mounted)
}

fn option_lines(client: u64, storage: &ManagedStorage, options: &str) -> [String; 2] {
    let CephKey { user, secret } = &storage.mount_key;
    [format!("{client} {options}"), format!("{user} {secret}")]
}

/// Tells whether the mount with this client id was made with these options, and with the present key.
pub(super) fn compare_mount(
    dir: &Path,
    name: &str,
    client: u64,
    storage: &ManagedStorage,
    options: &str,
) -> [bool; 2] {
    let noted = std::fs::read_to_string(path(dir, name, "options")).unwrap_or_default();
    option_lines(client, storage, options).map(|wanted| noted.lines().any(|line| line == wanted))
}

/// The mount point, followed by what is mounted there.
pub(super) fn identity(storage: &ManagedStorage) -> String {
    let ManagedStorage {
        mount_point,
        fsid,
        file_system,
        path,
        uses_kernel,
        ..
    } = storage;
    format!("{mount_point} {fsid} {file_system} {path} {uses_kernel}")
}

/// What [`note_mount`] has written.
pub(crate) fn own_mount(dir: &Path, name: &str) -> Option<(u64, String)> {
    let text = std::fs::read_to_string(path(dir, name, "mounted")).ok()?;
    let (client, identity) = text.split_once(' ')?;
    Some((client.parse().ok()?, identity.to_owned()))
}

/// The storages that have files.
pub(crate) fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            Some(
                entry
                    .file_name()
                    .to_str()?
                    .strip_suffix(".conf")?
                    .to_owned(),
            )
        })
        .collect()
}

pub(super) fn remove(dir: &Path, name: &str) -> io::Result<()> {
    let all = KINDS.map(|kind| path(dir, name, kind));
    all.iter()
        .filter(|path| path.exists())
        .try_for_each(std::fs::remove_file)
}
