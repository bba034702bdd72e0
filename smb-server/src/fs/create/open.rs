//! Opening, creating and overwriting by name: look, decide, ask the records, change the file
//! system, confirm (MS-SMB2 3.3.5.9).
//!
//! Names may change between any two steps, by other nodes too: an attempt that finds another file
//! than it looked at begins anew. What changes the file system is reserved before and confirmed
//! after; a node that dies in between leaves a reservation which the replay takes up.

mod abandoned;
mod completion;
mod create_guid;
mod new_stream;
mod overwrite;
mod refused_replay;
mod stale_name;
mod take_up;

use std::sync::{Arc, OnceLock};

use persistence_model::{
    Command, FileKey, LeaseId, NameClaim, OpenRequest, Outcome, RequestedDurability,
    RequestedOplock,
};
use smb_backend::{BackendError, FileKind};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::{AccessMask, CreateAction, CreateOptions, LeaseState, NtStatus};

pub(super) use self::refused_replay::refuse;

use self::create_guid::{caching_of_first_try, end_replays, is_known_replay, refuse_second};
use super::{
    Opened,
    backend_handle::BackendHandle,
    obstacles::{Named, is_finished_soon, is_removed_soon, open_when_free},
    params::CreateParams,
    plan::{self, Plan},
    target_file::TargetFile,
};
use crate::{
    access::{self, Unproven},
    error::Refusal,
    fs::{
        Caller, FileOp, semantics,
        target::{Found, record_path},
        view,
        wait::propose_and_wait_while,
    },
    local_programs,
    store::StoreExt as _,
};

/// How often a CREATE begins anew because the name changed under it.
const ATTEMPTS_MAX: usize = 32;
/// How many of those may follow the loss of a stream's file.
const STREAM_REPEATS: usize = 4;
/// How many may follow a sharing violation.
const CONFLICT_REPEATS: usize = 3;

/// Where an attempt ends.
enum AttemptEnd {
    /// The client has its open.
    Done(Box<Opened>),
    /// The name has changed meanwhile, or a handle was let go: begin anew.
    Again,
    /// The records do not know this CREATE, so it is no replay: begin anew without that thought.
    NoReplay,
}

/// What an attempt wants of the records, beside what the client has asked for.
#[derive(Default)]
struct Wanted {
    /// The file, if it exists.
    file: Option<FileKey>,
    /// Its path as it is spelled on disk; the client's if it does not exist.
    path: Option<String>,
    /// Its name in its directory.
    claim: Option<NameClaim>,
    is_directory: bool,
    granted: AccessMask,
    /// The most that the client could have had.
    maximal: AccessMask,
    overwrites: bool,
    /// On a share with `shared-use`: the most that may be cached. None: no limit.
    caching: Option<LeaseState>,
}

/// What became of a reserved CREATE in the file system.
enum FileChange {
    /// The file is there as the client wants it.
    Made {
        handle: BackendHandle,
        action: CreateAction,
        is_directory: bool,
    },
    /// The name is another file's by now.
    NameChanged,
}

/// Why the file system was not changed.
struct Failure {
    refusal: Refusal,
    /// The reservation stays for the next replay.
    is_kept: bool,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self {
            refusal,
            is_kept: false,
        }
    }
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        Refusal::from(error).into()
    }
}

impl Failure {
    fn kept(error: impl Into<Refusal>) -> Self {
        Self {
            refusal: error.into(),
            is_kept: true,
        }
    }
}

