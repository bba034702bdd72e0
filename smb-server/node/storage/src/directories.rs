//! Directories that become shares: their marker and volume id, and whether other nodes see them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use holdfast_base::{
    may_hang,
    peers::{self, PeerCall},
};
use persistence::Store;
use persistence_model::{Node, NodeId, ShareSettings, Volume};
use serde::{Deserialize, Serialize};
use smb_backend::BackendError;
use smb_types::Guid;

/// Timeout for another node's answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(6);

/// A directory as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DirectoryView {
    /// UUID of its marker.
    pub marker: Option<Guid>,
    /// Volume id, if the node has assigned one to the file system.
    pub volume: Option<u64>,
    /// Why it cannot be used.
    pub problem: Option<String>,
}

/// Inspects a directory of this node.
pub async fn inspect(path: String) -> DirectoryView {
    let inspected = may_hang::briefly(move || smb_backend::inspect_root(Path::new(&path))).await;
    match inspected {
        Some(Ok(root)) => DirectoryView {
            marker: root.marker,
            volume: root.volume,
            problem: None,
        },
        Some(Err(error)) => DirectoryView {
            problem: Some(error.to_string()),
            ..DirectoryView::default()
        },
        None => DirectoryView {
            problem: Some("the file system does not answer".to_owned()),
            ..DirectoryView::default()
        },
    }
}

/// The directory at this path as all other nodes see it that should.
pub async fn ask_peers(store: &Store, path: &str) -> Vec<(NodeId, DirectoryView)> {
    let own = store.node();
    let nodes: Vec<NodeId> = store.with_state(|state| {
        state
            .nodes()
            .filter(|node| state.should_see(node, path) && node.id != own)
            .map(|node: &Node| node.id)
            .collect()
    });
    let asked = nodes.into_iter().map(|node| async move {
        let request = InspectDirectory {
            path: path.to_owned(),
        };
        let view = peers::ask(store, node, &request, PEER_TIMEOUT).await;
        (
            node,
            view.unwrap_or_else(|error| DirectoryView {
                problem: Some(error.to_string()),
                ..DirectoryView::default()
            }),
        )
    });
    join_all(asked).await
}

/// Refuses a directory through which clients could change snapshots or the server's own data.
pub fn check_not_reserved(directory: &Path) -> Result<(), DirectoryError> {
    smb_backend::reserved_name_above(directory).map_or(Ok(()), |name| {
        Err(DirectoryError::Reserved(directory.into(), name.to_owned()))
    })
}

/// Creates the marker of a new share's directory, if there is none, and determines its volume id.
///
/// `wanted` is the UUID for a new marker, `shares` the other shares served at this node, `known`
/// the volume id that another node has assigned to the file system.
///
/// # Errors
/// A message for the operator.
pub fn identify_volume(
    directory: &Path,
    wanted: Guid,
    shares: &[ShareSettings],
    known: Option<u64>,
) -> Result<Volume, DirectoryError> {
    let failed = |error: BackendError| match error {
        BackendError::ReadOnly { .. } => DirectoryError::ReadOnly(directory.into()),
        error => DirectoryError::Storage(directory.into(), error),
    };
    check_not_reserved(directory)?;
    let mut marker = smb_backend::ensure_marker(directory, wanted).map_err(failed)?;
    if marker.is_zero() {
        let name = directory.join(smb_backend::name::MARKER);
        return Err(DirectoryError::CorruptMarker(name));
    }
    let (mut same, mut is_copy) = (None, false);
    let with_marker = shares.iter().filter(|share| share.volume.marker == marker);
    for share in with_marker.filter(is_there) {
        match smb_backend::is_same_directory(directory, Path::new(&share.path)).map_err(failed)? {
            true => same = Some(share.volume.id),
            false => is_copy = true,
        }
    }
    if is_copy && same.is_none() {
        // A snapshot or copy that contains the marker of its origin.
        marker = if marker == wanted {
            new_marker()
        } else {
            wanted
        };
        smb_backend::replace_marker(directory, marker).map_err(failed)?;
    }
    let assigned = || {
        let volume = smb_backend::inspect_volume(directory).ok()?;
        // Through an outer share, any node may give out keys on this file system at any moment.
        let is_nested = shares.iter().any(|it| directory.starts_with(&it.path));
        (volume.root.volume).or_else(|| is_nested.then(|| volume.file_system.id()))
    };
    let id = same
        .or_else(|| id_of_neighbour(directory, shares))
        .or_else(assigned)
        .or(known)
        .unwrap_or_else(|| smb_backend::volume_of_marker(marker));
    Ok(Volume { marker, id })
}

