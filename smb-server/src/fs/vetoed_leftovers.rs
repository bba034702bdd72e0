//! A folder that holds only vetoed files looks empty. Clients can delete it if those files are the
//! folder settings of Finder or Explorer. Any other vetoed name may be valuable, and keeps its
//! folder. All calls block.

use smb_backend::{Backend, BackendError, FileKey, OpenHow, RelPath, Want, name::eq_ignore_case};

use crate::{
    state::{Server, Share},
    store::StoreExt as _,
};

const FOLDER_SETTINGS: [&str; 6] = [
    ".DS_Store",
    ".localized",
    ".apdisk",
    "Thumbs.db",
    "ehthumbs.db",
    "desktop.ini",
];
/// Begins the name of an AppleDouble file. The file that it describes is gone from such a folder.
const APPLE_DOUBLE: &str = "._";

fn is_disposable(name: &str) -> bool {
    name.starts_with(APPLE_DOUBLE) || FOLDER_SETTINGS.iter().any(|it| eq_ignore_case(it, name))
}

/// The files of a directory, if it lists nothing but disposable vetoed files. Else none. A file
/// that is open through another share is not disposable.
pub(crate) fn find(
    server: &Server,
    share: &Share,
    backend: &dyn Backend,
    directory: &RelPath,
) -> Result<Vec<(RelPath, FileKey)>, BackendError> {
    let veto = &share.features().veto;
    if veto.is_empty() {
        return Ok(Vec::new());
    }
    let opened = backend.open(directory, &OpenHow::existing(Want::READ))?;
    let names = opened.file.names()?;
    // The deletion of a link to a directory leaves the directory as it is.
    if !(names.iter()).all(|name| veto.matches(name) && is_disposable(name))
        || backend.has_symlink(&super::recycle::real_path(backend, &opened.path)?)
        || opened.file.count_entries()? != names.len()
    {
        return Ok(Vec::new());
    }
    let mut files = Vec::new();
    for name in &names {
        let Some(entry) = opened.file.entry_no_follow(name, true)? else {
            continue;
        };
        let key = share.file_key(entry.metadata.key);
        let is_open = server.store.with_state(|state| state.has_record_of(key));
        let is_file = !entry.metadata.is_directory() && !entry.metadata.is_symlink();
        match opened.path.join(name) {
            Ok(path) if is_file && !is_open => files.push((path, entry.metadata.key)),
            _ => return Ok(Vec::new()),
        }
    }
    Ok(files)
}