/// Answers a CREATE by name.
pub(super) async fn open(
    caller: &mut dyn Caller,
    params: &CreateParams,
    done: &OnceLock<FileOp>,
) -> Result<Opened, Refusal> {
    end_replays(caller, params).await?;
    refuse_second(caller, params)?;
    let is_known = is_known_replay(caller, params);
    let mut attempt = OpenAttempt {
        caller,
        params,
        done,
        is_known,
        checked: None,
        denied: None,
        reserving: None,
        has_waited: false,
        conflicts: 0..CONFLICT_REPEATS,
    };
    // A stream takes several lookups, and its file may be renamed or deleted between two of them.
    let mut repeats = 0..STREAM_REPEATS * usize::from(params.target.stream.is_some());
    let gone = Refusal::from(BackendError::NotFound {
        path: String::new(),
    });
    let mut may_lack_lease = true;
    for _ in 0..ATTEMPTS_MAX {
        match attempt.run().await {
            Ok(AttemptEnd::Done(opened)) => return Ok(*opened),
            Ok(AttemptEnd::Again) => {}
            Ok(AttemptEnd::NoReplay) => attempt.is_known = false,
            Err(refusal) if refusal == gone && repeats.next().is_some() => {}
            // With `shared-use`, the first try may have got its lease while this one asked for none.
            Err(refusal)
                if refusal.status == NtStatus::ACCESS_DENIED
                    && std::mem::take(&mut may_lack_lease)
                    && caching_of_first_try(attempt.caller, params).is_some() =>
            {
                attempt.is_known = true;
            }
            Err(refusal) => return Err(refusal),
        }
    }
    Err(Refusal::new(
        NtStatus::FILE_NOT_AVAILABLE,
        "the name keeps changing",
    ))
}

/// A CREATE that is tried, until it is answered.
struct OpenAttempt<'a> {
    caller: &'a mut dyn Caller,
    params: &'a CreateParams,
    /// What it has done to the file system.
    done: &'a OnceLock<FileOp>,
    /// The records have this CREATE already: what it finds may be its own work.
    is_known: bool,
    /// The unfinished file that it has looked for last; `Some(None)`: there was none.
    checked: Option<Option<smb_backend::FileKey>>,
    /// The new stream that it was denied last.
    denied: Option<persistence_model::FileKey>,
    /// Held from its first reservation on.
    reserving: Option<Arc<()>>,
    /// It has had to wait for another client, and so takes no kernel lease. Only a handle answers the
    /// break of one, and that client may have to open the file to come back.
    has_waited: bool,
    conflicts: std::ops::Range<usize>,
}

