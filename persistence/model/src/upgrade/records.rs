//! Converts between the options record of level 8 and the records of level 9.
//!
//! The state in memory always has today's form. The entry that raises the level rewrites the stored
//! records, in the same write as the level.

use std::collections::BTreeSet;

use super::level;
use super::options::{Journals, RunTimeOption, StoredOption};
use crate::envelope::{self, Kind};
use crate::numbered::Numbered as _;
use crate::state::{RecordKey, State};

impl State {
    /// Takes the options record of any level. False: a part of it was loaded before.
    pub(crate) fn load_options(&mut self, stored: Vec<StoredOption>) -> bool {
        stored.into_iter().all(|option| match option {
            StoredOption::Setting(option) => self.cluster_options.insert(option),
            StoredOption::RunTime(option) => self.load_run_time_option(option),
        })
    }

    fn load_run_time_option(&mut self, option: RunTimeOption) -> bool {
        use crate::state::load_once as once;
        match option {
            RunTimeOption::KeptOffers(all) => once(&mut self.kept_offers, all),
            RunTimeOption::Keytabs(all) => once(&mut self.keytabs, all),
            RunTimeOption::RemovedShares(all) => once(&mut self.removed_shares, all),
            RunTimeOption::FormerVolumes(all) => once(&mut self.former_volumes, all),
            RunTimeOption::Incidents(all) => once(&mut self.incidents, *all),
            RunTimeOption::StorageHistory(all) => once(&mut self.storage_history, *all),
            RunTimeOption::Journals(Journals { all, begun }) => {
                let by_file = all.into_iter().map(|it| (it.file, it)).collect();
                once(&mut self.journals, by_file) && once(&mut self.journals_begun, begun)
            }
        }
    }

    /// The options record: at level 8 and below with the run-time state.
    pub(crate) fn encode_options(&self) -> Option<Vec<u8>> {
        let settings = self.cluster_options().cloned().map(StoredOption::Setting);
        let mut all: Vec<_> = settings.collect();
        if self.level() < level::OWN_RECORDS {
            all.extend(self.run_time_options().map(StoredOption::RunTime));
            all.sort_by_key(StoredOption::number);
        }
        (!all.is_empty()).then(|| envelope::encode(Kind::ClusterOptions, &all))
    }

    fn run_time_options(&self) -> impl Iterator<Item = RunTimeOption> {
        fn unless_empty<T: Clone + Default + PartialEq>(value: &T) -> Option<T> {
            (*value != T::default()).then(|| value.clone())
        }
        let journals = Journals {
            all: self.journals().cloned().collect(),
            begun: self.journals_begun.clone(),
        };
        let has_journals = !journals.all.is_empty() || !journals.begun.is_empty();
        let all = [
            unless_empty(&self.kept_offers).map(RunTimeOption::KeptOffers),
            unless_empty(&self.keytabs).map(RunTimeOption::Keytabs),
            unless_empty(&self.removed_shares).map(RunTimeOption::RemovedShares),
            unless_empty(&self.former_volumes).map(RunTimeOption::FormerVolumes),
            unless_empty(&self.incidents).map(|it| RunTimeOption::Incidents(it.into())),
            unless_empty(&self.storage_history).map(|it| RunTimeOption::StorageHistory(it.into())),
            has_journals.then_some(RunTimeOption::Journals(journals)),
        ];
        all.into_iter().flatten()
    }

    /// Tells whether a record is stored as a part of the options record at this level.
    pub(crate) fn is_stored_in_options(&self, key: &RecordKey) -> bool {
        self.level() < level::OWN_RECORDS
            && matches!(
                key,
                RecordKey::KeptOffers
                    | RecordKey::Keytabs
                    | RecordKey::RemovedShares
                    | RecordKey::FormerVolumes
                    | RecordKey::Incidents
                    | RecordKey::StorageHistory
                    | RecordKey::Journal(_)
                    | RecordKey::JournalsBegun
            )
    }

    /// Replaces changed records by the options record, while they are stored in it.
    pub(crate) fn with_options_record(&self, changes: &mut BTreeSet<RecordKey>) {
        let before = changes.len();
        changes.retain(|key| !self.is_stored_in_options(key));
        if changes.len() < before {
            changes.insert(RecordKey::ClusterOptions);
        }
    }

    /// The records whose stored form changes when the level rises to `new`.
    pub(crate) fn migrated_by(&self, new: u16) -> Vec<RecordKey> {
        if self.level() >= level::OWN_RECORDS || new < level::OWN_RECORDS {
            return Vec::new();
        }
        let moved = self.record_keys_of_run_time_state();
        moved.chain([RecordKey::ClusterOptions]).collect()
    }
}
