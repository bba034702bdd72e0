//! Local opens of existing files, and their end.

use smb_types::{AccessMask, CreateOptions, OplockLevel, ShareAccess};

use super::table::caches;
use super::{PATH_BYTES_MAX, Permit};
use crate::arbiter::create;
use crate::command::{
    Command, OpenRequest, RequestedDurability, RequestedOplock, close, durability, open,
};
use crate::effects::owned;
use crate::id::{FileKey, LogTime, OpenId};
use crate::outcome::Outcome;
use crate::record::{Link, Node, Open, OpenState, PendingDelete};
use crate::state::State;

/// A node has no more local opens: the log decides the next ones.
const LOCAL_OPENS_MAX: usize = 1024;
/// No file has more local opens.
const LOCAL_OPENS_OF_FILE_MAX: usize = 16;

impl State {
    /// Decides `OpenFile`.
    pub(super) fn open_here(
        &mut self,
        now: LogTime,
        command: &Command,
        permit: Permit<'_>,
    ) -> Option<Outcome> {
        let Command::OpenFile(r) = command else {
            return None;
        };
        let key = r.file?;
        if r.overwrites || !self.may_enter(key, r.incarnation, permit) || !self.is_for_one_node(r) {
            return None;
        }
        let is_beside = self.has_record_of(key) && !self.has_local_record(key);
        let is_possible = if is_beside {
            self.goes_beside(r, key)
        } else {
            (permit.is_settled || self.has_local_record(key)) && self.is_open_for(r, key)
        };
        // A cache may have an open outlive its client and node, and then its locks.
        if !is_possible || (caches(r) && self.is_locked_here(key)) {
            return None;
        }
        let id = self.next_local(r.incarnation, is_beside.then_some(key));
        let outcome = self.apply_locally(now, |state, fx| {
            if is_beside {
                open::open_beside(state, fx, r, id)
            } else {
                open::open_as(state, fx, r, |_| id)
            }
        });
        self.note_local(id, key);
        Some(outcome)
    }

    /// Decides `CloseOpen` and `EndReplay` of a local open.
    pub(super) fn release_here(&mut self, now: LogTime, command: &Command) -> Option<Outcome> {
        let (Command::CloseOpen { open, by } | Command::EndReplay { open, by }) = *command else {
            return None;
        };
        let record = self.open(open).filter(|_| self.is_local(open))?;
        let (key, is_beside) = (record.file?, self.is_beside(record));
        let closes = matches!(command, Command::CloseOpen { .. });
        // The log has to remember a deletion that has not happened yet.
        if closes && self.deletes_at_close(open) {
            return None;
        }
        let outcome = self.apply_locally(now, |state, fx| {
            if !closes {
                return durability::end_replay(state, fx, open, by);
            }
            owned(state, fx, open, by)?;
            state.forget_local_locks(open);
            if is_beside {
                state.remove_open(open);
                return Ok(Outcome::Closed { delete: None });
            }
            close::close(state, fx, open, by)
        });
        self.note_local(open, key);
        Some(outcome)
    }

    /// Whether the close of an open leaves its file marked for deletion.
    pub(super) fn deletes_at_close(&self, open: OpenId) -> bool {
        self.open(open).is_some_and(|open| {
            // Beside a record, the other opens of the file decide when it goes.
            open.delete_on_close || (self.is_marked(open) && !self.is_beside(open))
        })
    }

    /// The name that may be removed before its open is closed, because no other client or node
    /// knows of the open. [`Self::removed_here`] reports the removal.
    #[must_use]
    pub fn removal_before_close(&self, id: OpenId) -> Option<PendingDelete> {
        let open = self
            .open(id)
            .filter(|_| self.is_local(id) && self.deletes_at_close(id))?;
        Some(PendingDelete {
            file: open.file?,
            share: open.share,
            path: open.path.to_string(),
            is_directory: false,
            node: open.owner?.node,
        })
    }