impl OpenAttempt<'_> {
    async fn run(&mut self) -> Result<AttemptEnd, Refusal> {
        let params = self.params;
        let (target, found, file) = match TargetFile::reach_and_find(self.caller, params) {
            Ok((target, found, file)) => (Some(target), found, file),
            Err(why) if self.is_known && why != access::SYMLINK_ON_THE_WAY => (None, None, None),
            Err(refusal) => {
                let is_again = refusal == access::UNFINISHED_ON_THE_WAY
                    && Box::pin(self.finish_path()).await?;
                return is_again.then_some(AttemptEnd::Again).ok_or(refusal);
            }
        };
        if let Some(target) = target.as_ref().filter(|_| !self.is_known) {
            target.check_reparse_points(found.as_ref())?;
            let is_unfinished = found.as_ref().is_some_and(|f| f.metadata.is_unfinished());
            if is_unfinished && Box::pin(self.finish_path()).await? {
                return Ok(AttemptEnd::Again);
            }
        }
        let plan = match self.plan(found.as_ref()) {
            Ok(plan) => plan,
            Err(refusal) if self.may_be_answered(&refusal, found.as_ref()) => {
                return self.ask_for_replay(refusal).await;
            }
            Err(refusal) => {
                let is_again = refusal.status == NtStatus::OBJECT_NAME_COLLISION
                    && Box::pin(is_removed_soon(self.caller, found.as_ref())).await?;
                return is_again.then_some(AttemptEnd::Again).ok_or(refusal);
            }
        };
        let Some(target) = target else {
            let missing = Refusal::new(
                NtStatus::OBJECT_PATH_NOT_FOUND,
                "a directory on the way is missing",
            );
            return self.ask_for_replay(missing).await;
        };
        match (plan, found) {
            (Plan::Create(kind), _) => self.create(&target, kind).await,
            (Plan::Open, Some(found)) => self.open_found(&target, &found, file, false).await,
            (Plan::Overwrite, Some(found)) => self.open_found(&target, &found, file, true).await,
            (Plan::Open | Plan::Overwrite, None) => Err(Refusal::new(
                NtStatus::INTERNAL_ERROR,
                "a plan for a file that is not there",
            )),
        }
    }

    fn plan(&self, found: Option<&Found>) -> Result<Plan, Refusal> {
        let is_absent = |found: &Found| {
            let stream = found.stream.as_deref();
            stream.is_some_and(|stream| {
                semantics::is_absent(self.caller, stream, found.metadata.size)
            })
        };
        if !self.is_known && found.is_some_and(is_absent) {
            // It is on disk, so what would create it opens it.
            return plan::decide(self.params, None, false).map(|_| Plan::Open);
        }
        let plan = plan::decide(self.params, found, self.is_known)?;
        let deletes = self.params.options.contains(CreateOptions::DELETE_ON_CLOSE);
        if let Some(found) =
            found.filter(|it| deletes && !self.is_known && it.metadata.is_directory())
        {
            let share = self.caller.tree()?.share.share_id;
            view::check_not_configured(self.caller.server(), share, &found.path)?;
        }
        Ok(plan)
    }

    /// The request to the records.
    ///
    /// # Errors
    /// INVALID_PARAMETER for a lease key of another file; what the session and tree can end with.
    fn request(&self, wanted: Wanted) -> Result<OpenRequest, Refusal> {
        let (caller, params) = (&*self.caller, self.params);
        let session = caller.session()?;
        let user = session.user().ok_or(Refusal::new(
            NtStatus::USER_SESSION_DELETED,
            "the session is not set up",
        ))?;
        // MS-SMB2 3.3.5.9.6
        // Durable handles of the first version are for files; persistent ones may be directories.
        let durability = match params.durability {
            RequestedDurability::V1 | RequestedDurability::V2 { .. } if wanted.is_directory => {
                RequestedDurability::None
            }
            other => other,
        };
        let oplock = params.oplock_for(wanted.is_directory);
        let caching = self.is_known.then(|| caching_of_first_try(caller, params));
        let caching = caching.flatten().or(wanted.caching);
        let oplock = caching.map_or(oplock, |most| {
            local_programs::limited(oplock, durability, most)
        });
        if let (RequestedOplock::Lease(lease), RequestedOplock::None) = (params.oplock, oplock) {
            // MS-SMB2 3.3.5.9.8
            // Also where no lease can be granted, a key that belongs to another file is a mistake.
            let id = LeaseId {
                client_guid: caller.connection().client_guid(),
                key: lease.key,
            };
            let elsewhere = caller.server().store.with_state(|state| {
                state
                    .files_of_lease(id)
                    .any(|other| Some(other.key) != wanted.file && !other.is_marked_for(id))
            });
            if elsewhere {
                return Err(Refusal::invalid("the lease key belongs to another file"));
            }
        }
        Ok(OpenRequest {
            node: caller.server().store.node(),
            incarnation: caller.server().store.incarnation(),
            session: session.session_id,
            share: caller.tree()?.share.share_id,
            client_guid: caller.connection().client_guid(),
            create_guid: params.create_guid,
            user: user.sid.clone(),
            file: wanted.file,
            path: wanted.path.unwrap_or_else(|| {
                record_path(&params.target.path, params.target.stream.as_deref())
            }),
            claim: wanted.claim,
            is_directory: wanted.is_directory,
            desired_access: params.desired_access,
            granted_access: wanted.granted,
            share_access: params.share_access,
            create_options: params.options,
            file_attributes: params.attributes,
            overwrites: wanted.overwrites,
            oplock,
            durability,
            // MS-SMB2 3.3.5.9.13
            // Only who may read the file closes the open that the application had elsewhere.
            app_instance: params
                .app_instance
                .filter(|_| wanted.maximal.contains(access::FILE_GENERIC_READ)),
            replay: caller.is_replay(),
            dialect_3x: caller.dialect().is_3x(),
        })
    }

    /// MustWait: `is_current` was false after a wait.
    async fn reserve_while(
        &mut self,
        folder: Option<FileKey>,
        request: &OpenRequest,
        is_current: impl Fn() -> bool,
    ) -> Result<Outcome, Refusal> {
        self.reserving = Some(Arc::clone(&self.caller.session()?.reserving));
        if let Some(open) = self.own_reservation(request).await? {
            return Ok(Outcome::Reserved {
                open,
                resumed: true,
            });
        }
        let command = || Command::ReserveOpen(Box::new(request.clone()));
        propose_and_wait_while(self.caller, folder, command, None, is_current).await
    }

    /// Opens or overwrites a file that exists. `file`: as it was opened to look at it.
    async fn open_found(
        &mut self,
        target: &TargetFile<'_>,
        found: &Found,
        file: Option<Unproven>,
        overwrites: bool,
    ) -> Result<AttemptEnd, Refusal> {
        let watch = target.watch_of_own_lease(self.caller, found, overwrites);
        let watch = watch.filter(|_| !self.has_waited);
        let shared = (watch.as_ref())
            .map(|it| Unproven::new(Arc::clone(&it.descriptor.file), found.path.clone()));
        let unproven = match shared.or_else(|| target.open_met(file?, found, overwrites)) {
            None => open_when_free(self.caller, target, found, overwrites).await?,
            at_hand => at_hand,
        };
        let Some(unproven) = unproven else {
            return Ok(AttemptEnd::Again);
        };
        let mut handle = match target.prove(unproven, found, overwrites) {
            Ok(handle) => BackendHandle { watch, ..handle },
            // What the first try had made, and given a descriptor that lets its creator do less
            // than the CREATE itself.
            Err(refusal) if self.is_known => return self.ask_for_replay(refusal).await,
            // The file was looked at before its descriptor was.
            Err(_)
                if found.metadata.is_unfinished()
                    && is_finished_soon(self.caller, target).await? =>
            {
                return Ok(AttemptEnd::Again);
            }
            Err(refusal) => return Err(refusal),
        };
        target.convert_stream(self.caller, found).await?;
        let share = &target.tree.share;
        let key = share.file_key(found.metadata.key);
        // An earlier local change must not count against the lease that this open gets.
        local_programs::report_changes(self.caller.server(), key).await?;
        let request = self.request(Wanted {
            file: Some(key),
            path: Some(record_path(&found.path, handle.stream.as_deref())),
            // A reservation with a claim and a file is that of a new stream, or overwrites.
            claim: (target.claim_of(found)).filter(|_| overwrites || !self.is_known),
            is_directory: found.metadata.is_directory(),
            granted: handle.granted,
            maximal: handle.maximal,
            overwrites,
            caching: handle.take_kernel_lease(share, self.params, !self.has_waited),
        })?;
        // An open of a file that has lost the name during a wait would be in the way of others.
        let has_name = || !matches!(target.look_again(found, &handle), Ok(None));
        let may_wait = || handle.watch.is_none() && has_name();
        // A supposed replay may be none. Others wait for its reservation; an open that is taken
        // back would have refused them.
        let folder = target.only_folder_of(found);
        let outcome = if overwrites || self.is_known {
            self.reserve_while(folder, &request, may_wait).await?
        } else {
            let command = || Command::OpenFile(Box::new(request.clone()));
            propose_and_wait_while(self.caller, folder, command, None, may_wait).await?
        };
        match outcome {
            Outcome::MustWait { .. } => {
                self.has_waited = true;
                Ok(AttemptEnd::Again)
            }
            Outcome::Opened(grant) => {
                let metadata = match target.look_again(found, &handle)? {
                    None if self.was_renamed(grant.open, &request) => {
                        Some(target.metadata(&handle)?)
                    }
                    seen => seen,
                };
                let Some(metadata) = metadata else {
                    self.withdraw(grant.open).await;
                    return Ok(AttemptEnd::Again);
                };
                self.done(grant, handle, &metadata).await
            }
            // The records answer a replay before they look at other opens.
            Outcome::Refused(NtStatus::SHARING_VIOLATION | NtStatus::DELETE_PENDING)
                if self.is_known =>
            {
                Ok(AttemptEnd::NoReplay)
            }
            // An open of a file that has lost the name is not in the way of this one.
            Outcome::Refused(NtStatus::SHARING_VIOLATION | NtStatus::DELETE_PENDING)
                if target.look_again(found, &handle)?.is_none() =>
            {
                Ok(AttemptEnd::Again)
            }
            Outcome::Refused(NtStatus::SHARING_VIOLATION)
                if Box::pin(self.is_conflict_over(key, &request)).await? =>
            {
                Ok(AttemptEnd::Again)
            }
            // These two open the file again, which the kernel lease of `handle` would prevent.
            Outcome::Replayed(grant) => {
                drop(handle);
                self.replayed(grant).await
            }
            Outcome::Reserved {
                open,
                resumed: true,
            } => {
                drop(handle);
                let change = self.take_up(target, open);
                self.complete(target, open, change).await
            }
            Outcome::Reserved { open, .. } if self.is_known => {
                self.abort(open).await;
                Ok(AttemptEnd::NoReplay)
            }
            Outcome::Reserved { open, .. } if overwrites => {
                target.discard_apple_double(self.caller, found).await;
                let change = self.overwrite(target, open, found, handle);
                self.complete(target, open, change).await
            }
            other => {
                let named = Named {
                    file: key,
                    share: share.share_id,
                    path: &request.path,
                };
                self.unexpected(Some(named), other).await
            }
        }
    }

    /// Creates a file, directory or stream.
    async fn create(
        &mut self,
        target: &TargetFile<'_>,
        kind: FileKind,
    ) -> Result<AttemptEnd, Refusal> {
        // The key of a new stream is known before it exists. The reservation takes its place in the
        // share modes there, so no open by another name of the file can refuse it once it is made.
        // It is read before the access check, which holds only for that file, or for its absence.
        let stream = target.key_of_new_stream();
        let Some(may) = self.may_create(target, kind).await? else {
            return Ok(AttemptEnd::Again);
        };
        if self.parent_is_going(target).await? {
            return Err(Refusal::new(
                NtStatus::DELETE_PENDING,
                "the directory is being deleted",
            ));
        }
        let is_directory = kind == FileKind::Directory;
        let request = self.request(Wanted {
            file: stream,
            is_directory,
            claim: target.claim(),
            granted: may.granted(),
            maximal: may.maximal(),
            caching: local_programs::caching_of_new(
                &target.tree.share,
                is_directory || self.params.target.stream.is_some(),
            ),
            ..Wanted::default()
        })?;
        // A replay would take the empty file of the request that this one has waited for as its own.
        let is_free = || !matches!(target.find(), Ok(Some(_)));
        match self
            .reserve_while(target.folder(), &request, is_free)
            .await?
        {
            Outcome::MustWait { .. } => Ok(AttemptEnd::Again),
            Outcome::Reserved {
                open,
                resumed: true,
            } => {
                let change = self.take_up(target, open);
                self.complete(target, open, change).await
            }
            Outcome::Reserved { open, .. } => {
                // The stream's file is looked at last: it can be moved outside SMB during a wait.
                if (stream.is_some() && !Box::pin(self.claim_stream(target, open)).await?)
                    || target.key_of_new_stream() != stream
                {
                    return (self.complete(target, open, Ok(FileChange::NameChanged))).await;
                }
                let making = crate::fs::conflicts::begin_naming(self.caller, open);
                self.check_reserved(open)?;
                let change = match target.make(&may) {
                    Ok(handle) => Ok(self.created(target, handle, is_directory)),
                    Err(BackendError::Exists { .. }) => Ok(FileChange::NameChanged),
                    Err(error) => Err(error.into()),
                };
                drop(making);
                self.complete(target, open, change).await
            }
            Outcome::Replayed(grant) => self.replayed(grant).await,
            other => self.not_reserved(target, &request, other).await,
        }
    }

    /// Tells of a new name.
    fn created(
        &self,
        target: &TargetFile<'_>,
        mut handle: BackendHandle,
        is_directory: bool,
    ) -> FileChange {
        let is_file = !is_directory && handle.stream.is_none();
        handle.watch = is_file
            .then(|| local_programs::watch_new(&target.tree.share, &handle.file, handle.granted))
            .flatten();
        let (action, filter) = match handle.stream {
            Some(_) => (NotifyAction::AddedStream, CompletionFilter::STREAM_NAME),
            None if is_directory => (NotifyAction::Added, CompletionFilter::DIR_NAME),
            None => (NotifyAction::Added, CompletionFilter::FILE_NAME),
        };
        self.report(target, &handle, FileOp::Create, (action, filter));
        FileChange::Made {
            handle,
            action: CreateAction::Created,
            is_directory,
        }
    }
}
