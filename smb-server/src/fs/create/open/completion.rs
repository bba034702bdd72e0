//! What follows when a file is open: its record, its handle, and what becomes of a reservation that
//! is not used.

use std::sync::atomic::Ordering;

use persistence_model::{Command, FileKey, Grant, LeaseId, Open, OpenId, OpenRequest, Outcome};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::{CreateAction, NtStatus};

use super::{AttemptEnd, Failure, FileChange, OpenAttempt};
use crate::{
    blocking::blocking,
    error::Refusal,
    fs::{
        FileOp,
        create::{
            Opened,
            attach::attach,
            backend_handle::{self, BackendHandle},
            interrupted_rename,
            obstacles::{Named, removal_under_way},
            target_file::TargetFile,
        },
        data_change::note_resized,
        parent_lease,
        wait::{Freed, Holder, propose_and_wait, wait_for_holder},
    },
    notify,
    store::StoreExt as _,
};

impl OpenAttempt<'_> {
    /// Ends a reservation: it is confirmed, given back, or kept for the next replay.
    pub(super) async fn complete(
        &mut self,
        target: &TargetFile<'_>,
        reservation: OpenId,
        change: Result<FileChange, Failure>,
    ) -> Result<AttemptEnd, Refusal> {
        let (handle, create_action, is_directory) = match change {
            Ok(FileChange::Made {
                handle,
                action,
                is_directory,
            }) => (handle, action, is_directory),
            Ok(FileChange::NameChanged) => {
                self.abort(reservation).await;
                return Ok(AttemptEnd::NoReplay);
            }
            Err(Failure { refusal, is_kept }) => {
                if !is_kept {
                    self.abort(reservation).await;
                }
                return Err(refusal);
            }
        };
        let file = target.tree.share.file_key(handle.file.key());
        let by = self.caller.server().store.incarnation();
        let command = || Command::ConfirmOpen {
            open: reservation,
            file,
            create_action,
            is_directory,
            by,
        };
        let grant = match propose_and_wait(self.caller, command, None).await {
            Ok(Outcome::Opened(grant) | Outcome::Replayed(grant)) => grant,
            // Another client has opened the file before it was in the records, and deletes it. The
            // reservation is gone; the next attempt waits for the removal, as any newcomer does.
            Ok(Outcome::Refused(status))
                if status == NtStatus::DELETE_PENDING || target.is_gone(&handle)? =>
            {
                return Ok(AttemptEnd::NoReplay);
            }
            Ok(Outcome::Refused(status)) => {
                return Err(Refusal::new(
                    status,
                    "the records refuse the file that was made",
                ));
            }
            Ok(_) => {
                return Err(Refusal::new(
                    NtStatus::INTERNAL_ERROR,
                    "an outcome that does not belong to a confirmation",
                ));
            }
            Err(refusal) => {
                // Cancelled while it waited: no replay will come for the reservation. With an
                // unknown outcome one will.
                if refusal.status != NtStatus::FILE_NOT_AVAILABLE {
                    self.abort(reservation).await;
                }
                return Err(refusal);
            }
        };
        let metadata = target.metadata(&handle)?;
        if metadata.links == 0 && target.is_gone(&handle)? {
            // Made, but not yet in the records: another client has opened and deleted it.
            self.withdraw(grant.open).await;
            return Ok(AttemptEnd::Again);
        }
        self.done(grant, handle, &metadata).await
    }

    /// The reservation that the first try of a replayed CREATE has left at this node. The records
    /// take it for a CREATE in progress, but that try has ended: a replay does not overtake it.
    pub(super) async fn own_reservation(
        &self,
        request: &persistence_model::OpenRequest,
    ) -> Result<Option<OpenId>, Refusal> {
        let Some(guid) = request.create_guid.filter(|_| self.is_known) else {
            return Ok(None);
        };
        let store = &self.caller.server().store;
        store.catch_up().await?;
        let left = store.with_state(|state| {
            state.opens_by_create_guid(guid).find_map(|open| {
                let first = open.request.as_ref()?;
                let is_own = open.state == persistence_model::OpenState::Reserved
                    && open.is_owned_by(request.incarnation)
                    && (first.client_guid, &first.user) == (request.client_guid, &request.user);
                is_own.then_some((open.id, first.session))
            })
        });
        match left {
            Some((open, session)) if session != request.session => {
                self.abort(open).await;
                Ok(None)
            }
            left => Ok(left.map(|(open, _)| open)),
        }
    }

    /// Makes sure that a reservation still protects a change of the file system.
    pub(super) fn check_reserved(&self, reservation: OpenId) -> Result<(), Refusal> {
        let store = &self.caller.server().store;
        let is_ours = |open: &Open| open.is_owned_by(store.incarnation());
        if store.with_state(|state| state.open(reservation).is_some_and(is_ours))
            && store.lease_valid()
        {
            return Ok(());
        }
        Err(Refusal::new(
            NtStatus::FILE_NOT_AVAILABLE,
            "the session or the node's lease has ended",
        ))
    }

    /// Tells whether a client's rename has taken a granted open along, or is about to. Such an open
    /// came first; giving it back would delete the renamed file if it deletes on close.
    pub(super) fn was_renamed(&self, id: OpenId, request: &OpenRequest) -> bool {
        self.caller.server().store.with_state(|state| {
            let is_renaming =
                |other: &&Open| other.file == request.file && other.pending_path.is_some();
            state
                .open(id)
                .is_some_and(|open| *open.path != request.path)
                || state
                    .opens_at(request.share, &request.path)
                    .iter()
                    .any(is_renaming)
        })
    }

    /// Gives the client its open.
    pub(super) async fn done(
        &mut self,
        grant: Grant,
        handle: BackendHandle,
        metadata: &smb_backend::Metadata,
    ) -> Result<AttemptEnd, Refusal> {
        let maximal_access = handle.maximal;
        let open = attach(self.caller, &grant, handle).await?;
        if let CreateAction::Overwritten | CreateAction::Superseded = grant.create_action
            && !open.tree.share.is_ca
        {
            note_resized(&open);
        }
        if let Some(target) = &self.params.link_target {
            _ = open.optional().link_target.set(target.clone());
        }
        if self.params.allocation > 0 {
            open.reserves_room.store(true, Ordering::Release);
            // Without the record, only unused space stays allocated after a failover.
            _ = crate::handle_records::record(self.caller.server(), &open).await;
        }
        Ok(AttemptEnd::Done(Box::new(Opened {
            grant,
            open,
            metadata: metadata.clone(),
            maximal_access,
        })))
    }

    /// The CREATE has been answered before, here or on another node: the same answer again.
    pub(super) async fn replayed(&mut self, mut grant: Grant) -> Result<AttemptEnd, Refusal> {
        let session = self.caller.session()?;
        let open = match self.caller.server().open_of_session(session, grant.open) {
            Some(open) => {
                self.caller.opened(open.file_id);
                open
            }
            None => {
                let store = &self.caller.server().store;
                let record = store.with_state(|state| state.open(grant.open).cloned());
                let record = record.ok_or(Refusal::new(
                    NtStatus::FILE_NOT_AVAILABLE,
                    "the open was closed by force before it was answered",
                ))?;
                let (server, tree) = (self.caller.server(), self.caller.tree()?);
                // A first try that has changed the file is not repeated on another one.
                let found = match backend_handle::find_recorded(&tree.share, &record)? {
                    None if grant.create_action != CreateAction::Opened => {
                        backend_handle::find_moved(server, tree, &record)?
                    }
                    found => found.map(|(handle, _)| handle),
                };
                let Some(handle) = found else {
                    // The file went while the first try was granted, and its node died before it
                    // noticed: no client has heard of this open.
                    self.withdraw(grant.open).await;
                    return Ok(AttemptEnd::NoReplay);
                };
                interrupted_rename::settle(self.caller, &mut grant, &handle).await?;
                attach(self.caller, &grant, handle).await?
            }
        };
        let file = open.view()?;
        let metadata = blocking(|| file.metadata())?;
        Ok(AttemptEnd::Done(Box::new(Opened {
            maximal_access: open.granted_access,
            grant,
            open,
            metadata,
        })))
    }

    /// Outcomes that are the same for every kind of opening.
    pub(super) async fn unexpected(
        &mut self,
        named: Option<Named<'_>>,
        outcome: Outcome,
    ) -> Result<AttemptEnd, Refusal> {
        match outcome {
            Outcome::Refused(NtStatus::DELETE_PENDING)
                if removal_under_way(self.caller, named).await? =>
            {
                Ok(AttemptEnd::Again)
            }
            Outcome::Refused(status) => Err(Refusal::new(status, "the records refuse the open")),
            Outcome::OwnerAlive {
                open,
                node,
                incarnation,
                ..
            } => {
                let holder = Holder {
                    open,
                    node,
                    incarnation,
                };
                match wait_for_holder(self.caller, holder).await? {
                    Freed::Maybe => Ok(AttemptEnd::Again),
                    Freed::No => Err(Refusal::new(
                        NtStatus::FILE_NOT_AVAILABLE,
                        "the handle's node has not been declared dead yet",
                    )),
                }
            }
            Outcome::Reserved { open, .. } => {
                self.abort(open).await;
                Ok(AttemptEnd::Again)
            }
            Outcome::Rejected(rejection) => {
                tracing::warn!(%rejection, "CREATE rejected by the cluster database; the client retries");
                Err(Refusal::new(
                    NtStatus::FILE_NOT_AVAILABLE,
                    "rejected by the records",
                ))
            }
            _ => Err(Refusal::new(
                NtStatus::INTERNAL_ERROR,
                "an outcome that does not belong to a CREATE",
            )),
        }
    }

    /// Gives back a granted open whose name has lost the file. The CREATE begins again, so this
    /// open must delete nothing.
    pub(super) async fn withdraw(&self, open: OpenId) {
        let server = self.caller.server();
        if (server.store).with_state(|state| state.is_withdrawn_by_abort(open)) {
            self.abort(open).await;
        } else {
            backend_handle::close(server, open).await;
        }
    }

    /// Gives a reservation back.
    pub(super) async fn abort(&self, open: OpenId) {
        let command = Command::AbortOpen {
            open,
            by: self.caller.server().store.incarnation(),
        };
        if let Err(refusal) = self.caller.server().propose(command).await {
            tracing::debug!(
                because = refusal.because,
                "a reservation is given back with its session"
            );
        }
    }

    /// Tells those who watch the directory, and those who cache it, what has become of the name.
    pub(super) fn report(
        &self,
        target: &TargetFile<'_>,
        handle: &BackendHandle,
        op: FileOp,
        (action, filter): (NotifyAction, CompletionFilter),
    ) {
        self.done.get_or_init(|| op);
        let (server, share) = (self.caller.server(), &target.tree.share);
        // The directory lease under which the client says that it creates or overwrites.
        let lease = self.params.lease.as_ref();
        let own_lease = lease
            .and_then(|lease| lease.parent_key())
            .map(|key| LeaseId {
                client_guid: self.caller.connection().client_guid(),
                key,
            });
        parent_lease::entry_changed(server, share, &handle.path, own_lease);
        let stream = handle.stream.as_deref();
        let change = notify::NamedChange {
            path: &handle.path,
            stream: stream.filter(|_| action == NotifyAction::AddedStream),
            action,
            filter,
        };
        notify::report_all(server, share.share_id, &[change]);
    }

    /// Tells whether the directory that is to hold the target is marked for deletion.
    pub(super) async fn parent_is_going(
        &mut self,
        target: &TargetFile<'_>,
    ) -> Result<bool, Refusal> {
        if !self.parent_is_marked(target) {
            return Ok(false);
        }
        // Another node may have answered the request that takes the mark back.
        self.caller.server().store.catch_up().await?;
        Ok(self.parent_is_marked(target))
    }

    fn parent_is_marked(&self, target: &TargetFile<'_>) -> bool {
        let name = &self.params.target;
        let parent = if name.stream.is_some() {
            Some(name.path.clone())
        } else {
            name.path.parent()
        };
        let Some(parent) = parent else { return false };
        let parent = parent.to_smb();
        let marked: Vec<_> = self.caller.server().store.with_state(|state| {
            let share = target.tree.share.share_id;
            let has_mark = |key: &FileKey| state.file(key).is_some_and(|it| !it.marked.is_empty());
            if !state.files_at(share, &parent).iter().any(has_mark) {
                return Vec::new();
            }
            let opens = state.opens_at(share, &parent);
            let marked = opens.into_iter().filter(|open| state.is_marked(open));
            marked.map(|open| open.file).collect()
        });
        // A marked file may have been moved outside SMB, and left its name to another one.
        !marked.is_empty() && marked.contains(&target.key_of_parent())
    }
}
