//! The gate that every operation on an open file passes. It does the duties of [`super::op`] around
//! the work: permission, rate limit, conflicts, times, sync, notification, audit and ownership.
//!
//! An operation calls [`Change::begin`], works in steps, and gives its result to
//! [`Change::finish`], which completes the duties for whatever was done, also after a failure.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use smb_backend::{
    AsyncIo, BackendFile, Completion, Range, RelPath, Stability, SyncFailures, Transfer,
};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::{AccessMask, FileTime, NtStatus};

use super::{
    Caller, FileOp, apple_double, async_io,
    audit::{self, Audit},
    change_time, conflicts,
    data_change::{self, DataChange, Written},
    location,
    long_work::{LongWork, STEP_BYTES, long_call},
    op::{Durability, Duties, Effect, Locks},
    parent_lease, space, throttle,
};
use crate::{
    blocking::{blocking, waiting},
    error::Refusal,
    local_programs::begin_change,
    notify::{self, NamedChange},
    state::{Open, Server, Share},
    store::{IoGuard, StoreExt as _},
};

/// One operation on one open file.
#[must_use = "`finish` completes the duties"]
pub(super) struct Change<'a> {
    pub(super) open: &'a Arc<Open>,
    op: FileOp,
    /// None: the share audits nothing of it.
    pub(super) audit: Option<Box<Audit>>,
    /// What watchers learn, in addition to what the table says.
    pub(super) notify: CompletionFilter,
    /// The share that a copy reads from, if it is another one.
    source_share: Option<Arc<Share>>,
    /// The announcements of this step's access to the file, and to a copy's source or a new name.
    guards: [Option<IoGuard>; 2],
    work: Option<LongWork>,
    kept_time: Option<FileTime>,
    /// Groups of changed names. A watcher gets each group in one response.
    names: Vec<Vec<Name>>,
    written: u64,
    /// The file's failed syncs before the first change that must become stable.
    stable_since: Option<SyncFailures>,
    has_entered: bool,
    has_waited: bool,
    is_changed: bool,
}

/// What one step touches.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Step {
    /// The bytes that no lock may cover. For a long operation all that are left, so that its client
    /// learns of a lock before the work.
    pub(super) range: Option<Range>,
    /// The bytes that the step moves, for the rate limit.
    pub(super) bytes: u64,
}

impl Step {
    /// A step that moves a whole range.
    pub(super) const fn moving(range: Range) -> Self {
        Self {
            range: Some(range),
            bytes: range.length,
        }
    }
}

/// A name that an operation has added, removed or changed.
#[derive(Debug, Clone)]
pub(super) struct Name {
    pub(super) path: RelPath,
    pub(super) stream: Option<String>,
    pub(super) action: NotifyAction,
    pub(super) filter: CompletionFilter,
}

impl Name {
    /// The name of an open's file or directory.
    pub(super) fn of(open: &Open, path: &RelPath, action: NotifyAction) -> Self {
        Self {
            path: path.clone(),
            stream: None,
            action,
            filter: if open.is_directory {
                CompletionFilter::DIR_NAME
            } else {
                CompletionFilter::FILE_NAME
            },
        }
    }
}

/// The file of a handle that has the rights for an operation.
///
/// # Errors
/// ACCESS_DENIED; INVALID_DEVICE_REQUEST for a pipe.
pub(crate) fn file_for(open: &Open, op: FileOp) -> Result<&Arc<dyn BackendFile>, Refusal> {
    let needs = op.duties().needs;
    match op {
        // Acknowledged writes can be synced although the share has become read-only.
        FileOp::Flush => open.file_with(needs),
        _ if needs.is_empty() => open.below(),
        _ => open.require_any(needs).and_then(|()| open.below()),
    }
}

/// Checks the rights of a handle for an operation that has no work to do.
pub(crate) fn check_rights(open: &Open, op: FileOp) -> Result<(), Refusal> {
    file_for(open, op).map(drop)
}

