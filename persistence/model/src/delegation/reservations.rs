//! CREATEs that make or overwrite a file, decided without the log: the reservation is a local open,
//! and so is what it becomes.
//!
//! The reservation of a new name stands at a record of its own, under the key of its claim. So it
//! is flushed as any local open is, and the log confirms it as one
//! whose file has turned out to be another.

use super::Permit;
use crate::command::{Command, OpenRequest, confirm, open};
use crate::id::LogTime;
use crate::outcome::Outcome;
use crate::state::State;

impl State {
    /// Decides `ReserveOpen`, `ConfirmOpen` and `AbortOpen`.
    pub(super) fn create_here(
        &mut self,
        now: LogTime,
        command: &Command,
        permit: Permit<'_>,
    ) -> Option<Outcome> {
        let (id, by) = match *command {
            _ if !permit.is_settled => return None,
            Command::ReserveOpen(ref r) => return self.reserve_here(now, r, permit),
            Command::ConfirmOpen { open, by, .. } | Command::AbortOpen { open, by } => (open, by),
            _ => return None,
        };
        let reservation = self.open(id).filter(|_| self.is_local(id))?;
        let r = reservation.request.as_deref()?;
        let reserved = reservation.file?;
        let outcome = match *command {
            Command::ConfirmOpen {
                file,
                create_action,
                is_directory,
                ..
            } => {
                // Another client may have come to the new file first, by another name.
                let is_alone = file == reserved || self.is_unopened(file);
                let is_ours = self.decides_about(file, r.incarnation, permit);
                if !is_alone || !is_ours || !self.is_calm(r.share, file) {
                    return None;
                }
                self.apply_locally(now, |state, fx| {
                    confirm::confirm(state, fx, id, file, create_action, is_directory, by)
                })
            }
            _ => self.apply_locally(now, |state, fx| confirm::abort(state, fx, id, by)),
        };
        self.note_local(id, reserved);
        Some(outcome)
    }

    fn reserve_here(
        &mut self,
        now: LogTime,
        r: &OpenRequest,
        permit: Permit<'_>,
    ) -> Option<Outcome> {
        let place = match (r.file, r.claim) {
            (Some(file), _) if r.overwrites && self.may_enter(file, r.incarnation, permit) => file,
            // A new stream has a colon.
            (None, Some(name))
                if !r.path.contains(':') && self.gives_names(r.incarnation, permit) =>
            {
                name.key().unnamed()
            }
            _ => return None,
        };
        if !self.is_for_one_node(r) || !self.is_unopened(place) || !self.is_calm(r.share, place) {
            return None;
        }
        let id = self.next_local(r.incarnation, None);
        let outcome =
            self.apply_locally(now, |state, fx| open::reserve_at(state, fx, r, id, place));
        self.note_local(id, place);
        Some(outcome)
    }
}
