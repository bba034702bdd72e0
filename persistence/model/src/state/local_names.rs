//! Renames and marks for deletion that a node decides without the log: of a file with one open,
//! which is local.
//!
//! A new name must be free at all nodes, so only the holder of all files gives one. Its claim
//! is in the local open and comes into the records with it, before any other claim is weighed.

use super::State;
use crate::command::{Command, delete, rename};
use crate::id::{FileKey, LogTime, NameClaim, OpenId};
use crate::outcome::Outcome;
use crate::record::{Grip, Open};

impl State {
    /// Decides `RenameIntent`, `RenameDone` or `SetDeletePending`; None: the log has to. `may` says
    /// whether the node still uses a delegation. No command about the files that this one meets may
    /// be under way.
    pub fn name_here(
        &mut self,
        now: LogTime,
        command: &Command,
        may: impl Fn(Grip) -> bool,
    ) -> Option<Outcome> {
        let (outcome, _) = match *command {
            Command::RenameIntent {
                open,
                ref new_path,
                replace,
                target,
                claim,
                by,
            } => {
                let record = self.only_open(open, &may)?;
                let (all, holder) = self.holder_of_names()?;
                let is_free = holder.incarnation == by
                    && may(all)
                    && !self.deletes_at_close(open)
                    && self.claimants(claim?).next().is_none()
                    && target.is_none_or(|target| self.is_unused(target, record, &may));
                let to = rename::NewPlace {
                    path: new_path,
                    replace,
                    target,
                    claim,
                };
                is_free.then(|| self.aside(now, |s, fx| rename::intent(s, fx, open, &to, by)))?
            }
            Command::RenameDone { open, done, by } => {
                self.only_open(open, &may)?;
                self.aside(now, |state, fx| rename::done(state, fx, open, done, by))
            }
            Command::SetDeletePending { open, on, by } => {
                let record = self.only_open(open, &may)?;
                // On a continuously available share the mark outlives the node.
                let is_free =
                    record.pending_path.is_none() && !self.share(record.share)?.settings.ca;
                is_free
                    .then(|| self.aside(now, |s, fx| delete::set_pending(s, fx, open, on, by)))?
            }
            _ => return None,
        };
        Some(outcome)
    }

    /// Whether the close of an open leaves its file marked for deletion.
    #[must_use]
    pub fn deletes_at_close(&self, open: OpenId) -> bool {
        self.open(open).is_some_and(|open| {
            let file = open.file.and_then(|file| self.file(&file));
            let is_marked = file.is_some_and(|file| file.is_marked(open.share, &open.path));
            // Beside a record, the other opens of the file decide when it goes.
            open.delete_on_close || (is_marked && !self.is_beside(open))
        })
    }

    /// The key of a name, and the files of the local opens that are about to give it.
    pub(super) fn files_claiming(&self, name: NameClaim) -> impl Iterator<Item = FileKey> {
        let local = self.claimants(name).filter(|open| self.is_local(open.id));
        local.filter_map(|open| open.file).chain([name.key()])
    }

    /// A local open of a file, if no other record has to do with the file or its path.
    fn only_open(&self, id: OpenId, may: impl Fn(Grip) -> bool) -> Option<&Open> {
        let open = self.open(id).filter(|_| self.is_local(id))?;
        let (key, share, path) = (open.file?, open.share, &open.path);
        let is_alone = !open.is_directory
            && !self.is_beside(open)
            && self.file(&key)?.opens.len() == 1
            && self.is_held_and_calm(key, open, may)
            && self.opens_of_path(share, path).all(|other| other.id == id)
            && self.opens_of_streams(share, path).is_empty()
            && self.opens_beneath(share, path).is_empty();
        is_alone.then_some(open)
    }

    /// Whether a file that a rename replaces is open nowhere.
    fn is_unused(&self, file: FileKey, by: &Open, may: impl Fn(Grip) -> bool) -> bool {
        self.is_unopened(file) && self.is_held_and_calm(file, by, may)
    }

    fn is_held_and_calm(&self, file: FileKey, by: &Open, may: impl Fn(Grip) -> bool) -> bool {
        let holder = self.holder_of(file);
        holder.is_some_and(|(grip, holder)| by.is_owned_by(holder.incarnation) && may(grip))
            && self.is_calm(by.share, file)
    }
}
