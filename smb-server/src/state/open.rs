//! Open: the local side of an open file, directory or pipe (MS-SMB2 3.3.1.10). Its durable half is
//! the record with the same `OpenId`.

mod kept;
mod optional;

use std::{
    fmt,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Instant,
};

use parking_lot::{Mutex, RwLock};
use persistence_model::{FileKey, LeaseId, OpenId, SessionId};
use smb_backend::{BackendFile, RelPath, Stability};
use smb_types::{
    AccessMask, ClientGuid, CreateGuid, CreateOptions, FileId, LeaseKey, NtStatus, OplockLevel,
    ShareAccess, Sid,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::optional::{KeptTimes, OptionalState};
use super::{
    backup_marks::SeenMark,
    channel_sequence::{ChannelSequence, Counted},
    connection::Connection,
    enumeration::Enumeration,
    file_traffic::HandleTraffic,
    file_view::FileView,
    notify::NotifyState,
    pipe::Pipe,
    tree_connect::TreeConnect,
    unsynced::Unsynced,
    write_reports::WriteReports,
};
use crate::{blocking::blocking, error::Refusal, permits::Permit};

/// The create options that FileModeInformation tells.
// MS-FSCC 2.4.31
pub const MODE_OPTIONS: CreateOptions = CreateOptions(0x103E);

/// What is open.
#[derive(Debug, Clone)]
pub enum OpenKind {
    /// A file, directory or stream.
    File(Arc<dyn BackendFile>),
    /// A pipe of IPC$.
    Pipe(Arc<Pipe>),
    /// Nothing: the open is being dropped.
    Nothing,
}

/// An open as this node serves it.
pub struct Open {
    /// Open.FileId: the persistent half is the record's id, the volatile half is unique in the
    /// session.
    pub file_id: FileId,
    /// The record's id (of pipes: from [`super::Server::next_pipe_id`], never proposed).
    pub open_id: OpenId,
    /// Whose table it is in.
    pub session_id: SessionId,
    /// Open.TreeConnect.
    pub tree: Arc<TreeConnect>,
    /// Open.Connection: where breaks go first.
    pub connection: Weak<Connection>,
    /// The client machine.
    pub client_guid: ClientGuid,
    /// File or pipe.
    kind: OpenKind,
    /// The file's identity in the records; all zero for pipes.
    pub file: FileKey,
    /// Path below the share root, without stream; changes when the file or a directory above it is
    /// renamed.
    pub path: RwLock<RelPath>,
    /// Name of the stream, without `$DATA`; None for the unnamed one.
    pub stream: Option<String>,
    /// Open.GrantedAccess.
    pub granted_access: AccessMask,
    /// DesiredAccess of the CREATE.
    pub desired_access: AccessMask,
    /// ShareAccess of the CREATE.
    pub share_access: ShareAccess,
    /// Open.CreateOptions.
    pub create_options: CreateOptions,
    /// Tells whether it is a directory.
    pub is_directory: bool,
    /// Open.CreateGuid.
    pub create_guid: Option<CreateGuid>,
    /// Open.Lease, by key.
    pub lease_key: Option<LeaseKey>,
    /// ParentLeaseKey of the CREATE: changes through this open do not break that directory lease.
    pub parent_lease_key: Option<LeaseKey>,
    /// The oplock granted at CREATE; the record holds the current one.
    pub oplock_level: OplockLevel,
    /// Open.IsPersistent.
    pub is_persistent: bool,
    /// Open.IsDurable at CREATE.
    pub is_durable: bool,
    /// Open.IsResilient: set by the FSCTL.
    pub is_resilient: AtomicBool,
    /// Open.IsReplayEligible, until the first use; the record learns of that a little later.
    pub replay_eligible: AtomicBool,
    /// Writes must be on disk before they are answered.
    pub write_through: bool,
    /// Open.ChannelSequence and its counters.
    pub channel_sequence: Mutex<ChannelSequence>,
    /// Wakes who waits for the open's requests to end.
    idle: tokio::sync::Notify,
    /// Fires when the open is closed or taken away: whatever waits on it ends.
    pub ended: CancellationToken,
    /// Taken over by another node, or force-closed: every request gets FILE_CLOSED.
    revoked: AtomicBool,
    /// The most that the share allows now, as an access mask.
    allowed: AtomicU32,
    /// CLOSE has begun.
    closing: AtomicBool,
    /// Directory listing under way. One QUERY_DIRECTORY at a time holds it while it lists.
    pub enumeration: Mutex<Option<Enumeration>>,
    /// CHANGE_NOTIFY state.
    pub notify: Mutex<NotifyState>,
    /// Wakes waiting CHANGE_NOTIFY requests.
    pub notify_wake: tokio::sync::Notify,
    /// CurrentByteOffset (FilePositionInformation).
    pub position: AtomicU64,
    /// The user on disk with which a listing of quotas goes on.
    pub(crate) next_quota: AtomicU64,
    /// FileModeInformation: options that can be changed after the CREATE.
    pub mode: AtomicU32,
    /// Its place among its user's opens, until it is in no table any more.
    place: Mutex<Option<Permit<Sid>>>,
    /// Its data was changed through this open; who caches the directory learns of that at the
    /// close.
    pub modified: AtomicBool,
    /// When data was first written through it, at this node.
    pub first_write: OnceLock<Instant>,
    /// What was written through it and may be lost yet.
    pub unsynced: Mutex<Unsynced>,
    /// What the records were told about that. Locked before `unsynced`.
    pub(crate) write_reports: Mutex<WriteReports>,
    /// The file's ARCHIVE bit as this open has seen it last.
    pub backup_mark: Mutex<Option<SeenMark>>,
    /// Room beyond the end of the file was asked for, here or through an open that is closed.
    pub reserves_room: AtomicBool,
    /// Under which ParentLeaseKey the file was marked for deletion, as far as that happened on this
    /// node.
    pub deleted_under: Mutex<Option<Option<LeaseKey>>>,
    /// Held by a request that renames, links or deletes through this open.
    pub(crate) name_change: tokio::sync::Mutex<()>,
    /// Times frozen by this open (−1 in FileBasicInformation), as bits 1 creation, 2 access, 4
    /// write, 8 change.
    pub frozen_times: AtomicU64,
    /// The frozen ChangeTime, if writes have moved the one on disk since.
    pub(crate) deferred_change_time: Mutex<Option<smb_types::FileTime>>,
    /// A size that the file had, or was about to get. 0: none is known.
    pub(crate) known_size: AtomicU64,
    /// Made at its first READ or WRITE.
    pub(crate) traffic: OnceLock<Arc<HandleTraffic>>,
    /// Keeps its file watched for changes by local programs.
    pub(crate) watched: OnceLock<Box<super::local_changes::WatchedFile>>,
    /// What only opens on shares with certain options need; made at its first use.
    optional: OnceLock<Box<OptionalState>>,
}

/// What an [`Open`] is made from; the caller fills it in from the granted record.
pub struct OpenParts {
    /// The record's id.
    pub open_id: OpenId,
    /// Unique in the session.
    pub volatile_id: u64,
    /// Whose table it goes to.
    pub session_id: SessionId,
    /// The tree it was opened on.
    pub tree: Arc<TreeConnect>,
    /// The connection it was opened on.
    pub connection: Weak<Connection>,
    /// The client machine.
    pub client_guid: ClientGuid,
    /// File or pipe.
    pub kind: OpenKind,
    /// Identity in the records.
    pub file: FileKey,
    /// Path below the share root.
    pub path: RelPath,
    /// Stream name.
    pub stream: Option<String>,
    /// GrantedAccess.
    pub granted_access: AccessMask,
    /// DesiredAccess.
    pub desired_access: AccessMask,
    /// ShareAccess.
    pub share_access: ShareAccess,
    /// CreateOptions.
    pub create_options: CreateOptions,
    /// Directory?
    pub is_directory: bool,
    /// CreateGuid.
    pub create_guid: Option<CreateGuid>,
    /// Lease key.
    pub lease_key: Option<LeaseKey>,
    /// Parent lease key.
    pub parent_lease_key: Option<LeaseKey>,
    /// Oplock granted.
    pub oplock_level: OplockLevel,
    /// Persistent?
    pub is_persistent: bool,
    /// Durable?
    pub is_durable: bool,
    /// Stable writes?
    pub write_through: bool,
    /// ChannelSequence of the CREATE.
    pub channel_sequence: u16,
}

impl Open {
    /// Makes the local open.
    #[must_use]
    pub fn new(parts: OpenParts) -> Self {
        Self {
            file_id: FileId {
                persistent: parts.open_id.0,
                volatile: parts.volatile_id,
            },
            open_id: parts.open_id,
            session_id: parts.session_id,
            tree: parts.tree,
            connection: parts.connection,
            client_guid: parts.client_guid,
            kind: parts.kind,
            file: parts.file,
            path: RwLock::new(parts.path),
            stream: parts.stream,
            granted_access: parts.granted_access,
            desired_access: parts.desired_access,
            share_access: parts.share_access,
            create_options: parts.create_options,
            is_directory: parts.is_directory,
            create_guid: parts.create_guid,
            lease_key: parts.lease_key,
            parent_lease_key: parts.parent_lease_key,
            oplock_level: parts.oplock_level,
            is_persistent: parts.is_persistent,
            is_durable: parts.is_durable,
            is_resilient: AtomicBool::new(false),
            replay_eligible: AtomicBool::new(false),
            write_through: parts.write_through,
            channel_sequence: Mutex::new(ChannelSequence::new(parts.channel_sequence)),
            idle: tokio::sync::Notify::new(),
            ended: CancellationToken::new(),
            revoked: AtomicBool::new(false),
            allowed: AtomicU32::new(u32::MAX),
            closing: AtomicBool::new(false),
            enumeration: Mutex::new(None),
            notify: Mutex::new(NotifyState::default()),
            notify_wake: tokio::sync::Notify::new(),
            position: AtomicU64::new(0),
            next_quota: AtomicU64::new(0),
            mode: AtomicU32::new((parts.create_options & MODE_OPTIONS).0),
            place: Mutex::new(None),
            modified: AtomicBool::new(false),
            first_write: OnceLock::new(),
            unsynced: Mutex::default(),
            write_reports: Mutex::default(),
            backup_mark: Mutex::default(),
            reserves_room: AtomicBool::new(false),
            deleted_under: Mutex::new(None),
            name_change: tokio::sync::Mutex::new(()),
            frozen_times: AtomicU64::new(0),
            deferred_change_time: Mutex::new(None),
            known_size: AtomicU64::new(0),
            traffic: OnceLock::new(),
            watched: OnceLock::new(),
            optional: OnceLock::new(),
        }
    }

    /// The same handle after its stream has got another name, and so another key. It takes over
    /// this one's place; what waits on this one does not move.
    pub(crate) fn renamed(
        &self,
        below: Arc<dyn BackendFile>,
        file: FileKey,
        stream: Option<String>,
    ) -> Self {
        let flag = |flag: &AtomicBool| AtomicBool::new(flag.load(Ordering::Acquire));
        let number = |number: &AtomicU64| AtomicU64::new(number.load(Ordering::Acquire));
        Self {
            kind: OpenKind::File(below),
            file,
            stream,
            tree: Arc::clone(&self.tree),
            connection: Weak::clone(&self.connection),
            path: RwLock::new(self.path.read().clone()),
            is_resilient: flag(&self.is_resilient),
            replay_eligible: flag(&self.replay_eligible),
            channel_sequence: Mutex::new(self.channel_sequence.lock().without_requests()),
            idle: tokio::sync::Notify::new(),
            ended: CancellationToken::new(),
            revoked: flag(&self.revoked),
            allowed: AtomicU32::new(self.allowed.load(Ordering::Acquire)),
            closing: flag(&self.closing),
            enumeration: Mutex::new(None),
            notify: Mutex::default(),
            notify_wake: tokio::sync::Notify::new(),
            position: number(&self.position),
            next_quota: number(&self.next_quota),
            mode: AtomicU32::new(self.mode.load(Ordering::Acquire)),
            place: Mutex::new(self.place.lock().take()),
            modified: flag(&self.modified),
            first_write: self.first_write.clone(),
            write_reports: Mutex::new(self.write_reports.lock().hand_over()),
            unsynced: Mutex::new(std::mem::take(&mut self.unsynced.lock())),
            backup_mark: Mutex::default(),
            reserves_room: AtomicBool::new(false),
            deleted_under: Mutex::new(*self.deleted_under.lock()),
            name_change: tokio::sync::Mutex::new(()),
            frozen_times: number(&self.frozen_times),
            deferred_change_time: Mutex::new(*self.deferred_change_time.lock()),
            known_size: AtomicU64::new(0),
            traffic: OnceLock::new(),
            watched: OnceLock::new(),
            optional: (self.optional.get()).map_or_else(OnceLock::new, |it| it.renamed().into()),
            ..*self
        }
    }

    /// Keeps its place among its user's opens. A replay finds that it has one.
    pub(crate) fn keep_place(&self, place: Permit<Sid>) {
        self.place.lock().get_or_insert(place);
    }

    /// Gives its place to the user's next open.
    pub(crate) fn give_place_back(&self) {
        *self.place.lock() = None;
    }

    /// The file below, if the CREATE granted at least one right of `any_of`. The server completes
    /// earlier requests with it, so a share that allows less by now does not matter: what was
    /// written must still be synced. New requests pass [`Self::require_any`].
    ///
    /// # Errors
    /// ACCESS_DENIED without the right; INVALID_DEVICE_REQUEST for pipes.
    pub fn file_with(&self, any_of: AccessMask) -> Result<&Arc<dyn BackendFile>, Refusal> {
        if !self.granted_access.intersects(any_of) {
            self.require_any(any_of)?;
        }
        self.below()
    }

    /// The mount of its file, if that is mounted inside the share.
    pub(crate) fn inner_mount(&self) -> Option<&smb_backend::ShareMount> {
        self.below().ok()?.inner_mount()
    }

    /// What every open may see of its file, whatever its rights.
    ///
    /// # Errors
    /// INVALID_DEVICE_REQUEST for pipes.
    // MS-SMB2 3.3.5.20.1
    pub fn view(&self) -> Result<FileView<'_>, Refusal> {
        self.below().map(FileView::new)
    }

    /// The file below, for a caller that has checked the rights.
    pub(crate) fn below(&self) -> Result<&Arc<dyn BackendFile>, Refusal> {
        match &self.kind {
            OpenKind::File(file) => Ok(file),
            OpenKind::Pipe(_) | OpenKind::Nothing => Err(Refusal::new(
                NtStatus::INVALID_DEVICE_REQUEST,
                "a pipe has no file below",
            )),
        }
    }

    /// The pipe, if it is one.
    #[must_use]
    pub fn pipe(&self) -> Option<&Arc<Pipe>> {
        match &self.kind {
            OpenKind::File(_) | OpenKind::Nothing => None,
            OpenKind::Pipe(pipe) => Some(pipe),
        }
    }

    /// The granted rights that the share still allows.
    pub(crate) fn access(&self) -> AccessMask {
        self.granted_access & AccessMask(self.allowed.load(Ordering::Acquire))
    }

    /// Replaces the limit of [`Self::access`].
    pub(super) fn limit_access(&self, allowed: AccessMask) {
        self.allowed.store(allowed.0, Ordering::Release);
    }

    /// Refuses unless at least one right of `any_of` was granted.
    ///
    /// # Errors
    /// ACCESS_DENIED.
    pub fn require_any(&self, any_of: AccessMask) -> Result<(), Refusal> {
        if self.access().intersects(any_of) {
            return Ok(());
        }
        if !any_of.intersects(crate::access::OF_SNAPSHOT) && self.path.read().snapshot().is_some() {
            return Err(Refusal::new(
                NtStatus::MEDIA_WRITE_PROTECTED,
                "a previous version is not changed",
            ));
        }
        Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "the open lacks the right",
        ))
    }

    /// The directory lease under which changes are made through this open.
    #[must_use]
    pub fn parent_lease(&self) -> Option<LeaseId> {
        self.parent_lease_key.map(|key| LeaseId {
            client_guid: self.client_guid,
            key,
        })
    }

    /// Its CREATE had the POSIX context.
    #[must_use]
    pub fn is_posix(&self) -> bool {
        self.create_options.contains(CreateOptions::POSIX)
    }

    pub(crate) fn optional(&self) -> &OptionalState {
        self.optional.get_or_init(Box::default)
    }

    /// None: no option of its share has needed that state.
    pub(crate) fn optional_if_used(&self) -> Option<&OptionalState> {
        self.optional.get().map(Box::as_ref)
    }

    /// Adds the attributes of its name: HIDDEN where the share hides it, and that of a junction.
    pub(crate) fn add_attributes_of_name(&self, metadata: &mut smb_backend::Metadata) {
        let features = self.tree.share.features();
        features.mark_hidden(self.path.read().file_name(), metadata);
        if super::junction::is_junction(self) {
            super::junction::show_as_junction(metadata);
        }
    }

    /// Its CREATE asked for deletion at the close.
    #[must_use]
    pub fn deletes_on_close(&self) -> bool {
        self.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
    }

    /// How safe changes through this open must be.
    #[must_use]
    pub fn stability(&self) -> Stability {
        if self.write_through {
            Stability::Stable
        } else {
            Stability::Cached
        }
    }

    /// The record moved to another node or was closed by force: from now on nothing goes through
    /// here.
    pub fn revoke(&self) {
        self.revoked.store(true, Ordering::Release);
        self.end();
    }

    /// Tells whether the open was taken away.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.revoked.load(Ordering::Acquire)
    }

    /// Waits until no request that was counted in is under way. Revoke first, or new ones keep
    /// coming.
    pub async fn idle(&self) {
        loop {
            let woken = self.idle.notified();
            tokio::pin!(woken);
            woken.as_mut().enable();
            if self.channel_sequence.lock().is_idle() {
                return;
            }
            woken.await;
        }
    }

    /// Begins a CLOSE; true for the first caller only.
    pub fn begin_close(&self) -> bool {
        !self.closing.swap(true, Ordering::AcqRel)
    }

    /// Tells whether a CLOSE has begun.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Ends whatever waits on this open.
    pub fn end(&self) {
        self.notify.lock().closed = true;
        self.notify_wake.notify_waiters();
        self.ended.cancel();
    }
}

