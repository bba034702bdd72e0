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
        Some(Ok(DirectoryStriping::Set)) => {
            return Some(format!(
                "new files get the CephFS layout {layout}, so that large ones fail over quickly"
            ));
        }
        Some(Ok(DirectoryStriping::Kept(Striping::DEFAULT))) => {
            "the directory keeps its CephFS layout, which has small objects".to_owned()
        }
        Some(Ok(DirectoryStriping::Kept(kept))) if !kept.keeps_size() => {
            return Some(format!(
                "the directory has the CephFS layout {kept}, with which Ceph can append zeros to open files when a machine fails; run: {command}"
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
