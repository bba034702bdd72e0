//! The messages of the workload's requests, and what their answers mean to the model.

use std::time::Duration;

use bytes::Bytes;
use smb_proto::context::{
    AppInstanceId, CreateContextRequest, CreateContextResponse, DurableReconnect,
    DurableReconnectV2, OnDiskIdRequest, UnknownContext,
};
use smb_proto::fsctl::code;
use smb_proto::info::{
    DirectoryClass, FileClass, FileLinkInformation, FileRenameInformation, RenameFlags,
};
use smb_proto::message::create::{CreateRequest, CreateResponse};
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_proto::message::set_info::SetInfoRequest;
use smb_server::FileOp;
use smb_types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, FileId, Guid, LeaseState, NtStatus,
    OplockLevel, ShareAccess,
};

use super::{DFS_LINK, SHARE, details, operations};
use crate::checker::linear::namespace::{
    DELETE, DIRECTORIES, Disposition, Handle, Input, JOURNALS, Opening, Output, Replace, Request,
    WRITE, appended,
};
use crate::client::tree::{durable_grant, lease_grant};
use crate::client::{ClientError, OpenPlan, Tree, Try};

/// Bytes of a slot.
pub(super) const SLOT_BYTES: u32 = 8;
/// No journal is longer.
const JOURNAL_BYTES_MAX: u32 = 1 << 14;
/// Classes of SET_INFO that change nothing in the model.
const PLAIN_CLASSES: [FileClass; 6] = [
    FileClass::Basic,
    FileClass::Allocation,
    FileClass::ValidDataLength,
    FileClass::FullEa,
    FileClass::Position,
    FileClass::Mode,
];
/// The last kind of [`Request::Other`]. Before it: those, a listing, a flush and a DFS referral.
pub(super) const RESILIENCY: usize = PLAIN_CLASSES.len() + 3;
// MS-SMB2 2.2.31.3
const REQUEST_RESILIENCY: u32 = 0x0014_01D4;
/// Indexes of lock sequences.
// MS-SMB2 2.2.26
const LOCK_INDEXES: u32 = 64;

/// The cache that a CREATE asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cache {
    None,
    Oplock(OplockLevel),
    Lease(LeaseState),
}

/// What a handle survives, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Promise {
    None,
    /// It may be reclaimed, unless another client has needed the file.
    Durable,
    Resilient,
    Persistent,
}

/// A request that is ready to be sent.
pub(super) struct Planned {
    pub(super) input: Input,
    /// The path of a CREATE, or a new name.
    pub(super) path: String,
    /// It goes to the inner share.
    pub(super) is_inner: bool,
    pub(super) cache: Cache,
    /// What a CREATE asks for, and for how long.
    pub(super) promise: Promise,
    pub(super) timeout: Duration,
    /// Counts the client's requests; the same in every try.
    pub(super) number: u32,
    pub(super) client: u8,
    /// The names that the tries of a listing have got.
    pub(super) listed: parking_lot::Mutex<Vec<String>>,
}

impl Planned {
    /// The index and the number of its LOCK.
    const fn lock_sequence(&self) -> (u32, u8) {
        let round = (self.number / LOCK_INDEXES).to_le_bytes()[0] & 0xF;
        (self.number % LOCK_INDEXES + 1, round)
    }

    /// The handle that it goes through.
    pub(super) const fn handle(&self) -> Option<Handle> {
        match self.input {
            Input::Through(handle, _) => Some(handle),
            _ => None,
        }
    }
}

/// A handle, and what its client needs to reclaim it.
pub(super) struct Granted {
    pub(super) file: FileId,
    /// The key of its lease, if it asks for one.
    pub(super) key: Guid,
    /// The last CREATE or reclaim has let it cache writes.
    pub(super) caches_writes: bool,
    pub(super) promise: Promise,
    /// The CREATE of a reclaim, without the context that names the handle.
    pub(super) reclaim: CreateRequest,
    pub(super) resume_key: Box<tokio::sync::OnceCell<[u8; 24]>>,
    create_guid: Option<Guid>,
    timeout: Duration,
}

