//! Nodes that have lost a file's open to another client and may not know it yet.
//!
//! A command that takes an open away waits for the node that had it. The next command about that
//! file would not: the node has the file open no more, and nothing in the records tells of it. But
//! until that node knows, its client may write. So every node remembers which node has not
//! confirmed which entry, and a command that changes the file waits for it, whichever node proposed
//! it. Knowing is learned from the answers to barriers; an entry ends also with its node's
//! incarnation. Pure.

use std::collections::BTreeMap;

use persistence_model::{Barrier, Command, FileKey, NameClaim, NodeId, Outcome, State, Subject};

/// Files with unconfirmed revocations that are remembered one by one; beyond that, a revocation
/// counts for all files.
const FILES_MAX: usize = 4096;

/// Which node has not confirmed what, as one node sees it.
#[derive(Debug, Default)]
pub(crate) struct UnconfirmedRevocations {
    files: BTreeMap<FileKey, BTreeMap<NodeId, u64>>,
    /// For whatever file.
    any: BTreeMap<NodeId, u64>,
}

impl UnconfirmedRevocations {
    /// Adds the nodes that may not know what they lost of these files to those whom a command waits
    /// for.
    pub(crate) fn add_unconfirmed<'a>(
        &self,
        files: impl IntoIterator<Item = &'a FileKey>,
        interested: &mut Vec<NodeId>,
    ) {
        if self.files.is_empty() && self.any.is_empty() {
            return;
        }
        let mut any_file = false;
        for file in files {
            any_file = true;
            interested.extend(self.files.get(file).into_iter().flat_map(BTreeMap::keys));
        }
        if any_file {
            interested.extend(self.any.keys());
        }
        interested.sort_unstable();
        interested.dedup();
    }

    /// These nodes had something of these files taken from them by the entry `index`.
    pub(crate) fn record(&mut self, index: u64, files: &[FileKey], nodes: &[NodeId]) {
        if self.files.len() + files.len() > FILES_MAX {
            let all = std::mem::take(&mut self.files);
            all.into_values()
                .flatten()
                .for_each(|(node, index)| raise(&mut self.any, node, index));
            return nodes
                .iter()
                .for_each(|node| raise(&mut self.any, *node, index));
        }
        for file in files {
            let unconfirmed = self.files.entry(*file).or_default();
            nodes
                .iter()
                .for_each(|node| raise(unconfirmed, *node, index));
        }
    }

    /// Nothing is known of the entries up to `index`: these nodes may have missed any revocation.
    pub(crate) fn record_all(&mut self, index: u64, nodes: impl IntoIterator<Item = NodeId>) {
        self.files.clear();
        nodes
            .into_iter()
            .for_each(|node| raise(&mut self.any, node, index));
    }

    /// A node has applied everything up to `index`.
    pub(crate) fn confirmed(&mut self, node: NodeId, index: u64) {
        let confirm = |unconfirmed: &mut BTreeMap<NodeId, u64>| {
            if unconfirmed
                .get(&node)
                .is_some_and(|newest| *newest <= index)
            {
                unconfirmed.remove(&node);
            }
            !unconfirmed.is_empty()
        };
        confirm(&mut self.any);
        self.files.retain(|_, unconfirmed| confirm(unconfirmed));
    }

    /// A node's incarnation has ended.
    pub(crate) fn forget_node(&mut self, node: NodeId) {
        self.confirmed(node, u64::MAX);
    }

    /// Whether a node may not know yet that it has lost something of a file.
    pub(crate) fn concerns(&self, file: FileKey) -> bool {
        !self.any.is_empty() || self.files.contains_key(&file)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.any.is_empty()
    }
}

