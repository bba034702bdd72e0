//! Opens whose name is a symbolic link. Knows nothing of the records.
//!
//! The open of a junction holds the link itself, so no request through it reaches the target.

use smb_backend::{BackendFile, FileKind, Metadata, RelPath};
use smb_types::{CreateOptions, FileAttributes};

use super::Open;

/// The directory that an open watches: behind its path, if that ends at a symbolic link. A junction
/// has no entries, and watches a path at which nothing changes.
pub(crate) fn watched_path(open: &Open) -> RelPath {
    if is_junction(open) {
        return RelPath::set_aside(open.open_id.0);
    }
    let target = open
        .optional_if_used()
        .and_then(|state| state.link_target.get().cloned());
    target.unwrap_or_else(|| open.path.read().clone())
}

/// Tells whether a CREATE asks for a symbolic link to a directory as a junction. Listings for macOS
/// have no field for a reparse tag, so it sees none.
pub(crate) fn opens_junction(options: CreateOptions) -> bool {
    options.contains(CreateOptions::OPEN_REPARSE_POINT)
        && !options.intersects(CreateOptions::APPLE | CreateOptions::POSIX)
}

/// Tells whether an open holds a symbolic link as a junction.
pub(crate) fn is_junction(open: &Open) -> bool {
    (open.below()).is_ok_and(|file| holds_link(open.is_directory, &**file))
}

/// Tells whether the file of an open is a symbolic link that its client sees as a directory.
pub(crate) fn holds_link(is_directory: bool, file: &dyn BackendFile) -> bool {
    is_directory && file.kind() == FileKind::File
}

/// Shows a symbolic link as an empty directory with a reparse point. It keeps the mode of a link.
pub(crate) fn show_as_junction(link: &mut Metadata) {
    link.kind = FileKind::Directory;
    link.attributes |= FileAttributes::DIRECTORY;
    (link.size, link.allocation, link.links) = (0, 0, 1);
}