/// The volume id of a share on the same file system as a directory.
pub fn id_of_neighbour(directory: &Path, shares: &[ShareSettings]) -> Option<u64> {
    let on_it = |share: &&ShareSettings| {
        smb_backend::is_same_volume(directory, Path::new(&share.path)).unwrap_or(false)
    };
    let neighbour = shares.iter().filter(on_it).find(is_there);
    neighbour.map(|share| share.volume.id)
}

/// The path of an unmounted share leads to an unrelated file system.
fn is_there(share: &&ShareSettings) -> bool {
    let root = smb_backend::inspect_root(Path::new(&share.path));
    root.is_ok_and(|root| root.marker == Some(share.volume.marker))
}

/// A random UUID.
pub fn new_marker() -> Guid {
    Guid(*uuid::Uuid::new_v4().as_bytes())
}

/// [`identify_volume`] on its own thread.
pub async fn identify_on_thread(
    path: &str,
    wanted: Guid,
    shares: Vec<ShareSettings>,
    others: &[(NodeId, DirectoryView)],
) -> Result<Volume, DirectoryError> {
    let known = others.iter().find_map(|(_, view)| view.volume);
    let directory: Arc<Path> = Path::new(path).into();
    let done = may_hang::briefly(move || identify_volume(&directory, wanted, &shares, known)).await;
    done.unwrap_or_else(|| Err(DirectoryError::Hung(path.into())))
}

/// Inspects the directory at a share's path.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectDirectory {
    /// The absolute path.
    pub path: String,
}

impl PeerCall for InspectDirectory {
    const NAME: &str = "directory";
    type Reply = DirectoryView;
}

/// Why a directory cannot become a share.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// It is below a directory with this reserved name.
    #[error(
        "{0} cannot be shared: {1} is reserved for snapshots or the server's own data; share a copy of it, or use Previous Versions"
    )]
    Reserved(PathBuf, String),
    /// Its marker cannot be created.
    #[error(
        "{0} is read-only and has no share marker: mount it read-write, add the share, and mount it read-only again"
    )]
    ReadOnly(PathBuf),
    /// The storage has failed.
    #[error("{0} cannot be marked as a share: {1}")]
    Storage(PathBuf, BackendError),
    /// This marker cannot be read.
    #[error("{0} is corrupt: delete it if the directory belongs to no other share")]
    CorruptMarker(PathBuf),
    /// The storage hangs.
    #[error("{0}: the file system does not answer")]
    Hung(PathBuf),
    /// The check was not made.
    #[error(transparent)]
    NotChecked(#[from] may_hang::NoResult),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(path: &Path, volume: Volume) -> ShareSettings {
        ShareSettings {
            path: path.to_str().unwrap().to_owned(),
            volume,
            ..ShareSettings::default()
        }
    }

    #[test]
    fn shares_of_one_file_system_have_one_volume() {
        // Another test gives the temporary directory's file system its id for the whole process.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let (outer, inner, copy) = (
            dir.path().join("outer"),
            dir.path().join("outer/inner"),
            dir.path().join("copy"),
        );
        std::fs::create_dir_all(&inner).unwrap();
        std::fs::create_dir(&copy).unwrap();
        let first = identify_volume(&outer, new_marker(), &[], None).unwrap();
        assert_eq!(first.id, smb_backend::volume_of_marker(first.marker));
        let shares = [settings(&outer, first)];
        let second = identify_volume(&inner, new_marker(), &shares, None).unwrap();
        assert_eq!(second.id, first.id);
        assert_ne!(second.marker, first.marker);
        assert_eq!(
            identify_volume(&outer, new_marker(), &shares, None).unwrap(),
            first,
            "two shares of one directory"
        );
        // A copy that includes the marker.
        std::fs::copy(
            outer.join(smb_backend::name::MARKER),
            copy.join(smb_backend::name::MARKER),
        )
        .unwrap();
        let third = identify_volume(&copy, new_marker(), &shares, None).unwrap();
        assert!(
            third.marker != first.marker && third.id == first.id,
            "{third:?}"
        );
        // A moved directory keeps its marker.
        assert_eq!(
            identify_volume(
                &copy,
                new_marker(),
                &[settings(&dir.path().join("gone"), third)],
                Some(7)
            )
            .unwrap()
            .marker,
            third.marker
        );
    }

    #[test]
    fn a_damaged_marker_is_named() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(smb_backend::name::MARKER), "what\n").unwrap();
        let error = identify_volume(dir.path(), new_marker(), &[], None)
            .unwrap_err()
            .to_string();
        assert!(error.contains(".holdfast-volume is corrupt"), "{error}");
    }
}
