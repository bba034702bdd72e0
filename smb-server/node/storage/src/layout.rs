//! The CephFS layout of a new continuously available share.

use std::path::PathBuf;

use admin_api::printable::shell_word;
use holdfast_base::may_hang;
use persistence_model::ShareSettings;
use smb_backend::{DirectoryStriping, Striping};

/// Sets the layout of a share that becomes continuously available; returns a note about it.
pub async fn set_default(settings: &ShareSettings) -> Option<String> {
    let path = &settings.path;
    if !settings.ca || settings.read_only {
        return None;
    }
    let directory = PathBuf::from(path);
    let found = may_hang::briefly(move || smb_backend::stripe_directory(&directory)).await;
    let layout = Striping::FOR_DISKS;
    let command = format!(
        "setfattr -n ceph.dir.layout -v '{layout}' {}",
        shell_word(path)
    );
    let because = match found {
        Some(Ok(DirectoryStriping::Set)) => return Some(note_of_layout()),
        Some(Ok(DirectoryStriping::Kept(Striping::DEFAULT))) => {
            "the directory keeps its CephFS layout, which has small objects".to_owned()
        }
        Some(Ok(DirectoryStriping::Kept(kept))) if !kept.keeps_size() => {
            return Some(format!(
                "the directory has the CephFS layout {kept}, with which Ceph can append zeros to open files when a machine fails, so its files are read-only until `holdfast share restripe` has rewritten them; run: {command}"
            ));
        }
        Some(Ok(_)) => return None,
        Some(Err(error)) => format!("the CephFS layout could not be set ({error})"),
        None => "the file system has not answered, so no CephFS layout was set".to_owned(),
    };
    Some(format!(
        "{because}; large files will fail over slowly unless you run: {command}"
    ))
}

/// Gives a new share the layout of its managed storage, or else the default. Returns a note.
///
/// # Errors
/// The storage's data pool cannot be set, so the files would go to another pool.
pub async fn set_for_new_share(
    storage: Option<persistence_model::ManagedStorage>,
    settings: &ShareSettings,
) -> Result<Option<String>, smb_backend::BackendError> {
    if let Some(storage) =
        storage.filter(|it| !settings.read_only && (settings.ca || it.data_pool.is_some()))
    {
        let (path, is_for_disks) = (PathBuf::from(&settings.path), settings.ca);
        let set = may_hang::within(std::time::Duration::from_secs(30), move || {
            smb_backend::set_managed_layout(&path, storage.data_pool.as_deref(), is_for_disks)
        });
        let late = |error| smb_backend::BackendError::Io {
            op: "setting the layout",
            path: settings.path.clone(),
            source: std::io::Error::other(error),
        };
        if set.await.map_err(late)?? {
            return Ok(Some(note_of_layout()));
        }
    }
    Ok(set_default(settings).await)
}

fn note_of_layout() -> String {
    format!(
        "new files get the CephFS layout {}, so that large ones fail over quickly",
        Striping::FOR_DISKS
    )
}