/// The meaning of a refusal; None: the outcome is unknown, or the handle is lost.
pub(super) fn refusal(error: &ClientError) -> Option<Output> {
    Some(match error.status()? {
        NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::OBJECT_PATH_NOT_FOUND => Output::NotFound,
        NtStatus::RANGE_NOT_LOCKED => Output::NotLocked,
        NtStatus::SHARING_VIOLATION => Output::SharingViolation,
        NtStatus::OBJECT_NAME_COLLISION => Output::Collision,
        NtStatus::DELETE_PENDING => Output::DeletePending,
        NtStatus::FILE_LOCK_CONFLICT | NtStatus::LOCK_NOT_GRANTED => Output::LockConflict,
        NtStatus::DIRECTORY_NOT_EMPTY => Output::NotEmpty,
        NtStatus::ACCESS_DENIED => Output::Denied,
        NtStatus::FILE_DELETED
        | NtStatus::FS_DRIVER_REQUIRED
        | NtStatus::INVALID_PARAMETER
        | NtStatus::NOT_SUPPORTED
        | NtStatus::PRIVILEGE_NOT_HELD => Output::Refused,
        _ => return None,
    })
}

/// The operation of the server that a successful request has been.
pub(super) fn operation(input: &Input, output: Output) -> Option<FileOp> {
    let request = match (input, output) {
        (_, Output::Opened { created: true, .. }) => return Some(FileOp::Create),
        (Input::Open(opening), _) if opening.disposition == Disposition::OverwriteIf => {
            return Some(FileOp::Overwrite);
        }
        (Input::Open(_), _) => return Some(FileOp::Open),
        (Input::Through(_, request), _) => request,
        (Input::MoveOutside(..) | Input::CreateOutside(..), _) => return None,
    };
    Some(match *request {
        Request::Read(_) | Request::ReadAll => FileOp::Read,
        Request::Write(..) | Request::Append(_) => FileOp::Write,
        Request::Copy(..) => FileOp::Copy,
        Request::SetTime(_) => FileOp::SetBasic,
        Request::Reserve => FileOp::SetAllocation,
        Request::Flush(_) => FileOp::Flush,
        Request::List => FileOp::List,
        Request::Zero(_) => FileOp::Zero,
        Request::Truncate => FileOp::SetEndOfFile,
        Request::Rename(..) => FileOp::Rename,
        Request::RenameStream { .. } => FileOp::RenameStream,
        Request::Link(..) => FileOp::Link,
        Request::Delete { .. } => FileOp::Delete,
        Request::Undelete => FileOp::CancelDelete,
        Request::Operation(op) => op,
        Request::Other(kind) => match (
            PLAIN_CLASSES.get(kind),
            kind.checked_sub(PLAIN_CLASSES.len()),
        ) {
            (Some(FileClass::Basic), _) => FileOp::SetBasic,
            (Some(FileClass::Allocation), _) => FileOp::SetAllocation,
            (Some(FileClass::FullEa), _) => FileOp::SetEas,
            (_, Some(0)) => FileOp::List,
            (_, Some(1)) => FileOp::Flush,
            _ => return None,
        },
        Request::Close
        | Request::Lose
        | Request::End
        | Request::Time
        | Request::IsReserved
        | Request::Lists(_)
        | Request::Lock { .. }
        | Request::Unlock(_) => return None,
    })
}

fn access_mask(
    &Opening {
        access, ref path, ..
    }: &Opening,
) -> AccessMask {
    let mut mask = AccessMask::READ_DATA | AccessMask::READ_ATTRIBUTES | AccessMask::READ_EA;
    let writes = if path.last().is_some_and(|name| JOURNALS.contains(name)) {
        AccessMask::APPEND_DATA
    } else {
        AccessMask::WRITE_DATA | AccessMask::WRITE_ATTRIBUTES | AccessMask::WRITE_EA
    };
    mask.set(writes, access & WRITE != 0);
    mask.set(AccessMask::DELETE, access & DELETE != 0);
    mask
}

