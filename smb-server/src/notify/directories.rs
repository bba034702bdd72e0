//! Watched directories with their listeners. A change finds them by its own path, at a cost that
//! follows its depth and not their number. Pure.

use std::collections::{BTreeMap, BTreeSet};

use persistence_model::{NodeId, OpenId, ShareId};

use super::message::Directory;

/// An open of this node, or another node for all of its opens. Opens come first in a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Listener {
    Open(OpenId),
    Node(NodeId),
}

type ByPath = BTreeMap<String, BTreeSet<Listener>>;

/// By share and depth of the watch, then by path. Has no empty entries.
#[derive(Debug, Default)]
pub(super) struct Directories(BTreeMap<(ShareId, bool), ByPath>);

impl Directories {
    pub(super) fn set(&mut self, directory: &Directory, listener: Listener, on: bool) {
        let key = (directory.share, directory.recursive);
        let by_path = self.0.entry(key).or_default();
        let listeners = by_path.entry(directory.path.clone()).or_default();
        if on {
            listeners.insert(listener);
        } else {
            listeners.remove(&listener);
        }
        if listeners.is_empty() {
            by_path.remove(&directory.path);
        }
        if by_path.is_empty() {
            self.0.remove(&key);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_share(&self, share: ShareId) -> bool {
        self.0
            .range((share, false)..=(share, true))
            .next()
            .is_some()
    }

    pub(super) fn listeners(&self, directory: &Directory) -> impl Iterator<Item = Listener> {
        self.at(directory.share, directory.recursive, &directory.path)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Directory> {
        self.0.iter().flat_map(|(&(share, recursive), by_path)| {
            by_path.keys().cloned().map(move |path| Directory {
                share,
                recursive,
                path,
            })
        })
    }

    /// The listeners of the directory that holds a folded path, and of the trees that do.
    pub(super) fn above(&self, share: ShareId, path: &str) -> impl Iterator<Item = Listener> {
        let parents = || {
            path.rmatch_indices('/')
                .map(|(end, _)| &path[..end])
                .chain([""])
        };
        let flat = parents()
            .take(1)
            .flat_map(move |parent| self.at(share, false, parent));
        flat.chain(parents().flat_map(move |parent| self.at(share, true, parent)))
    }

    fn at(&self, share: ShareId, recursive: bool, path: &str) -> impl Iterator<Item = Listener> {
        let by_path = self.0.get(&(share, recursive));
        by_path
            .and_then(|by_path| by_path.get(path))
            .into_iter()
            .flatten()
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_finds_its_directory_and_the_trees_above() {
        let watches = [
            ("", true),
            ("", false),
            ("A", false),
            ("A", true),
            ("A/B", false),
            ("AB", true),
        ];
        let mut all = Directories::default();
        let set = |all: &mut Directories, on| {
            for (id, (path, recursive)) in (0..).zip(watches) {
                let directory = Directory {
                    share: ShareId(1),
                    recursive,
                    path: path.to_owned(),
                };
                all.set(&directory, Listener::Open(OpenId(id)), on);
            }
        };
        set(&mut all, true);
        let found: Vec<_> = all.above(ShareId(1), "A/B/C").collect();
        assert_eq!(found, [4, 3, 0].map(|id| Listener::Open(OpenId(id))));
        assert_eq!(all.above(ShareId(2), "A/B/C").count(), 0);
        set(&mut all, false);
        assert!(all.is_empty());
    }
}
