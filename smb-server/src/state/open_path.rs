//! The current name of an open's file. The records have it: any node may have renamed the file.

use smb_backend::RelPath;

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