/// The name and the file whose earlier I/O a command waits for, although it changes neither.
pub(crate) fn also_awaited(
    state: &State,
    command: &Command,
    outcome: &Outcome,
) -> [Option<FileKey>; 2] {
    let footprint = command.footprint();
    // A rename, link or CREATE that has lost its claim may still change this name on disk.
    let must_wait = matches!(outcome, Outcome::MustWait { .. });
    let name = command.awaited_name().filter(|_| !must_wait);
    // The first try of a repeated request may have timed out while it waited for that I/O.
    let file = match (outcome, footprint.subject) {
        (Outcome::Replayed(grant), _) => Some(grant.file),
        (Outcome::Refused(_), Subject::Reclaim(request)) => (state.open(request.open))
            .filter(|open| open.owner.is_some_and(|it| it.session == request.session))
            .and_then(|open| open.file),
        // Such as the proposal of a file's time, which an admitted write may still change.
        (Outcome::Done, Subject::Open(open)) if footprint.barrier == Barrier::HoldersAndIo => {
            state.open(open).and_then(|open| open.file)
        }
        _ => None,
    };
    [name.map(NameClaim::key), file]
}

fn raise(unconfirmed: &mut BTreeMap<NodeId, u64>, node: NodeId, index: u64) {
    let newest = unconfirmed.entry(node).or_default();
    *newest = index.max(*newest);
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn file(inode: u64) -> FileKey {
        FileKey {
            inode,
            ..FileKey::default()
        }
    }

    fn called(unconfirmed: &UnconfirmedRevocations, files: &[FileKey]) -> Vec<NodeId> {
        let mut interested = Vec::new();
        unconfirmed.add_unconfirmed(files, &mut interested);
        interested
    }

    #[test]
    fn a_revocation_concerns_its_file_until_it_is_confirmed() {
        let mut unconfirmed = UnconfirmedRevocations::default();
        unconfirmed.record(5, &[file(1), file(2)], &[B]);
        unconfirmed.record(7, &[file(1)], &[B, A]);
        assert_eq!(called(&unconfirmed, &[file(1)]), [A, B]);
        assert_eq!(called(&unconfirmed, &[file(2)]), [B]);
        assert_eq!(called(&unconfirmed, &[file(3)]), []);
        assert_eq!(called(&unconfirmed, &[]), []);
        unconfirmed.confirmed(B, 6);
        assert_eq!(
            called(&unconfirmed, &[file(1), file(2)]),
            [A, B],
            "5 is known, 7 is not"
        );
        assert_eq!(called(&unconfirmed, &[file(2)]), []);
        unconfirmed.confirmed(B, 7);
        assert_eq!(called(&unconfirmed, &[file(1)]), [A]);
        unconfirmed.forget_node(A);
        assert!(unconfirmed.is_empty());
    }

    #[test]
    fn who_knows_nothing_of_the_past_waits_for_all_once() {
        let mut unconfirmed = UnconfirmedRevocations::default();
        unconfirmed.record(3, &[file(1)], &[A]);
        unconfirmed.record_all(9, [A, B]);
        let mut interested = vec![B, NodeId(3)];
        unconfirmed.add_unconfirmed(&[file(4)], &mut interested);
        assert_eq!(interested, [A, B, NodeId(3)]);
        assert_eq!(
            called(&unconfirmed, &[]),
            [],
            "a command that is about no file"
        );
        unconfirmed.confirmed(A, 9);
        unconfirmed.confirmed(B, 8);
        assert_eq!(called(&unconfirmed, &[file(1)]), [B]);
        unconfirmed.confirmed(B, 20);
        assert!(unconfirmed.is_empty());
    }

    #[test]
    fn too_many_files_count_as_all() {
        let mut unconfirmed = UnconfirmedRevocations::default();
        for inode in 0..FILES_MAX as u64 {
            unconfirmed.record(inode, &[file(inode)], &[A]);
        }
        assert_eq!(called(&unconfirmed, &[file(FILES_MAX as u64)]), []);
        unconfirmed.record(9000, &[file(9000)], &[B]);
        assert!(unconfirmed.files.is_empty());
        assert_eq!(called(&unconfirmed, &[file(70_000)]), [A, B]);
        unconfirmed.confirmed(A, FILES_MAX as u64 - 1);
        unconfirmed.confirmed(B, 9000);
        assert!(unconfirmed.is_empty());
    }
}
