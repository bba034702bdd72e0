//! Who this node is: files in the data directory that `init` and `join` write and `serve` reads.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use persistence::{ClusterCa, Keeper, NodeIdentity, PkiError};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::server_certificates::ServerCertificates;
use crate::{
    data::data_dir::{self, Draft},
    exit::{CANNOT_CREATE, DATA, Failure, IO, NO_INPUT},
};

/// Folder of the records in the data directory.
pub const RECORDS: &str = "records";
/// Who the node is. Without this file it is none.
pub(crate) const IDENTITY: &str = "identity.toml";
/// The key of the cluster's authority, where a node holds it.
pub(crate) const AUTHORITY: &str = "authority.toml";
const NEXT_AUTHORITY: &str = "authority.next.toml";
const OLD_AUTHORITY: &str = "authority.old.toml";

/// A file of keys, which its own signatures prove intact.
trait Keys: Serialize + DeserializeOwned {
    /// What to do if the file is corrupt.
    const REMEDY: &str;

    fn verify(&self) -> Result<(), PkiError>;
}

impl Keys for NodeIdentity {
    const REMEDY: &str =
        "run `holdfast store certificate` on the data directory to issue a new one";

    fn verify(&self) -> Result<(), PkiError> {
        self.verify()
    }
}

impl Keys for ClusterCa {
    const REMEDY: &str = "move it away: a node copies the CA key from another member, or gets it \
        from an intact export with `holdfast authority import`";

    fn verify(&self) -> Result<(), PkiError> {
        self.verify()
    }
}

/// The node's identity.
///
/// # Errors
/// The node has none yet, or the file is damaged.
pub fn load(data_dir: &Path) -> Result<NodeIdentity, Failure> {
    let path = data_dir.join(IDENTITY);
    if !path.exists() {
        check_not_lost(data_dir)?;
        let message = format!(
            "{} does not exist: run `holdfast init` (new cluster) or `holdfast join` (existing one) first",
            path.display()
        );
        return Err(Failure::new(NO_INPUT, message));
    }
    read(&path)
}

/// Tells whether the node belongs to a cluster already.
#[must_use]
pub fn exists(data_dir: &Path) -> bool {
    data_dir.join(IDENTITY).exists()
}

/// Tells a node that never was from one whose identity is gone.
///
/// # Errors
/// There are records, and nothing says whose they are.
pub fn check_not_lost(data_dir: &Path) -> Result<(), Failure> {
    if exists(data_dir) || !data_dir.join(RECORDS).is_dir() || Draft::is_left_in(data_dir) {
        return Ok(());
    }
    let (dir, identity) = (data_dir.display(), data_dir.join(IDENTITY));
    Err(Failure::new(
        NO_INPUT,
        format!(
            "{} is missing, but {dir} holds a node's database: restore the file from a copy. If it is lost, run `holdfast node replace` on another node, and join this machine again with an empty data_dir",
            identity.display()
        ),
    ))
}

/// The cluster's authority, on nodes that hold it.
///
/// # Errors
/// The file is damaged.
pub fn load_authority(data_dir: &Path) -> Result<Option<ClusterCa>, Failure> {
    let path = data_dir.join(AUTHORITY);
    if path.exists() {
        read(&path).map(Some)
    } else {
        Ok(None)
    }
}

/// Checks the CA keys of a node that starts. One of another cluster is set aside, so that the node
/// fetches its own from another member.
///
/// # Errors
/// A file is corrupt, or cannot be read or renamed.
pub fn check_authorities(data_dir: &Path, cluster: Uuid) -> Result<(), Failure> {
    for path in [AUTHORITY, NEXT_AUTHORITY].map(|name| data_dir.join(name)) {
        if path.exists() && read::<ClusterCa>(&path)?.cluster != cluster {
            let aside = path.with_extension("foreign");
            std::fs::rename(&path, &aside).map_err(|e| Failure::file("set aside", &path, &e))?;
            tracing::warn!(file = %aside.display(), "the CA key of another cluster was set aside: \
                this node copies its own from another member");
        }
    }
    Ok(())
}

/// Keeps the identity.
///
/// # Errors
/// The disk.
pub fn save(data_dir: &Path, identity: &NodeIdentity) -> Result<(), Failure> {
    write(&data_dir.join(IDENTITY), identity, Owner::OfTheDirectory)
}

/// Keeps the authority.
///
/// # Errors
/// The disk.
pub fn save_authority(data_dir: &Path, authority: &ClusterCa) -> Result<(), Failure> {
    write(&data_dir.join(AUTHORITY), authority, Owner::OfTheDirectory)
}

/// Keeps a copy of the authority somewhere else, readable by its owner only.
///
/// # Errors
/// The disk, or the file exists.
pub fn export_authority(to: &Path, authority: &ClusterCa) -> Result<(), Failure> {
    if to.exists() {
        return Err(Failure::new(
            CANNOT_CREATE,
            format!("{} exists; specify another file", to.display()),
        ));
    }
    write(to, authority, Owner::Myself)
}