impl fmt::Debug for Open {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Open")
            .field("file_id", &self.file_id)
            .field("file", &self.file)
            .field("path", &*self.path.read())
            .finish_non_exhaustive()
    }
}

/// Keeps a request counted in its open's channel sequence until it has really ended.
#[derive(Debug)]
pub struct CountedRequest {
    open: Arc<Open>,
    counted: Counted,
}

impl Drop for Open {
    /// The last use of a file closes it. That may write, and hang with the file system.
    fn drop(&mut self) {
        let OpenKind::File(file) = std::mem::replace(&mut self.kind, OpenKind::Nothing) else {
            return;
        };
        let Some(io) = &self.tree.share.io else {
            return;
        };
        // Other nodes may open a file once its CLOSE is answered: what this node has written must
        // be in their reach by then, and some file systems see to that in close(2).
        match self
            .closing
            .load(Ordering::Acquire)
            .then(|| io.try_slot())
            .flatten()
        {
            Some(_slot) => blocking(|| drop(file)),
            None => io.close(file, self.write_through),
        }
    }
}

impl CountedRequest {
    /// The open that the request is counted in.
    pub(crate) const fn open(&self) -> &Arc<Open> {
        &self.open
    }

    /// Counts a request in.
    ///
    /// # Errors
    /// FILE_NOT_AVAILABLE for what the rules of 3.3.5.2.10 refuse.
    // MS-SMB2 3.3.5.2.10
    pub fn count_in(
        open: &Arc<Open>,
        sequence: u16,
        replay: bool,
        modifies: bool,
    ) -> Result<Self, Refusal> {
        let counted = open
            .channel_sequence
            .lock()
            .count_in(sequence, replay, modifies)
            .map_err(|_| {
                Refusal::new(
                    NtStatus::FILE_NOT_AVAILABLE,
                    "channel sequence: an older twin may be running",
                )
            })?;
        Ok(Self {
            open: Arc::clone(open),
            counted,
        })
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.open.channel_sequence.lock().count_out(self.counted);
        self.open.idle.notify_waiters();
    }
}
