//! Local renames and marks for deletion: of a file with one open, which is local.
//!
//! A new name must be free at all nodes, so only the holder of its folder gives one. Its claim
//! is in the local open, which is flushed before the log decides another command about the name.

use super::{PATH_BYTES_MAX, Permit};
use crate::command::{Command, delete, rename};
use crate::id::{FileKey, Incarnation, LogTime, OpenId};
use crate::outcome::Outcome;
use crate::record::Open;
use crate::state::State;

impl State {
    /// Decides `RenameIntent`, `RenameDone` and `SetDeletePending`.
    pub(super) fn name_here(
        &mut self,
        now: LogTime,
        command: &Command,
        permit: Permit<'_>,
    ) -> Option<Outcome> {
        match *command {
            Command::RenameIntent {
                open,
                ref new_path,
                replace,
                target,
                claim,
                by,
            } => {
                let share = self.only_open(open, by, permit)?.share;
                let is_unused = |file: FileKey| {
                    self.is_unopened(file)
                        && self.decides_about(file, by, permit)
                        && self.is_calm(share, file)
                };
                let is_free = self.gives_names(by, permit)
                    && new_path.len() <= PATH_BYTES_MAX
                    && !self.deletes_at_close(open)
                    && self.claimants(claim?).next().is_none()
                    && target.is_none_or(is_unused);
                let to = rename::NewPlace {
                    path: new_path,
                    replace,
                    target,
                    claim,
                };
                is_free
                    .then(|| self.apply_locally(now, |s, fx| rename::intent(s, fx, open, &to, by)))
            }
            Command::RenameDone { open, done, by } => {
                self.only_open(open, by, permit)?;
                Some(self.apply_locally(now, |state, fx| rename::done(state, fx, open, done, by)))
            }
            Command::SetDeletePending { open, on, by } => {
                let record = self.only_open(open, by, permit)?;
                // On a continuously available share the mark outlives the node.
                let is_free =
                    record.pending_path.is_none() && !self.share(record.share)?.settings.ca;
                is_free.then(|| {
                    self.apply_locally(now, |s, fx| delete::set_pending(s, fx, open, on, by))
                })
            }
            _ => None,
        }
    }

    /// A local open of a file, if no other record has to do with the file or its path.
    fn only_open(&self, id: OpenId, by: Incarnation, permit: Permit<'_>) -> Option<&Open> {
        let open = self.open(id).filter(|_| self.is_local(id))?;
        let (key, share, path) = (open.file?, open.share, &open.path);
        let is_alone = !open.is_directory
            && !self.is_beside(open)
            && self.file(&key)?.opens.len() == 1
            && self.decides_about(key, by, permit)
            && self.is_calm(share, key)
            && self.opens_of_path(share, path).all(|other| other.id == id)
            && self.opens_moving_with(open).is_empty();
        is_alone.then_some(open)
    }
}