/// Reads such a copy.
///
/// # Errors
/// The file is missing, or is no authority.
pub fn import_authority(from: &Path) -> Result<ClusterCa, Failure> {
    read(from)
}

/// The files of a node's data directory, for a node that runs.
pub struct Files {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Certificates of the admin port, updated with the identity.
    pub shown: Option<Arc<ServerCertificates>>,
}

/// Held while the next authority becomes the present one.
static PROMOTION: Mutex<()> = Mutex::new(());

impl Keeper for Files {
    fn save_identity(&self, identity: &NodeIdentity) -> Result<(), String> {
        save(&self.data_dir, identity).map_err(|failure| failure.message)?;
        self.shown
            .as_ref()
            .map_or(Ok(()), |shown| shown.replace(identity))
    }

    fn authority(&self) -> Result<Option<ClusterCa>, String> {
        load_authority(&self.data_dir).map_err(|failure| failure.message)
    }

    fn next_authority(&self) -> Result<Option<ClusterCa>, String> {
        let path = self.data_dir.join(NEXT_AUTHORITY);
        if path.exists() {
            read(&path).map(Some).map_err(|failure| failure.message)
        } else {
            Ok(None)
        }
    }

    fn save_next_authority(&self, next: &ClusterCa) -> Result<(), String> {
        let path = self.data_dir.join(NEXT_AUTHORITY);
        write(&path, next, Owner::OfTheDirectory).map_err(|failure| failure.message)
    }

    fn promote_next_authority(&self) -> Result<(), String> {
        let path = |name: &str| self.data_dir.join(name);
        let rename = |from: &str, to: &str| {
            let renamed = std::fs::rename(path(from), path(to))
                .and_then(|()| std::fs::File::open(&self.data_dir)?.sync_all());
            renamed.map_err(|e| Failure::file("write", &path(to), &e).message)
        };
        // The renewal and the round that looks after a renewal may both come here: the second finds
        // it done.
        let _one_at_a_time = PROMOTION.lock();
        if !path(NEXT_AUTHORITY).exists() && path(AUTHORITY).exists() {
            return Ok(());
        }
        // After a crash in between there is a next one still, and it is promoted again.
        if path(AUTHORITY).exists() {
            rename(AUTHORITY, OLD_AUTHORITY)?;
        }
        rename(NEXT_AUTHORITY, AUTHORITY)
    }
}

/// How much room is left on the disk of the data directory: free and all, in bytes.
///
/// # Errors
/// The disk does not say.
pub fn room(data_dir: &Path) -> Result<(u64, u64), Failure> {
    let stat = rustix::fs::statvfs(data_dir).map_err(|e| {
        Failure::new(
            IO,
            format!("cannot read the disk space of {}: {e}", data_dir.display()),
        )
    })?;
    Ok((
        stat.f_bavail.saturating_mul(stat.f_frsize),
        stat.f_blocks.saturating_mul(stat.f_frsize),
    ))
}

fn read<T: Keys>(path: &Path) -> Result<T, Failure> {
    let corrupt = |because: &str| {
        let message = format!("{} is corrupt: {because}; {}", path.display(), T::REMEDY);
        Failure::new(DATA, message)
    };
    let bytes = std::fs::read(path).map_err(|e| Failure::file("read", path, &e))?;
    let text = String::from_utf8(bytes).map_err(|_| corrupt("it is not UTF-8"))?;
    // Without the line that the parser would quote: it may be part of a private key.
    let keys: T = toml::from_str(&text).map_err(|e| corrupt(e.message()))?;
    keys.verify().map_err(|e| corrupt(&e.to_string()))?;
    Ok(keys)
}

/// To whom a new file belongs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// Who runs the command.
    Myself,
    /// Who runs the node, also when root runs the command.
    OfTheDirectory,
}

fn write<T: Keys>(path: &Path, value: &T, owner: Owner) -> Result<(), Failure> {
    // A peer's corrupt copy must not keep this node from starting.
    let refused = |e| Failure::new(DATA, format!("{} was not written: {e}", path.display()));
    value.verify().map_err(refused)?;
    let text = toml::to_string(value).map_err(|e| Failure::new(DATA, e.to_string()))?;
    write_private(path, text.as_bytes(), owner)
}

