//! Queues changes at one open that watches: by its filter, its user's rights and its buffer.

use smb_backend::RelPath;
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};

use super::message::NamedChange;
use crate::{
    access::NotifyRight,
    state::{Open, Server},
};

/// Most events that one open keeps between two requests, whatever its buffer.
const EVENTS_MAX: usize = 4096;
/// Bytes of an event besides its name.
const EVENT_FIXED_BYTES: usize = 12;

/// The changes of which a watcher may hear something, with what it is told of each.
fn heard<'a>(
    server: &Server,
    watcher: &Open,
    changes: &'a [NamedChange<'_>],
) -> Vec<(&'a NamedChange<'a>, String, NotifyRight)> {
    let (watch, last) = {
        let state = watcher.notify.lock();
        let Some(watch) = state.watch else {
            return Vec::new();
        };
        (watch, state.events.back().cloned())
    };
    let directory = crate::state::junction::watched_path(watcher);
    let mut asker = None;
    let mut heard = Vec::new();
    for change in changes
        .iter()
        .filter(|change| change.filter.intersects(CompletionFilter(watch.filter)))
    {
        let Some(mut name) = below(change.path, &directory, watch.recursive) else {
            continue;
        };
        if let Some(stream) = change.stream {
            name = format!("{name}:{stream}:$DATA");
        }
        // windows: the same change of the same file, not fetched yet, is not told twice.
        let entry = (change.action.to_wire(), name);
        if change.action == NotifyAction::Modified && last.as_ref() == Some(&entry) {
            continue;
        }
        let Some(asker) = asker.get_or_insert_with(|| server.watcher(watcher)) else {
            return Vec::new();
        };
        let is_gone = matches!(
            change.action,
            NotifyAction::Removed | NotifyAction::RenamedOldName
        );
        match asker.may_hear(&directory, change.path, is_gone) {
            NotifyRight::Nothing => {}
            hearing @ (NotifyRight::Name | NotifyRight::Something) => {
                heard.push((change, entry.1, hearing))
            }
        }
    }
    heard
}

pub(super) fn queue_changes(server: &Server, watcher: &Open, changes: &[NamedChange<'_>]) {
    let heard = heard(server, watcher, changes);
    if heard.is_empty() {
        return;
    }
    let mut state = watcher.notify.lock();
    let Some(watch) = state.watch else { return };
    for (change, name, hearing) in heard {
        if state.overflow {
            break;
        }
        if hearing == NotifyRight::Something {
            state.forget_names();
            break;
        }
        let entry = (change.action.to_wire(), name);
        if change.action == NotifyAction::Modified && state.events.back() == Some(&entry) {
            continue;
        }
        state.kept_bytes +=
            EVENT_FIXED_BYTES + smb_proto::utf16::byte_len(&entry.1).next_multiple_of(4);
        state.events.push_back(entry);
        // MS-SMB2 3.3.4.4
        // What no longer fits the first request's buffer is forgotten, and the client told to list
        // the directory.
        if state.kept_bytes > watch.buffer_bytes || state.events.len() > EVENTS_MAX {
            state.forget_names();
        }
    }
    drop(state);
    watcher.notify_wake.notify_waiters();
}

/// The name relative to a watched directory; None when it is elsewhere.
fn below(path: &RelPath, directory: &RelPath, recursive: bool) -> Option<String> {
    if !path.starts_with(directory) || path.is_set_aside() {
        return None;
    }
    let depth = directory.components().count();
    let rest: Vec<&str> = path.components().skip(depth).collect();
    match rest.len() {
        0 => None,
        1 => Some(rest[0].to_owned()),
        _ if recursive => Some(rest.join("\\")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_relative_to_the_watched_directory() {
        let path = |text| RelPath::parse_smb(text).unwrap();
        assert_eq!(
            below(&path("a\\b"), &path("A"), false).as_deref(),
            Some("b")
        );
        assert_eq!(below(&path("a\\b\\c"), &path("a"), false), None);
        assert_eq!(
            below(&path("a\\b\\c"), &path("a"), true).as_deref(),
            Some("b\\c")
        );
        assert_eq!(below(&path("ab"), &path("a"), true), None);
        assert_eq!(below(&path("a"), &path("a"), true), None);
        assert_eq!(
            below(&path("x"), &RelPath::root(), false).as_deref(),
            Some("x")
        );
    }
}