/// The CREATE, and its CreateGuid, which is its lease key too.
fn create_request(opening: &Opening, planned: &Planned) -> (CreateRequest, Guid) {
    let (cache, promise, timeout) = (planned.cache, planned.promise, planned.timeout);
    let is_directory = opening
        .path
        .last()
        .is_some_and(|name| DIRECTORIES.contains(name));
    let mut key = Guid([2; 16]);
    key.0[..4].copy_from_slice(&planned.number.to_le_bytes());
    key.0[4] = planned.client;
    let mut options = if is_directory {
        CreateOptions::DIRECTORY_FILE
    } else {
        CreateOptions::NON_DIRECTORY_FILE
    };
    if opening.deletes {
        options |= CreateOptions::DELETE_ON_CLOSE;
    }
    if !is_directory && planned.number.is_multiple_of(2) {
        options |= CreateOptions::NO_INTERMEDIATE_BUFFERING;
    }
    let plan = OpenPlan {
        desired_access: access_mask(opening),
        share_access: ShareAccess(opening.share.into()),
        disposition: match opening.disposition {
            Disposition::Open => CreateDisposition::Open,
            Disposition::Create => CreateDisposition::Create,
            Disposition::OpenIf => CreateDisposition::OpenIf,
            Disposition::OverwriteIf => CreateDisposition::OverwriteIf,
        },
        options,
        lease: match cache {
            Cache::Lease(state) => Some((key, state)),
            Cache::None | Cache::Oplock(_) => None,
        },
        create_guid: key,
        timeout,
        ..OpenPlan::read_write(&planned.path)
    };
    let mut request = match promise {
        Promise::None => plan.request(),
        promise => plan.durable_request(promise == Promise::Persistent),
    };
    if let Cache::Oplock(level) = cache {
        request.requested_oplock_level = level.to_wire();
    }
    request
        .contexts
        .push(CreateContextRequest::OnDiskId(OnDiskIdRequest));
    let app = opening
        .app_host
        .map(|_| AppInstanceId { id: Guid([4; 16]) });
    (request.contexts).extend(app.map(CreateContextRequest::AppInstanceId));
    if opening.is_posix {
        let context = UnknownContext {
            name: smb_proto::posix::TAG.to_vec(),
            data: 0o777_u32.to_le_bytes().to_vec(),
        };
        request
            .contexts
            .push(CreateContextRequest::Unknown(context));
    }
    (request, key)
}

pub(super) async fn open(
    tree: &Tree,
    planned: &Planned,
    again: Try,
) -> Result<(Output, Granted), ClientError> {
    let Input::Open(opening) = &planned.input else {
        return Err(ClientError::Protocol("a request without its handle"));
    };
    let (mut request, key) = create_request(opening, planned);
    let response = tree.create(&request, again).await?;
    let id = response.contexts.iter().find_map(|context| match context {
        CreateContextResponse::OnDiskId(id) => Some(id.disk_file_id),
        _ => None,
    });
    let output = Output::Opened {
        created: response.create_action == CreateAction::Created,
        id: id.ok_or(ClientError::Protocol(
            "no file id in the answer to a CREATE",
        ))?,
    };
    let granted = match durable_grant(&response) {
        None => Promise::None,
        Some(grant) if grant.is_persistent() => Promise::Persistent,
        Some(_) => Promise::Durable,
    };
    request.contexts.retain(|context| match context {
        CreateContextRequest::Lease(_) => lease_grant(&response).is_some(),
        context => matches!(context, CreateContextRequest::Unknown(_)),
    });
    let granted = Granted {
        file: response.file_id,
        key,
        caches_writes: caches_writes(&response),
        promise: granted,
        reclaim: request,
        resume_key: Box::default(),
        create_guid: (granted != Promise::None).then_some(key),
        timeout: planned.timeout,
    };
    Ok((output, granted))
}

fn caches_writes(response: &CreateResponse) -> bool {
    response.oplock_level == OplockLevel::Batch.to_wire()
        || lease_grant(response).is_some_and(|lease| lease.state.contains(LeaseState::WRITE))
}

// MS-SMB2 3.2.4.4
pub(super) async fn reclaim(
    tree: &Tree,
    granted: &mut Granted,
    again: Try,
) -> Result<(), ClientError> {
    let (mut request, file_id) = (granted.reclaim.clone(), granted.file);
    request.contexts.push(match granted.create_guid {
        None => CreateContextRequest::DurableReconnect(DurableReconnect { file_id }),
        Some(create_guid) => CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
            file_id,
            create_guid,
            flags: if granted.promise == Promise::Persistent {
                smb_proto::context::dh2q::FLAG_PERSISTENT
            } else {
                0
            },
        }),
    });
    let response = tree.create(&request, again).await?;
    (granted.file, granted.caches_writes) = (response.file_id, caches_writes(&response));
    if granted.file.persistent == file_id.persistent {
        Ok(())
    } else {
        Err(ClientError::Protocol("a reclaim has given another handle"))
    }
}

fn lock_flags(exclusive: bool, waits: bool) -> LockFlags {
    let mut flags = if exclusive {
        LockFlags::EXCLUSIVE
    } else {
        LockFlags::SHARED
    };
    flags.set(LockFlags::FAIL_IMMEDIATELY, !waits);
    flags
}

