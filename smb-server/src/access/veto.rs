//! Names that no client may use: those of `veto-files`, and new ones in the recycle bin.

use smb_backend::{RelPath, name::may_be_short};
use smb_types::NtStatus;

use super::{Asker, Reached, is_in_main_bin};
use crate::{blocking::blocking, error::Refusal};

impl Asker {
    /// Refuses a path with a vetoed name in it, as if the name were missing.
    pub(super) fn check_veto(&self, path: &RelPath) -> Result<(), Refusal> {
        if self.features.veto.is_empty() {
            return Ok(());
        }
        let path = self.with_long_names(path).without_snapshot();
        // The name of a home folder is not its user's choice.
        let names = path.components().skip(self.features.home_folders.into());
        let mut vetoed = names.map(|name| self.features.veto.matches(name));
        match (vetoed.any(|is| is), vetoed.next()) {
            (false, _) => Ok(()),
            (true, None) => Err(Refusal::new(
                NtStatus::OBJECT_NAME_NOT_FOUND,
                "the name is vetoed",
            )),
            (true, Some(_)) => Err(Refusal::new(
                NtStatus::OBJECT_PATH_NOT_FOUND,
                "a directory is vetoed",
            )),
        }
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
