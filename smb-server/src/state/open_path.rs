//! The current name of an open's file. The records have it: any node may have renamed the file.

use smb_backend::RelPath;
use smb_types::CreateOptions;

use super::{Open, Server};
use crate::store::StoreExt as _;

/// Splits the path of a record, `directory\file:stream`.
pub(crate) fn split_recorded(path: &str) -> Option<(RelPath, Option<String>)> {
    let (path, stream) = path.split_once(':').map_or((path, None), |(path, stream)| {
        (path, Some(stream.to_owned()))
    });
    Some((
        RelPath::parse_recorded(&path.replace('/', "\\")).ok()?,
        stream,
    ))
}

/// Where the open's file is now: another open, on this or another node, may have renamed it or a
/// directory above it.
pub(crate) fn current_path(server: &Server, open: &Open) -> RelPath {
    let known = open.path.read().clone();
    let recorded = server.store.with_state(|state| {
        let record = state.open(open.open_id)?;
        let is_known = open.stream.is_none() && same_path(&record.path, known.as_str());
        (!is_known).then(|| record.path.clone())
    });
    if let Some((path, _)) = recorded.and_then(|path| split_recorded(&path)) {
        let path = path.looked_up_like(&known);
        *open.path.write() = path.clone();
        return path;
    }
    known
}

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

/// What the open's stream is called now: it may have been renamed, too.
pub(crate) fn current_stream(server: &Server, open: &Open) -> Option<String> {
    let opened_as = open.stream.clone()?;
    let record = server
        .store
        .with_state(|state| state.open(open.open_id).map(|record| record.path.clone()));
    record
        .and_then(|path| split_recorded(&path)?.1)
        .or(Some(opened_as))
}

fn same_path(record: &str, known: &str) -> bool {
    record.len() == known.len()
        && record
            .bytes()
            .zip(known.bytes())
            .all(|(a, b)| a == b || (a == b'\\' && b == b'/'))
}
