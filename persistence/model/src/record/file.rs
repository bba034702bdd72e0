//! A file (or stream) that is open somewhere: the opens and leases that must agree with each other.

use std::hash::Hasher as _;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{FileKey, Fnv1a, LeaseId, ShareId, fold_path};
use crate::record::{Leases, Open, OpenSet, SmallList};

/// Exists while at least one open of the file does.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FileState {
    /// Its name.
    pub key: FileKey,
    /// The share through which it was first opened.
    pub share: ShareId,
    /// A directory.
    pub is_directory: bool,
    /// Reservations and opens.
    pub opens: OpenSet,
    /// Leases held by these opens.
    pub leases: Leases,
    /// Names of it that go with their last open, and that cannot be opened any more.
    pub marked: SmallList<Link>,
}

impl FileState {
    /// A file without an open.
    #[must_use]
    pub fn new(key: FileKey, share: ShareId, is_directory: bool) -> Self {
        Self {
            key,
            share,
            is_directory,
            opens: OpenSet::default(),
            leases: Leases::default(),
            marked: SmallList::default(),
        }
    }

    /// Tells whether this name of it may be marked for deletion; of a stream, whether the stream is.
    /// `State::is_marked` also tells the names in nested shares apart.
    // MS-FSA 2.1.1.6
    #[must_use]
    pub fn is_marked(&self, share: ShareId, path: &str) -> bool {
        !self.marked.is_empty()
            && self
                .marks_at(&Link::new(self.key, share, path))
                .next()
                .is_some()
    }

    /// Tells whether the name by which a lease was granted is marked for deletion.
    #[must_use]
    pub fn is_marked_for(&self, lease: LeaseId) -> bool {
        self.leases
            .get(&lease)
            .is_some_and(|lease| self.is_marked(self.share, &lease.path))
    }

    fn marks_at(&self, link: &Link) -> impl Iterator<Item = &Link> {
        self.marked
            .iter()
            .filter(move |mark| mark.is_same(self.key, link))
    }
}

/// A name of a file: one hard link (MS-FSA 2.1.1.6). The names of one file are marked, removed and
/// told apart each for itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Link {
    /// The share of the path.
    pub share: ShareId,
    /// The path of the file in that share, as spelled by who marked it; without a stream.
    pub path: Arc<str>,
}

impl Link {
    /// The name of a file, or of a stream's file, that is found at a path.
    #[must_use]
    pub fn new(key: FileKey, share: ShareId, path: &str) -> Self {
        // A stream has one name, whatever that of its file.
        let path = if key == key.unnamed() {
            without_stream(path)
        } else {
            ""
        };
        Self {
            share,
            path: path.into(),
        }
    }

    /// The name by which an open has a file.
    #[must_use]
    pub fn of(key: FileKey, open: &Open) -> Self {
        Self::new(key, open.share, &open.path)
    }

    /// Tells whether two names of one file may be the same name. Those of different shares are
    /// taken for it: one may hold the other.
    #[must_use]
    pub fn is_same(&self, key: FileKey, other: &Self) -> bool {
        key != key.unnamed()
            || self.share != other.share
            || self.path == other.path
            || fold_path(&self.path) == fold_path(&other.path)
    }

    /// A number for the name, the same for all its spellings.
    #[must_use]
    pub fn number(&self) -> u64 {
        let mut hasher = Fnv1a::default();
        hasher.write(&self.share.0.to_le_bytes());
        hasher.write(fold_path(&self.path).as_bytes());
        hasher.finish()
    }
}

/// The path of the file whose stream a path may name.
#[must_use]
pub fn without_stream(path: &str) -> &str {
    path.split_once(':').map_or(path, |(file, _)| file)
}