/// Writes whole or not at all, synced, readable by its owner only.
fn write_private(path: &Path, bytes: &[u8], owner: Owner) -> Result<(), Failure> {
    let staged = path.with_extension("new");
    let io = |e: std::io::Error| Failure::file("write", path, &e);
    let mut file = data_dir::create_private(&staged).map_err(io)?;
    let directory = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    if owner == Owner::OfTheDirectory {
        data_dir::give_to_owner_of(directory, &file).map_err(io)?;
    }
    file.write_all(bytes)
        .and_then(|()| file.sync_all())
        .map_err(io)?;
    std::fs::rename(&staged, path).map_err(io)?;
    std::fs::File::open(directory)
        .and_then(|d| d.sync_all())
        .map_err(io)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_and_authority_come_back() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path()).unwrap_err().code, NO_INPUT);
        let authority = ClusterCa::create().unwrap();
        let identity = authority.issue(3).unwrap();
        save(dir.path(), &identity).unwrap();
        save_authority(dir.path(), &authority).unwrap();
        let loaded = load(dir.path()).unwrap();
        assert_eq!(
            (loaded.node_id, loaded.cluster, &loaded.key_pem),
            (3, identity.cluster, &identity.key_pem)
        );
        assert_eq!(
            load_authority(dir.path()).unwrap().unwrap().key_pem,
            authority.key_pem
        );
        let text = std::fs::read_to_string(dir.path().join(IDENTITY)).unwrap();
        let other_node = text.replace("node_id = 3", "node_id = 2");
        let broken_line = text.replace("PRIVATE KEY-----\n", "PRIVATE KEY-----\n\u{7}");
        for corrupt in [
            &b"node_id = "[..],
            b"\xff",
            other_node.as_bytes(),
            broken_line.as_bytes(),
        ] {
            std::fs::write(dir.path().join(IDENTITY), corrupt).unwrap();
            let Failure { code, message } = load(dir.path()).unwrap_err();
            assert!(
                code == DATA && message.contains("store certificate"),
                "{message}"
            );
            let mut key = loaded.key_pem.lines();
            assert!(!key.any(|line| message.contains(line)), "{message}");
        }
    }

    /// Root imports an authority, and the node runs as a user of its own.
    #[test]
    fn the_nodes_user_can_read_what_root_saves() {
        use std::os::unix::fs::{MetadataExt as _, chown};
        lab::require!(lab::Need::Root);
        let dir = tempfile::tempdir().unwrap();
        chown(dir.path(), Some(65534), Some(65534)).unwrap();
        let authority = ClusterCa::create().unwrap();
        save_authority(dir.path(), &authority).unwrap();
        save(dir.path(), &authority.issue(1).unwrap()).unwrap();
        export_authority(&dir.path().join("copy"), &authority).unwrap();
        let owner = |name| std::fs::metadata(dir.path().join(name)).unwrap().uid();
        assert_eq!((owner(AUTHORITY), owner(IDENTITY)), (65534, 65534));
        assert_eq!(owner("copy"), 0, "a copy is for root");
    }

    #[test]
    fn records_without_an_identity_are_no_new_node() {
        let dir = tempfile::tempdir().unwrap();
        assert!(
            load(dir.path())
                .unwrap_err()
                .message
                .contains("holdfast init")
        );
        std::fs::create_dir(dir.path().join(RECORDS)).unwrap();
        for refused in [load(dir.path()).map(drop), check_not_lost(dir.path())] {
            let failure = refused.unwrap_err();
            assert!(
                failure.code == NO_INPUT && failure.message.contains("restore the file"),
                "{failure}"
            );
        }
        save(dir.path(), &ClusterCa::create().unwrap().issue(3).unwrap()).unwrap();
        check_not_lost(dir.path()).unwrap();
    }

    #[test]
    fn the_next_authority_takes_the_others_place() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files {
            data_dir: dir.path().to_owned(),
            shown: None,
        };
        assert!(files.authority().unwrap().is_none() && files.next_authority().unwrap().is_none());
        let old = ClusterCa::create().unwrap();
        let new = old.successor().unwrap();
        save_authority(dir.path(), &old).unwrap();
        files.save_next_authority(&new).unwrap();
        assert_eq!(files.authority().unwrap().unwrap().key_pem, old.key_pem);
        files.promote_next_authority().unwrap();
        assert_eq!(files.authority().unwrap().unwrap().key_pem, new.key_pem);
        files
            .promote_next_authority()
            .expect("said twice, it is done once");
        assert_eq!(files.authority().unwrap().unwrap().key_pem, new.key_pem);
        assert!(files.next_authority().unwrap().is_none());
        let copy = dir.path().join("copy");
        export_authority(&copy, &new).unwrap();
        assert_eq!(
            export_authority(&copy, &new).unwrap_err().code,
            CANNOT_CREATE,
            "nothing is overwritten"
        );
        assert_eq!(import_authority(&copy).unwrap().key_pem, new.key_pem);
        assert!(room(dir.path()).unwrap().1 > 0);
    }

    #[test]
    fn a_renewed_certificate_is_kept_and_shown() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let old = ClusterCa::create().unwrap();
        let new = old.successor().unwrap();
        let shown = ServerCertificates::new(&old.issue(1).unwrap(), None).unwrap();
        let files = Files {
            data_dir: dir.path().to_owned(),
            shown: Some(Arc::clone(&shown)),
        };
        files.save_identity(&new.issue(1).unwrap()).unwrap();
        assert_eq!(shown.trusted().0, [new.certificate_pem]);
        let mode = std::fs::metadata(dir.path().join(IDENTITY))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "others must not read it");
    }
}