pub(super) async fn send(
    tree: &Tree,
    granted: &Granted,
    planned: &Planned,
    again: Try,
) -> Result<Output, ClientError> {
    let Input::Through(_, request) = &planned.input else {
        return Err(ClientError::Protocol("no request through a handle"));
    };
    let (file, to) = (granted.file, planned.path.clone());
    let set = async |class, name| set(tree, file, class, name, again).await;
    let offset = |slot: usize| slot as u64 * u64::from(SLOT_BYTES);
    let lock = async |slot, flags| lock(tree, (file, planned), offset(slot), flags, again).await;
    let name = |to, how| Some((to, matches!(how, Replace::IfClosed | Replace::Posix)));
    match *request {
        Request::Close | Request::Lose | Request::End => drop(tree.close(file, again).await?),
        Request::Read(slot) => {
            let data = tree.read(file, offset(slot), SLOT_BYTES, again).await?;
            let value = <[u8; 8]>::try_from(&*data).map_or(0, u64::from_le_bytes);
            return Ok(Output::Value(value));
        }
        Request::Write(slot, value) => {
            let data = Bytes::copy_from_slice(&value.to_le_bytes());
            tree.write(file, offset(slot), data, again).await?;
        }
        Request::Copy(slot, value) => {
            return details::copy(tree, (granted, planned), (slot, value), again).await;
        }
        Request::SetTime(time) => details::set_time(tree, granted, time, again).await?,
        Request::Time => return details::time(tree, granted, again).await,
        Request::List | Request::Lists(_) => {
            return details::list(tree, (granted, planned), again).await;
        }
        Request::Reserve => details::reserve(tree, granted, again).await?,
        Request::IsReserved => return details::is_reserved(tree, granted, again).await,
        Request::Flush(_) => tree.flush(file, again).await?,
        Request::ReadAll => return read_all(tree, file, again).await,
        Request::Append(value) => return append(tree, file, value, again).await,
        Request::Lock {
            slot,
            exclusive,
            waits,
        } => lock(slot, lock_flags(exclusive, waits && !again.replay)).await?,
        Request::Unlock(slot) => lock(slot, LockFlags::UNLOCK).await?,
        Request::Zero(slot) => {
            let range = [offset(slot), offset(slot + 1)].map(u64::to_le_bytes);
            tree.fsctl(file, code::SET_ZERO_DATA, &range.concat(), again)
                .await?;
        }
        Request::Truncate => {
            let class = [FileClass::EndOfFile, FileClass::Allocation][planned.number as usize % 2];
            set_bytes(tree, file, class, vec![0; 8], again).await?;
        }
        Request::Rename(_, how @ Replace::Posix) => set(FileClass::RenameEx, name(to, how)).await?,
        Request::Rename(_, how) => set(FileClass::Rename, name(to, how)).await?,
        Request::RenameStream { to_unnamed, .. } => {
            set(FileClass::Rename, Some((to, to_unnamed))).await?;
        }
        Request::Link(_, how) => set(FileClass::Link, name(to, how)).await?,
        Request::Delete { posix: true } => set(FileClass::DispositionEx, None).await?,
        Request::Delete { posix: false } => set(FileClass::Disposition, None).await?,
        Request::Undelete => set_bytes(tree, file, FileClass::Disposition, vec![0], again).await?,
        Request::Other(kind) => other(tree, granted, kind, again).await?,
        Request::Operation(op) => {
            return operations::output(operations::on_handle(tree, granted, op, again).await);
        }
    }
    Ok(Output::Done)
}

async fn lock(
    tree: &Tree,
    (file, planned): (FileId, &Planned),
    offset: u64,
    flags: LockFlags,
    again: Try,
) -> Result<(), ClientError> {
    let element = LockElement {
        offset,
        length: SLOT_BYTES.into(),
        flags,
    };
    tree.lock(file, &[element], planned.lock_sequence(), again)
        .await
}

async fn read_all(tree: &Tree, file: FileId, again: Try) -> Result<Output, ClientError> {
    let data = tree.read(file, 0, JOURNAL_BYTES_MAX, again).await?;
    let value = |bytes: &[u8]| bytes.try_into().map_or(u64::MAX, u64::from_le_bytes);
    Ok(Output::Value(data.chunks(8).map(value).fold(0, appended)))
}