/// Runs an operation that changes nothing and conflicts with nothing.
pub(crate) async fn inspect<R>(
    caller: &dyn Caller,
    open: &Arc<Open>,
    op: FileOp,
    work: impl FnOnce(&Arc<dyn BackendFile>) -> Result<R, Refusal>,
) -> Result<R, Refusal> {
    let audit = Audit::of_handle(caller, open, op)?;
    let result = file_for(open, op).and_then(work);
    if let Some(audit) = audit {
        Box::pin(audit.finish(caller, false, result.as_ref().err())).await;
    }
    result
}

/// Runs an operation that is one change of size or metadata. `work` blocks.
pub(super) async fn run<R>(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    op: FileOp,
    work: impl FnOnce(&Arc<dyn BackendFile>) -> Result<R, Refusal>,
) -> Result<R, Refusal> {
    let mut change = Change::begin(caller, open, op)?;
    let entered = change.enter(caller, Step::default()).await;
    let result = entered.and_then(|()| change.apply(caller, work));
    change.finish(caller, result).await
}

/// Tells whether a call that failed with this status may have done a part of its work.
pub(super) const fn may_have_changed(status: NtStatus) -> bool {
    !audit::is_denial(status)
        && !matches!(
            status,
            NtStatus::INVALID_PARAMETER
                | NtStatus::INVALID_DEVICE_REQUEST
                | NtStatus::NOT_SUPPORTED
                | NtStatus::MEDIA_WRITE_PROTECTED
                | NtStatus::REPARSE_ATTRIBUTE_CONFLICT
                | NtStatus::ALLOTTED_SPACE_EXCEEDED
        )
}

impl<'a> Change<'a> {
    /// # Errors
    /// AUDIT_FAILED when events must not be lost and the log takes none.
    pub(super) fn begin(
        caller: &dyn Caller,
        open: &'a Arc<Open>,
        op: FileOp,
    ) -> Result<Self, Refusal> {
        Ok(Self {
            audit: Audit::of_handle(caller, open, op)?,
            ..Self::audited_before(open, op)?
        })
    }

    /// Begins an operation whose event the CREATE has reported.
    pub(super) fn audited_before(open: &'a Arc<Open>, op: FileOp) -> Result<Self, Refusal> {
        let keeps_time = matches!(op.duties().effect, Effect::Metadata | Effect::Name);
        Ok(Self {
            open,
            op,
            audit: None,
            notify: CompletionFilter::NONE,
            source_share: None,
            guards: [None, None],
            work: None,
            kept_time: if keeps_time {
                change_time::to_keep(open)?
            } else {
                None
            },
            names: Vec::new(),
            written: 0,
            stable_since: None,
            has_entered: false,
            has_waited: false,
            is_changed: false,
        })
    }

    const fn duties(&self) -> Duties {
        self.op.duties()
    }

