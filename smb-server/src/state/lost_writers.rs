//! Files whose writer was lost. The records have forgotten them, and the storage may still block
//! them.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use persistence_model::{FileKey, NodeId, ShareId, fold_path};
use tokio::time::Instant;

/// Longer than any recovery that was measured.
const KEPT_FOR: Duration = Duration::from_secs(3600);
const BYTES_MAX: usize = 32 << 20;
/// What an entry takes beside its path.
const ENTRY_BYTES: usize = 160;
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// A share, a folded directory and a folded name in it.
type Place = (ShareId, String, String);

#[derive(Debug, Default)]
pub(crate) struct LostWriters(Mutex<Files>);

#[derive(Debug, Default)]
struct Files {
    by_place: BTreeMap<Place, (NodeId, FileKey)>,
    bytes: usize,
    last_loss: Option<Instant>,
    last_warning: Option<Instant>,
}

impl Files {
    fn expire(&mut self) {
        if (self.last_loss.take_if(|at| at.elapsed() > KEPT_FOR)).is_some() {
            *self = Self::default();
        }
    }
}

fn place(share: ShareId, path: &str) -> Place {
    let path = fold_path(path.split_once(':').map_or(path, |(file, _stream)| file));
    let (directory, name) = path.rsplit_once('\\').unwrap_or(("", &path));
    (share, directory.to_owned(), name.to_owned())
}

fn bytes_of((_, directory, name): &Place) -> usize {
    ENTRY_BYTES + directory.len() + name.len()
}

impl LostWriters {
    /// False: there is no room.
    pub(crate) fn note(&self, share: ShareId, path: &str, node: NodeId, file: FileKey) -> bool {
        let (mut files, place) = (self.0.lock(), place(share, path));
        files.expire();
        let bytes = files.bytes + bytes_of(&place);
        if bytes > BYTES_MAX {
            return false;
        }
        files.last_loss = Some(Instant::now());
        if (files.by_place.insert(place, (node, file))).is_none() {
            files.bytes = bytes;
        }
        true
    }

    /// Limits the warnings about files that found no room.
    pub(crate) fn is_warning_due(&self) -> bool {
        let last = &mut self.0.lock().last_warning;
        let is_due = last.is_none_or(|at| at.elapsed() > WARNING_PAUSE);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn is_empty(&self) -> bool {
        let mut files = self.0.lock();
        files.expire();
        files.by_place.is_empty()
    }

    /// The path, the last node and the key of each file in a directory whose folded name is wanted.
    pub(crate) fn in_directory(
        &self,
        share: ShareId,
        directory: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<(String, NodeId, FileKey)> {
        let first = (share, fold_path(directory), String::new());
        let files = self.0.lock();
        (files.by_place.range(&first..))
            .take_while(|((share, directory, _), _)| (*share, directory) == (first.0, &first.1))
            .filter(|((.., name), _)| is_wanted(name))
            .map(|((_, directory, name), (node, file))| {
                (format!("{directory}\\{name}"), *node, *file)
            })
            .collect()
    }

    /// The last node and the key of the file at a path.
    pub(crate) fn at(&self, share: ShareId, path: &str) -> Option<(NodeId, FileKey)> {
        self.0.lock().by_place.get(&place(share, path)).copied()
    }

    /// The storage does not block the file at this path.
    pub(crate) fn forget(&self, share: ShareId, path: &str) {
        let (mut files, place) = (self.0.lock(), place(share, path));
        if files.by_place.remove(&place).is_some() {
            files.bytes -= bytes_of(&place);
        }
    }
}
