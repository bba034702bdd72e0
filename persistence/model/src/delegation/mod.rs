//! Delegation: a node decides commands about some files without the Raft log, and records the
//! result later (docs/design/opens.md).
//!
//! `table` says for every command where it may be decided and which holder has to consent.
//! `opens`, `reservations`, `locks` and `names` check that no other client or node is concerned,
//! then run the log's own function for the command on the local layer of the state. `flush` packs
//! that layer into commands, and `apply` records them. `wanted` names the delegations that a
//! command lacks.

pub(crate) mod apply;
mod consent;
mod flush;
mod locks;
mod names;
mod opens;
mod reservations;
mod table;
mod wanted;

pub use flush::WithLocks;
pub use table::LocalRule;

use crate::arbiter::blocked::LocalChange;
use crate::command::Command;
use crate::effects::{CommandResult, Effects};
use crate::id::{FileKey, Incarnation, LogTime, ShareId};
use crate::outcome::Outcome;
use crate::record::Grip;
use crate::state::State;

/// Longer paths are left to the log: the local opens of one file must fit into one flush.
const PATH_BYTES_MAX: usize = 4096;

/// The facts about a node that its records do not hold.
#[derive(Clone, Copy)]
pub struct Permit<'a> {
    /// Whether the node still uses a delegation: it has not consented to its end.
    pub uses: &'a dyn Fn(Grip) -> bool,
    /// No READ or WRITE that was admitted earlier can still reach the files of the command.
    pub is_settled: bool,
    /// The directory of the command, as in [`Command::InFolder`].
    pub folder: Option<FileKey>,
    /// Whether the node may begin a change that no recorded open shows.
    pub may_change: &'a dyn Fn(&State, LocalChange) -> bool,
}

impl State {
    /// Decides a command without the log; None: the log has to. No flush of the files that the
    /// command meets may be in progress, and unless it is a [`LocalRule::Release`], no other
    /// command about them.
    pub fn decide_locally(
        &mut self,
        now: LogTime,
        command: &Command,
        permit: Permit<'_>,
    ) -> Option<Outcome> {
        let rule = command.local_rule().filter(|_| self.delegates())?;
        let is_hidden = (command.local_change()).is_some_and(|it| !(permit.may_change)(self, it));
        if is_hidden || self.blocked_by(command, permit.folder).is_some() {
            return None;
        }
        match rule {
            LocalRule::Open => self.open_here(now, command, permit),
            LocalRule::Create => self.create_here(now, command, permit),
            LocalRule::Lock => self.lock_here(now, command, permit),
            LocalRule::Name => self.name_here(now, command, permit),
            LocalRule::Release => self.release_here(now, command),
        }
    }

    /// The delegation of a file, if an incarnation holds it and still uses it.
    fn grip_on(&self, file: FileKey, by: Incarnation, permit: Permit<'_>) -> Option<Grip> {
        let (grip, holder) = self.holder_of(file)?;
        (holder.incarnation == by && (permit.uses)(grip)).then_some(grip)
    }

    fn decides_about(&self, file: FileKey, by: Incarnation, permit: Permit<'_>) -> bool {
        self.grip_on(file, by, permit).is_some()
    }

    /// Whether an incarnation may open a file that it has found by name. A range also covers files
    /// that other nodes are making, and only the folder's holder knows every claim on a name.
    fn may_enter(&self, file: FileKey, by: Incarnation, permit: Permit<'_>) -> bool {
        let grip = self.grip_on(file, by, permit);
        grip.is_some_and(|grip| !grip.is_range() || self.gives_names(by, permit))
    }

    /// Whether an incarnation may give names in the folder of a command.
    fn gives_names(&self, by: Incarnation, permit: Permit<'_>) -> bool {
        let holder = self.holder_of_names(permit.folder);
        holder.is_some_and(|(grip, holder)| holder.incarnation == by && (permit.uses)(grip))
    }

    /// Whether no stream, deletion or directory rename concerns a file.
    fn is_calm(&self, share: ShareId, key: FileKey) -> bool {
        key == key.unnamed()
            && self.named_streams(&key).next().is_none()
            && self.deletes_of(key).next().is_none()
            && self.moving_directories(share).next().is_none()
    }

    fn is_unopened(&self, file: FileKey) -> bool {
        !self.has_record_of(file) && !self.is_open_here(file)
    }

    /// Runs one of the log's functions on the local layer.
    fn apply_locally(
        &mut self,
        now: LogTime,
        act: impl FnOnce(&mut Self, &mut Effects) -> CommandResult,
    ) -> Outcome {
        let mut fx = Effects::new(now);
        let (Ok(outcome) | Err(outcome)) = self.change_locally(now, |state| act(state, &mut fx));
        #[cfg(debug_assertions)]
        if let Err(broken) = self.check_changed() {
            panic!("an invariant is broken by a local decision: {broken}");
        }
        outcome
    }
}