    /// Checks the handle's rights, and gives its file for looking at it.
    pub(super) fn file(&self) -> Result<&'a Arc<dyn BackendFile>, Refusal> {
        file_for(self.open, self.op)
    }

    /// Names the handle that a copy reads from, checks its rights, and gives its file.
    pub(super) fn read_from<'s>(
        &mut self,
        caller: &dyn Caller,
        source: &'s Arc<Open>,
        any_of: AccessMask,
    ) -> Result<&'s Arc<dyn BackendFile>, Refusal> {
        let read = Audit::of_handle(caller, source, FileOp::Read)?;
        let file = source.require_any(any_of).and_then(|()| source.below());
        // A refusal is the source's.
        let own = self.audit.take().filter(|_| file.is_ok());
        self.audit = Audit::join(own, read);
        self.read_through(&source.tree.share);
        file
    }

    /// Names the share that a copy reads from: its rate limit applies, too.
    pub(super) fn read_through(&mut self, share: &Arc<Share>) {
        let is_other = share.share_id != self.open.tree.share.share_id;
        self.source_share = is_other.then(|| Arc::clone(share));
    }

    fn shares(&self) -> impl Iterator<Item = &Arc<Share>> {
        std::iter::once(&self.open.tree.share).chain(&self.source_share)
    }

    /// The most bytes that one step of a long operation may move.
    pub(super) fn step_bytes(&self) -> u64 {
        let limits = self
            .shares()
            .filter_map(|share| throttle::step_bytes(share));
        limits.fold(STEP_BYTES, u64::min)
    }

    /// Begins a step: waits for the rate limit, for the last pass of a snapshot, and for other
    /// clients to give up their caches. Propose nothing until the step's call to the backend has
    /// returned.
    ///
    /// # Errors
    /// ACCESS_DENIED, FILE_LOCK_CONFLICT, FILE_CLOSED, CANCELLED, FILE_NOT_AVAILABLE.
    pub(super) async fn enter(
        &mut self,
        caller: &mut dyn Caller,
        step: Step,
    ) -> Result<(), Refusal> {
        self.leave();
        let (file, duties) = (self.file()?, self.duties());
        if file.is_journaled() {
            Box::pin(super::journal::wait::for_operation(
                caller, self.open, self.op,
            ))
            .await?;
        }
        if matches!(duties.effect, Effect::Data | Effect::Size)
            && apple_double::is_in_place(&**file)
        {
            Box::pin(apple_double::before_change_through(caller, self.open, None)).await?;
        }
        if duties.effect == Effect::Data && duties.durability == Durability::BySync {
            let work = self.work.get_or_insert_with(|| LongWork::begin(caller));
            Box::pin(work.pause(caller, self.open)).await?;
        }
        if step.bytes > 0 && self.shares().any(|share| share.live.is_observed()) {
            Box::pin(self.wait_for_bytes(caller, step.bytes)).await?;
        }
        // A change of names has waited before it took its names.
        if !matches!(duties.effect, Effect::None | Effect::Name) {
            let share = self.open.tree.share.share_id;
            caller.server().snapshots.holds.pass(share).await;
        }
        if let Some(kind) = duties.breaks {
            let range = step.range.filter(|_| duties.locks == Locks::Respected);
            let guard = conflicts::check_conflicts(caller, self.open, kind, range).await?;
            (self.guards[0], self.has_entered) = (Some(guard), true);
            if matches!(duties.effect, Effect::Data | Effect::Size) {
                super::handle_state::before_change(self.open, caller.is_replay())?;
            }
        }
        Ok(())
    }

    async fn wait_for_bytes(&mut self, caller: &mut dyn Caller, bytes: u64) -> Result<(), Refusal> {
        for share in std::iter::once(&self.open.tree.share).chain(&self.source_share) {
            let ended = &self.open.ended;
            throttle::admit_bytes(caller, share, bytes, ended, &mut self.has_waited).await?;
        }
        Ok(())
    }

    /// Adds the source of a copy to the step that was entered: its locks count, too.
    pub(super) async fn enter_source(
        &mut self,
        caller: &dyn Caller,
        source: &Open,
        range: Range,
    ) -> Result<(), Refusal> {
        self.guards[1] = Some(conflicts::clear_source(caller, source, range).await?);
        Ok(())
    }

    /// Ends a step that changes nothing.
    pub(super) fn leave(&mut self) {
        self.guards = [None, None];
    }

    /// Call it before each change. Returns the file's failed syncs so far.
    fn before_call(&mut self, file: &dyn BackendFile, stability: Stability) -> SyncFailures {
        let failures = file.sync_failures();
        let must_be_stable = self.open.write_through || stability == Stability::Stable;
        if must_be_stable && self.duties().effect != Effect::Name {
            self.stable_since.get_or_insert(failures);
        }
        failures
    }

    /// Changes the size, metadata or names, and ends the step. `work` blocks.
    pub(super) fn apply<R>(
        &mut self,
        caller: &dyn Caller,
        work: impl FnOnce(&Arc<dyn BackendFile>) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        let [entered, _naming] = std::mem::take(&mut self.guards);
        let (open, file, server) = (self.open, self.file()?, caller.server());
        let _access = entered.unwrap_or_else(|| begin_change(server, open.file, open.open_id));
        conflicts::check_still_owned(caller, open)?;
        let before = self.before_call(&**file, Stability::Cached);
        let result = blocking(|| match self.duties().effect {
            Effect::Size => {
                let result = data_change::change_data(caller.server(), open, file, || work(file));
                if has_changed(&result) {
                    data_change::note_written(open, &**file, before, Written::Size);
                }
                result
            }
            _ => work(file),
        });
        self.is_changed |=
            result.is_ok() || (self.duties().effect != Effect::Name && has_changed(&result));
        result
    }

    /// Changes a range of bytes, and ends the step. `work` blocks; an append moves the range to
    /// where it has written. `stability` is that of its call.
    pub(super) fn write<R>(
        &mut self,
        caller: &dyn Caller,
        (mut range, stability): (Range, Stability),
        work: impl FnOnce(&dyn BackendFile, &mut Range) -> Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        let (open, file, server) = (self.open, self.file()?, caller.server());
        assert!(self.guards[0].is_some(), "a step is entered first");
        let before = self.before_call(&**file, stability);
        let call = || {
            space::before_write(open, &**file, range)?;
            data_change::change_data(server, open, file, || work(&**file, &mut range))
        };
        let result = match stability {
            Stability::Stable => waiting(call),
            Stability::Cached => blocking(call),
        };
        self.end_write(server, (&**file, before), (range, stability), &result);
        result
    }

    /// Writes without holding a thread, and ends the step. False: the file system has declined, and
    /// the step goes on with [`Self::write`].
    pub(super) async fn write_async(
        &mut self,
        caller: &mut dyn Caller,
        way: &dyn AsyncIo,
        (transfer, data): (Transfer, &[u8]),
    ) -> Result<bool, Refusal> {
        let (open, file) = (self.open, self.file()?);
        let begun = blocking(|| {
            space::before_write(open, &**file, transfer.range)?;
            DataChange::begin(open, &**file)
        })?;
        let stability = transfer.write.unwrap_or_default();
        let before = self.before_call(&**file, stability);
        let access = &mut self.guards[0];
        let written = match async_io::perform(caller, (open, way), (transfer, data), access).await {
            Ok(Completion::Written) => Ok(()),
            Ok(Completion::Failed(error)) => Err(super::data::beyond_largest_file(error)),
            not_written => {
                let restored = blocking(|| begun.restore_times(open, &**file));
                not_written.and(restored)?;
                return conflicts::check_still_owned(caller, open).map(|()| false);
            }
        };
        let result = blocking(|| begun.end(caller.server(), open, file, written));
        self.end_write(
            caller.server(),
            (&**file, before),
            (transfer.range, stability),
            &result,
        );
        result.map(|()| true)
    }

    /// Reads without holding a thread. None: the file system has declined.
    pub(super) async fn read_async(
        &mut self,
        caller: &mut dyn Caller,
        way: &dyn AsyncIo,
        transfer: Transfer,
    ) -> Result<Option<Bytes>, Refusal> {
        let access = &mut self.guards[0];
        match async_io::perform(caller, (self.open, way), (transfer, &[]), access).await? {
            Completion::Read(data) => Ok(Some(data)),
            Completion::Failed(error) => Err(error.into()),
            _ => Ok(None),
        }
    }

    fn end_write<R>(
        &mut self,
        server: &Server,
        (file, before): (&dyn BackendFile, SyncFailures),
        (range, stability): (Range, Stability),
        result: &Result<R, Refusal>,
    ) {
        let open = self.open;
        if has_changed(result) {
            let written = match result {
                Ok(_) => Written::Whole(range, stability),
                Err(_) => Written::InPart(range),
            };
            data_change::note_written(open, file, before, written);
            open.modified.store(true, Ordering::Release);
            open.first_write.get_or_init(|| server.clock.instant());
            self.written = self.written.saturating_add(range.length);
            self.is_changed = true;
        }
        self.leave();
    }

    /// States the name that the next call gives. `is_taken`: what has it now is deleted.
    pub(super) fn gives_name(
        &mut self,
        caller: &dyn Caller,
        name: (&RelPath, Option<&str>),
        is_taken: bool,
    ) -> Result<(), Refusal> {
        let (store, id) = (&caller.server().store, self.open.open_id);
        let (naming, by) = (conflicts::begin_naming(caller, id), store.incarnation());
        if !store.with_state(|state| state.open(id).is_some_and(|it| it.is_owned_by(by))) {
            return Err(Refusal::new(
                NtStatus::FILE_CLOSED,
                "the open was taken away",
            ));
        }
        self.guards[1] = naming.map(IoGuard::new);
        if let Some(audit) = &mut self.audit {
            audit.gives_name(caller, name, is_taken);
        }
        Ok(())
    }

    /// States a change that only the records hold so far.
    pub(super) fn recorded(&mut self) {
        self.is_changed = true;
    }

    /// States names that the operation has changed.
    pub(super) fn names_changed(&mut self, names: Vec<Name>) {
        self.is_changed = true;
        self.names.push(names);
    }

    /// Completes the duties for what was done, and gives the result that the client may learn.
    pub(super) async fn finish<R>(
        mut self,
        caller: &mut dyn Caller,
        result: Result<R, Refusal>,
    ) -> Result<R, Refusal> {
        self.leave();
        let (duties, mut synced) = (self.duties(), Ok(()));
        if self.is_changed {
            change_time::keep(self.open, self.kept_time);
            if duties.durability == Durability::BySync && self.open.write_through {
                synced = Box::pin(self.sync(caller)).await;
            }
            self.announce(caller);
        }
        if let Some(audit) = self.audit.take() {
            Box::pin(audit.finish(caller, self.is_changed, result.as_ref().err())).await;
        }
        let value = result?;
        synced?;
        if let Some(before) = self.stable_since {
            // The sync of another request may have taken the error of this change.
            self.open.below()?.sync_failures().check_since(before, "")?;
        }
        // A change of names is committed in the records, which prove the ownership.
        if self.has_entered || !matches!(duties.effect, Effect::None | Effect::Name) {
            conflicts::check_still_owned(caller, self.open)?;
        }
        Ok(value)
    }

    async fn sync(&self, caller: &mut dyn Caller) -> Result<(), Refusal> {
        let file = Arc::clone(self.file()?);
        if self.written <= STEP_BYTES {
            return Ok(blocking(|| file.flush())?);
        }
        Ok(long_call(caller, self.open, move || file.flush()).await??)
    }

    /// Notifies the watchers of the directory, and breaks the leases on it.
    fn announce(&self, caller: &mut dyn Caller) {
        let (open, duties, server) = (self.open, self.duties(), caller.server());
        let filter = duties.notify | self.notify;
        if !filter.is_empty() {
            notify::changed(server, open, filter);
        }
        if matches!(
            duties.effect,
            Effect::Size | Effect::Metadata | Effect::Times
        ) {
            parent_lease::changed_through(server, open, &location::current_path(server, open));
        }
        if self.names.is_empty() {
            return;
        }
        let share = &open.tree.share;
        for group in &self.names {
            let group: Vec<_> = group.iter().map(Name::borrowed).collect();
            notify::report_all(server, share.share_id, &group);
        }
        let files = self
            .names
            .iter()
            .flatten()
            .filter(|name| name.stream.is_none());
        let paths: Vec<_> = files.map(|name| &name.path).collect();
        let changes = parent_lease::Changes::find(server, share, &paths, open.parent_lease());
        caller.directories_changed(changes);
    }
}

impl Name {
    fn borrowed(&self) -> NamedChange<'_> {
        NamedChange {
            path: &self.path,
            stream: self.stream.as_deref(),
            action: self.action,
            filter: self.filter,
        }
    }
}

fn has_changed<R>(result: &Result<R, Refusal>) -> bool {
    (result.as_ref().err()).is_none_or(|refusal| may_have_changed(refusal.status))
}
