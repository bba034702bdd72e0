//! Names that no client may use: those of `veto-files`, and new ones in the recycle bin.

use smb_backend::{
    RelPath,
    name::{eq_ignore_case, may_be_short},
};
use smb_types::NtStatus;

use super::{Asker, Reached, is_in_main_bin};
use crate::{blocking::blocking, error::Refusal};

impl Asker {
    /// Refuses a path with a vetoed name in it, as if the name were missing.
    pub(crate) fn check_veto(&self, path: &RelPath) -> Result<(), Refusal> {
        if self.features.veto.is_empty() {
            return Ok(());
        }
        let path = self.with_long_names(path);
        // The name of a home folder is not its user's choice.
        let top = usize::from(self.features.home_folders) + usize::from(path.snapshot().is_some());
        let count = path.components().count();
        for (depth, name) in (1..).zip(path.components()).skip(top) {
            let here =
                || std::iter::successors(Some(path.clone()), RelPath::parent).nth(count - depth);
            let is_vetoed = self.features.veto.matches(name)
                || (self.features.loose_veto.may_match(name)
                    && here().map_or(Ok(true), |here| self.folds_to_vetoed(&here, name))?);
            if is_vetoed && depth == count {
                let because = "the name is vetoed";
                return Err(Refusal::new(NtStatus::OBJECT_NAME_NOT_FOUND, because));
            } else if is_vetoed {
                let because = "a directory is vetoed";
                return Err(Refusal::new(NtStatus::OBJECT_PATH_NOT_FOUND, because));
            }
        }
        Ok(())
    }

    /// Tells whether the storage resolves the last name of a path to a vetoed entry, or would
    /// resolve a vetoed name to a new entry of this name.
    fn folds_to_vetoed(&self, path: &RelPath, name: &str) -> Result<bool, Refusal> {
        let Some(entries) = blocking(|| self.names.entries_alike(path))? else {
            return Ok(false);
        };
        let exists = entries.iter().any(|entry| eq_ignore_case(entry, name));
        Ok(entries
            .iter()
            .any(|entry| self.features.veto.matches(entry))
            || (!exists && self.features.loose_veto.matches(name)))
    }

    /// Refuses a new name in the recycle bin: its expiry deletes with the server's own rights.
    pub(super) fn check_outside_bin(&self, at: &Reached) -> Result<(), Refusal> {
        let features = &self.features;
        let is_in_bin = || {
            at.parent.as_ref().is_some_and(|parent| parent.is_in_bin)
                || is_in_main_bin(features, &self.with_long_names(&at.path))
        };
        if features.recycle.is_on && is_in_bin() {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "nothing is added to the recycle bin",
            ));
        }
        Ok(())
    }

    /// The path without 8.3 names, which match no pattern.
    fn with_long_names(&self, path: &RelPath) -> RelPath {
        if !path.components().any(may_be_short) {
            return path.clone();
        }
        let mut upwards = std::iter::successors(Some(path.clone()), RelPath::parent);
        let spelled = upwards.find_map(|start| {
            let entry = blocking(|| self.names.read(&start, |fs, path| fs.lookup(path))).ok()?;
            path.within(&start)?.below(&entry.path).ok()
        });
        spelled.unwrap_or_else(|| path.clone())
    }
}