async fn append(tree: &Tree, file: FileId, value: u64, again: Try) -> Result<Output, ClientError> {
    let data = Bytes::copy_from_slice(&value.to_le_bytes());
    match tree.write(file, u64::MAX, data, again).await {
        // The server cannot tell whether the first try has been written.
        Err(error) if again.replay && error.status() == Some(NtStatus::UNEXPECTED_IO_ERROR) => {
            Ok(Output::Unknown)
        }
        written => written.map(|_| Output::Done),
    }
}

async fn other(tree: &Tree, granted: &Granted, kind: usize, again: Try) -> Result<(), ClientError> {
    let file = granted.file;
    match kind.checked_sub(PLAIN_CLASSES.len()) {
        None => set(tree, file, PLAIN_CLASSES[kind], None, again).await,
        Some(0) => tree
            .list_in_sequence(file, DirectoryClass::Names, "*", again.channel_sequence)
            .await
            .map(drop),
        Some(1) => tree.flush(file, again).await,
        Some(2) => referral(tree).await,
        Some(_) => {
            let timeout_ms = u32::try_from(granted.timeout.as_millis()).unwrap_or(u32::MAX);
            let input = [timeout_ms.to_le_bytes(), [0; 4]].concat();
            tree.fsctl(file, REQUEST_RESILIENCY, &input, again)
                .await
                .map(drop)
        }
    }
}

// MS-DFSC 2.2.2
async fn referral(tree: &Tree) -> Result<(), ClientError> {
    let utf16 =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let path = format!("\\server\\{SHARE}\\{}\\below\0", DFS_LINK.0);
    let input = [vec![4, 0], utf16(&path)].concat();
    let referral = tree.fsctl(
        FileId::ALL_ONES,
        code::DFS_GET_REFERRALS,
        &input,
        Try::default(),
    );
    let (referral, target) = (referral.await?, utf16(DFS_LINK.1));
    if referral.windows(target.len()).any(|text| text == target) {
        Ok(())
    } else {
        Err(ClientError::Protocol("a DFS referral without its target"))
    }
}

/// SET_INFO. The match is exhaustive: a new class does not compile without a decision here.
async fn set(
    tree: &Tree,
    file: FileId,
    class: FileClass,
    name: Option<(String, bool)>,
    again: Try,
) -> Result<(), ClientError> {
    let (file_name, replaces) = name.unwrap_or_default();
    let flags = if replaces {
        RenameFlags::REPLACE_IF_EXISTS
    } else {
        RenameFlags::default()
    };
    let mut data = Vec::new();
    match class {
        FileClass::Rename => FileRenameInformation { flags, file_name }.encode(&mut data),
        FileClass::RenameEx => {
            let flags = flags | RenameFlags::POSIX_SEMANTICS;
            FileRenameInformation { flags, file_name }.encode_ex(&mut data);
        }
        FileClass::Link => FileLinkInformation {
            replace_if_exists: replaces,
            file_name,
        }
        .encode(&mut data),
        FileClass::Disposition => data.push(1),
        // MS-FSCC 2.4.12
        // DELETE and POSIX_SEMANTICS.
        FileClass::DispositionEx => data.extend(3u32.to_le_bytes()),
        FileClass::Basic => data.extend([0; 40]),
        FileClass::EndOfFile | FileClass::Position | FileClass::ValidDataLength => {
            data.extend([0; 8])
        }
        FileClass::Allocation => data.extend(4096u64.to_le_bytes()),
        FileClass::Mode => data.extend([0; 4]),
        // MS-FSCC 2.4.16
        // The attribute A with the value 1.
        FileClass::FullEa => data.extend([0, 0, 0, 0, 0, 1, 1, 0, b'A', 0, b'1']),
        FileClass::ShortName
        | FileClass::Standard
        | FileClass::Internal
        | FileClass::Ea
        | FileClass::Access
        | FileClass::Name
        | FileClass::Alignment
        | FileClass::All
        | FileClass::AlternateName
        | FileClass::Stream
        | FileClass::Pipe
        | FileClass::PipeLocal
        | FileClass::PipeRemote
        | FileClass::Compression
        | FileClass::NetworkOpen
        | FileClass::AttributeTag
        | FileClass::NormalizedName
        | FileClass::Id => return Err(ClientError::Protocol("this class is not set on files")),
    }
    set_bytes(tree, file, class, data, again).await
}

async fn set_bytes(
    tree: &Tree,
    file: FileId,
    class: FileClass,
    data: Vec<u8>,
    again: Try,
) -> Result<(), ClientError> {
    tree.set_info(&SetInfoRequest::file(class.to_wire(), file, data), again)
        .await
}
