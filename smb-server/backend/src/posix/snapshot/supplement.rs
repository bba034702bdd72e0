//! A snapshot's copies of large values from the stores of other shares. They lie beside it, for
//! most snapshots cannot be written.

use std::{os::fd::OwnedFd, sync::Arc};

use rustix::io::Result;

use super::{super::tree, SNAPSHOTS};
use crate::key::fnv1a;

/// In the name of a supplement, between the name of its snapshot, by which it is removed, and a
/// hash of its location, by which it is read.
const INFIX: &str = ".large-";

/// The place of one; most snapshots have none.
#[derive(Debug)]
pub(in crate::posix) struct Supplement {
    share_root: Arc<OwnedFd>,
    suffix: String,
}

impl Supplement {
    pub(super) fn new(share_root: &Arc<OwnedFd>, location: &str) -> Self {
        Self {
            share_root: Arc::clone(share_root),
            suffix: format!("{INFIX}{:016x}", fnv1a(location.bytes())),
        }
    }

    /// The directory that holds its store.
    pub(in crate::posix) fn open(&self) -> Result<Option<OwnedFd>> {
        let Some(all) = tree::found(tree::directory(&self.share_root, SNAPSHOTS))? else {
            return Ok(None);
        };
        let mut names = tree::names(&all)?.into_iter();
        let name = names.find(|name| name.as_bytes().ends_with(self.suffix.as_bytes()));
        name.map(|name| tree::directory(&all, name)).transpose()
    }

    pub(super) fn make(&self, snapshot: &str) -> Result<OwnedFd> {
        let all = tree::own_directory(&self.share_root, SNAPSHOTS)?;
        tree::own_directory(all, &format!("{snapshot}{}", self.suffix))
    }
}

/// Removes that of a snapshot, if it has one.
pub(super) fn remove(share_root: &OwnedFd, snapshot: &str) -> Result<()> {
    let Some(all) = tree::found(tree::directory(share_root, SNAPSHOTS))? else {
        return Ok(());
    };
    let (names, prefix) = (tree::names(&all)?, format!("{snapshot}{INFIX}"));
    names
        .iter()
        .filter(|name| name.as_bytes().starts_with(prefix.as_bytes()))
        .try_for_each(|name| tree::remove(&all, name.as_c_str()))
}
