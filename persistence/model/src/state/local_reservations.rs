//! CREATEs that make or overwrite a file, decided without the log: the reservation is a local open,
//! and so is what it becomes.
//!
//! The reservation of a new name stands at a record of its own, under the key of its claim. So it
//! is held still and brought into the records as any local open is, and the log confirms it as one
//! whose file has turned out to be another.

use super::State;
use crate::command::{Command, OpenRequest, confirm, open};
use crate::id::{FileKey, LogTime};
use crate::outcome::Outcome;
use crate::record::{Grip, OpenState};

impl State {
    /// Decides `ReserveOpen`, `ConfirmOpen` or `AbortOpen`; None: the log has to. `may` says
    /// whether the node still uses a delegation. No command about the files that this one meets may
    /// be under way, nor any access to them.
    pub fn create_here(
        &mut self,
        now: LogTime,
        command: &Command,
        may: impl Fn(Grip) -> bool,
    ) -> Option<Outcome> {
        let (id, by) = match *command {
            Command::ReserveOpen(ref r) => return self.reserve_here(now, r, may),
            Command::ConfirmOpen { open, by, .. } | Command::AbortOpen { open, by } => (open, by),
            _ => return None,
        };
        let reservation = self.open(id).filter(|_| self.is_local(id))?;
        let r = reservation.request.as_deref()?;
        let reserved = reservation.file?;
        let (outcome, _) = match *command {
            Command::ConfirmOpen {
                file,
                create_action,
                is_directory,
                ..
            } => {
                // Another client may have come to the new file first.
                let is_alone = file == reserved || self.is_unopened(file);
                if !is_alone || !self.decides_about(file, r, may) {
                    return None;
                }
                self.aside(now, |state, fx| {
                    confirm::confirm(state, fx, id, file, create_action, is_directory, by)
                })
            }
            _ => self.aside(now, |state, fx| confirm::abort(state, fx, id, by)),
        };
        self.note_local(id, reserved);
        Some(outcome)
    }

    fn reserve_here(
        &mut self,
        now: LogTime,
        r: &OpenRequest,
        may: impl Fn(Grip) -> bool,
    ) -> Option<Outcome> {
        let place = match (r.file, r.claim) {
            (Some(file), None) if r.overwrites => file,
            // A new stream has a colon.
            (None, Some(name)) if !r.path.contains(':') => {
                let (all, holder) = self.holder_of_names()?;
                let is_free = self.claimants(name).next().is_none();
                (holder.incarnation == r.incarnation && may(all) && is_free)
                    .then(|| name.key().unnamed())?
            }
            _ => return None,
        };
        if !self.is_for_one_node(r)
            || !self.is_unopened(place)
            || !self.decides_about(place, r, may)
        {
            return None;
        }
        let id = self.next_local(r.incarnation);
        let (outcome, _) = self.aside(now, |state, fx| open::reserve_at(state, fx, r, id, place));
        debug_assert!(
            (self.open(id)).is_none_or(|open| open.state == OpenState::Reserved),
            "nothing is granted yet"
        );
        self.note_local(id, place);
        Some(outcome)
    }

    pub(super) fn is_unopened(&self, file: FileKey) -> bool {
        !self.has_record_of(file) && !self.is_open_here(file)
    }

    fn decides_about(&self, file: FileKey, r: &OpenRequest, may: impl Fn(Grip) -> bool) -> bool {
        let holder = self.holder_of(file);
        holder.is_some_and(|(grip, holder)| holder.incarnation == r.incarnation && may(grip))
            && self.is_calm(r.share, file)
    }
}
