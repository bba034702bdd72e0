//! Opens whose name is a symbolic link. Knows nothing of the records.

use smb_backend::RelPath;
use smb_types::CreateOptions;

use super::Open;

/// The directory that an open watches: behind its path, if that ends at a symbolic link.
pub(crate) fn watched_path(open: &Open) -> RelPath {
    let target = open
        .optional_if_used()
        .and_then(|state| state.link_target.get().cloned());
    target.unwrap_or_else(|| open.path.read().clone())
}

/// Tells whether a CREATE opens a symbolic link to a directory as a junction. Listings for macOS
/// have no field for a reparse tag, so it sees none.
pub(crate) fn opens_junction(options: CreateOptions) -> bool {
    options.contains(CreateOptions::OPEN_REPARSE_POINT)
        && !options.intersects(CreateOptions::APPLE | CreateOptions::POSIX)
}

/// The directory behind the symbolic link that an open has as a junction.
pub(crate) fn junction_target(open: &Open) -> Option<&RelPath> {
    let target = open.optional_if_used()?.link_target.get();
    target.filter(|_| open.is_directory && opens_junction(open.create_options))
}
