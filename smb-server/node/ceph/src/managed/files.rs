//! The files of each managed storage in the node's data directory. They are derived from the
//! records, and `/etc/ceph` is never read or changed.

use std::{
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use persistence_model::{CephKey, ManagedStorage};

use crate::access::Access;

const KINDS: [&str; 3] = ["keyring", "mounted", "conf"];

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
    let conf = format!(
        "# Written by Holdfast. Changes are overwritten.\n[global]\nfsid = {}\nmon_host = {}\nkeyring = \"{}\"\n",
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

/// Notes the client id and the [`identity`] of a mount that this node has made.
pub(super) fn note_mount(
    dir: &Path,
    name: &str,
    client: u64,
    storage: &ManagedStorage,
) -> io::Result<()> {
    replace(
        dir,
        &path(dir, name, "mounted"),
        &format!("{client} {}", identity(storage)),
    )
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
    let client = if *uses_kernel { "true" } else { "false acl" };
    format!("{mount_point} {fsid} {file_system} {path} {client}")
}

/// Tells whether an [`identity`] is that of a `ceph-fuse` without POSIX ACLs.
pub(super) fn ignores_acls(identity: &str) -> bool {
    identity.ends_with(" false")
}

/// What [`note_mount`] has written.
pub(super) fn own_mount(dir: &Path, name: &str) -> Option<(u64, String)> {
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