    /// The file of a local open that was to delete it is gone: its close deletes nothing. False:
    /// the open has been flushed, and the log decides its close.
    pub fn removed_here(&mut self, now: LogTime, open: OpenId) -> bool {
        let record = self.open(open).filter(|_| self.is_local(open));
        let Some((file, link)) = record.and_then(|o| Some((o.file?, Link::of(o.file?, o)))) else {
            return false;
        };
        self.apply_locally(now, |state, _| {
            state.edit_open(open, |open| open.delete_on_close = false);
            if state.has_local_record(file) {
                state.unmark(file, &link);
            }
            Ok(Outcome::Done)
        });
        true
    }

    /// Whether a request asks for nothing that other nodes must know or that must outlive this
    /// one, and waits for no name.
    pub(super) fn is_for_one_node(&self, r: &OpenRequest) -> bool {
        let is_persistent = matches!(r.durability, RequestedDurability::Persistent { .. })
            && self.share(r.share).is_none_or(|share| share.settings.ca);
        !r.replay
            && !is_persistent
            && r.app_instance.is_none()
            && r.path.len() <= PATH_BYTES_MAX
            && r.claim
                .is_none_or(|name| self.claimants(name).next().is_none())
            && (!r.is_directory || (!deletes(r) && self.is_harmless_directory(r)))
            && self.local_open_count() < LOCAL_OPENS_MAX
    }

    /// Whether no other node has to find an open of a directory. They look for leases, and for what
    /// keeps names from being given there.
    fn is_harmless_directory(&self, r: &OpenRequest) -> bool {
        let is_alone = self.nodes().filter(|node| Node::is_live(node)).count() == 1;
        let shares = r.share_access.contains(ShareAccess::WRITE);
        is_alone || (!caches(r) && shares && !r.granted_access.contains(AccessMask::DELETE))
    }

    /// Whether a file that the log does not know can be opened without a question to any client.
    fn is_open_for(&self, r: &OpenRequest, key: FileKey) -> bool {
        let caches = caches(r);
        let goes_with = |open: &Open| {
            let is_uncached = open.lease.is_none() && open.oplock.level == OplockLevel::None;
            !self.deletes_at_close(open.id)
                && open.state == OpenState::Open
                && open.pending_path.is_none()
                && ((open.lease.is_some() && open.lease == r.lease_id())
                    || (is_uncached && !caches))
        };
        let opens = || self.file(&key).into_iter().flat_map(|file| &file.opens);
        self.is_calm(r.share, key)
            && opens().count() < LOCAL_OPENS_OF_FILE_MAX
            && (!deletes(r) || opens().count() == 0)
            && opens().filter_map(|id| self.open(*id)).all(goes_with)
            // The record that they stood beside has gone.
            && self.opens_beside(key).next().is_none()
    }

    /// Whether a file with a record can be opened beside it: all its opens are at this node, and
    /// none of them, nor the newcomer, would notice.
    fn goes_beside(&self, r: &OpenRequest, key: FileKey) -> bool {
        let Some(file) = self.file(&key) else {
            return false;
        };
        let shares_lease = || {
            let lease = r.lease_id().and_then(|id| file.leases.get(&id));
            lease.is_some_and(|l| !l.breaking && matches!(r.oplock, RequestedOplock::Lease(asked) if l.state.contains(asked.state)))
        };
        let is_ours = |open: &Open| {
            open.is_owned_by(r.incarnation)
                && open.state == OpenState::Open
                && open.pending_path.is_none()
                // A logon at another node can close it, and would delete the file under this open.
                && !open.delete_on_close
        };
        self.is_calm(r.share, key)
            && !r.granted_access.contains(AccessMask::DELETE)
            && (!caches(r) || shares_lease())
            && file.marked.is_empty()
            && file.opens.len() <= LOCAL_OPENS_OF_FILE_MAX
            && file
                .opens
                .iter()
                .filter_map(|id| self.open(*id))
                .all(is_ours)
            && !create::meets_anybody(self, r, key)
            && self.opens_beside(key).count() < LOCAL_OPENS_OF_FILE_MAX
    }
}

/// Whether a file is to go with this open.
fn deletes(r: &OpenRequest) -> bool {
    r.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
}
