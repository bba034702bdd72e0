//! How a file with many opens is stored: its record lists neither opens nor leases, and each lease
//! is a record of its own. So a change rewrites one lease. In memory all files look the same.

use std::collections::BTreeSet;

use super::{RecordKey, State};
use crate::envelope::{self, Kind};
use crate::id::{FileKey, LeaseId};
use crate::record::{FileState, Lease};
use crate::upgrade::level;

/// A file with more opens is split.
const WHOLE_OPENS_MAX: usize = 16;

impl State {
    fn split_file(&self, key: &FileKey) -> Option<&FileState> {
        let file = self.files.get(key).map(|it| &**it);
        file.filter(|it| it.opens.len() > WHOLE_OPENS_MAX && self.level() >= level::CROWDS)
    }

    pub(super) fn encode_file(&self, key: &FileKey) -> Option<Vec<u8>> {
        let head = self.split_file(key).map(|file| FileState {
            marked: file.marked.clone(),
            ..FileState::new(file.key, file.share, file.is_directory)
        });
        let file = head.as_ref().or(self.files.get(key).map(|it| &**it))?;
        Some(envelope::encode(Kind::File, file))
    }

    pub(super) fn encode_lease(&self, key: &FileKey, id: &LeaseId) -> Option<Vec<u8>> {
        let lease = self.split_file(key)?.leases.get(id)?;
        Some(envelope::encode(Kind::Lease, &(key, lease)))
    }

    /// The keys of all leases that are records of their own.
    pub(super) fn lease_keys(&self) -> impl Iterator<Item = RecordKey> {
        let files = self.index.crowds.keys();
        files
            .filter_map(|key| self.split_file(key))
            .flat_map(keys_of_leases)
    }

    /// Corrects a list of changes for the form in which each file was stored, and will be.
    pub(super) fn with_lease_records(&mut self, changes: &mut BTreeSet<RecordKey>) {
        changes.retain(|key| match key {
            RecordKey::Lease(file, _) => {
                self.stored_split.contains(file) || self.split_file(file).is_some()
            }
            _ => true,
        });
        let files = changes.iter().filter_map(|key| match key {
            RecordKey::File(file) => Some(*file),
            _ => None,
        });
        let is_converted =
            |key: &FileKey| self.stored_split.contains(key) != self.split_file(key).is_some();
        for key in files.filter(is_converted).collect::<Vec<_>>() {
            changes.extend(
                self.files
                    .get(&key)
                    .into_iter()
                    .flat_map(|it| keys_of_leases(it)),
            );
            if !self.stored_split.remove(&key) {
                self.stored_split.insert(key);
            }
        }
    }

    /// Completes the split files of a loaded state.
    pub(super) fn join_split_files(&mut self, mut leases: Vec<(FileKey, Lease)>) {
        if self.stored_split.is_empty() {
            return;
        }
        for open in self.opens.values() {
            let key = open.file.filter(|key| self.stored_split.contains(key));
            if let Some(file) = key.and_then(|key| self.files.get_mut(&key)) {
                file.opens.insert(open.id);
            }
        }
        leases.sort_unstable_by_key(|(file, lease)| (*file, lease.id));
        for (key, lease) in leases {
            if let Some(file) = self.files.get_mut(&key) {
                file.leases.insert(lease);
            }
        }
    }
}

fn keys_of_leases(file: &FileState) -> impl Iterator<Item = RecordKey> {
    file.leases.keys().map(|id| RecordKey::Lease(file.key, *id))
}
