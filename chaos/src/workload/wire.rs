//! The messages of the workload's requests, and what their answers mean to the model.

use bytes::Bytes;
use smb_proto::context::{
    CreateContextRequest, CreateContextResponse, OnDiskIdRequest, UnknownContext,
};
use smb_proto::fsctl::code;
use smb_proto::info::{
    DirectoryClass, FileClass, FileLinkInformation, FileRenameInformation, RenameFlags,
};
use smb_proto::message::lock::{LockElement, LockFlags};
use smb_proto::message::oplock_break::{LeaseBreakAck, OplockBreakResponse};
use smb_proto::message::set_info::SetInfoRequest;
use smb_server::FileOp;
use smb_types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, FileId, Guid, LeaseState, NtStatus,
    OplockLevel, ShareAccess,
};
use tokio::sync::mpsc;

use super::{DFS_LINK, SHARE, operations};
use crate::checker::linear::namespace::{
    DELETE, DIRECTORIES, Disposition, Input, Opening, Output, Replace, Request, WRITE,
};
use crate::client::{ClientError, OpenPlan, Tree, Try};

/// Bytes of a slot.
const SLOT_BYTES: u32 = 8;
/// Classes of SET_INFO that change nothing in the model.
const PLAIN_CLASSES: [FileClass; 6] = [
    FileClass::Basic,
    FileClass::Allocation,
    FileClass::ValidDataLength,
    FileClass::FullEa,
    FileClass::Position,
    FileClass::Mode,
];
/// Kinds of [`Request::Other`]: those, a listing, a flush, a DFS referral and resiliency.
pub(super) const OTHERS: usize = PLAIN_CLASSES.len() + 4;
// MS-SMB2 2.2.31.3
const REQUEST_RESILIENCY: u32 = 0x0014_01D4;
/// A resilient handle outlives its session by this time.
const RESILIENT_MS: u32 = 100;

/// The cache that a CREATE asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cache {
    None,
    Oplock(OplockLevel),
    Lease(LeaseState),
}

/// The meaning of a refusal; None: the outcome is unknown, or the handle is lost.
pub(super) fn refusal(error: &ClientError) -> Option<Output> {
    Some(match error.status()? {
        NtStatus::OBJECT_NAME_NOT_FOUND | NtStatus::OBJECT_PATH_NOT_FOUND => Output::NotFound,
        NtStatus::RANGE_NOT_LOCKED => Output::NotLocked,
        NtStatus::SHARING_VIOLATION => Output::SharingViolation,
        NtStatus::ACCESS_DENIED
        | NtStatus::DELETE_PENDING
        | NtStatus::DIRECTORY_NOT_EMPTY
        | NtStatus::FILE_DELETED
        | NtStatus::FILE_LOCK_CONFLICT
        | NtStatus::FS_DRIVER_REQUIRED
        | NtStatus::INVALID_PARAMETER
        | NtStatus::LOCK_NOT_GRANTED
        | NtStatus::NOT_SUPPORTED
        | NtStatus::OBJECT_NAME_COLLISION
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
        Request::Read(_) => FileOp::Read,
        Request::Write(..) => FileOp::Write,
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
        Request::Close | Request::Lose | Request::Lock { .. } | Request::Unlock(_) => return None,
    })
}

fn access_mask(access: u8) -> AccessMask {
    let mut mask = AccessMask::READ_DATA | AccessMask::READ_ATTRIBUTES | AccessMask::READ_EA;
    let writes = AccessMask::WRITE_DATA | AccessMask::WRITE_ATTRIBUTES | AccessMask::WRITE_EA;
    mask.set(writes, access & WRITE != 0);
    mask.set(AccessMask::DELETE, access & DELETE != 0);
    mask
}

pub(super) async fn open(
    tree: &Tree,
    opening: &Opening,
    path: &str,
    cache: Cache,
) -> Result<(FileId, Output), ClientError> {
    let is_directory = opening
        .path
        .last()
        .is_some_and(|name| DIRECTORIES.contains(name));
    let mut key = Guid([2; 16]);
    key.0[..4].copy_from_slice(&opening.handle.to_le_bytes());
    let mut options = if is_directory {
        CreateOptions::DIRECTORY_FILE
    } else {
        CreateOptions::NON_DIRECTORY_FILE
    };
    if opening.deletes {
        options |= CreateOptions::DELETE_ON_CLOSE;
    }
    if !is_directory && opening.handle.is_multiple_of(2) {
        options |= CreateOptions::NO_INTERMEDIATE_BUFFERING;
    }
    let plan = OpenPlan {
        desired_access: access_mask(opening.access),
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
        ..OpenPlan::read_write(path)
    };
    let mut request = plan.request();
    if let Cache::Oplock(level) = cache {
        request.requested_oplock_level = level.to_wire();
    }
    request
        .contexts
        .push(CreateContextRequest::OnDiskId(OnDiskIdRequest));
    if opening.is_posix {
        let context = UnknownContext {
            name: smb_proto::posix::TAG.to_vec(),
            data: 0o777_u32.to_le_bytes().to_vec(),
        };
        request
            .contexts
            .push(CreateContextRequest::Unknown(context));
    }
    let response = tree.create(&request, Try::default()).await?;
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
    Ok((response.file_id, output))
}

/// `to`: the new name of a rename or link.
pub(super) async fn send(
    tree: &Tree,
    file: FileId,
    request: &Request,
    to: String,
) -> Result<Output, ClientError> {
    let once = Try::default();
    let offset = |slot: usize| slot as u64 * u64::from(SLOT_BYTES);
    let lock = async |slot, flags| {
        let element = LockElement {
            offset: offset(slot),
            length: SLOT_BYTES.into(),
            flags,
        };
        tree.lock(file, &[element], (0, 0), once).await
    };
    let name = |to, how| Some((to, how != Replace::Never));
    match *request {
        Request::Close | Request::Lose => drop(tree.close(file, once).await?),
        Request::Read(slot) => {
            let data = tree.read(file, offset(slot), SLOT_BYTES, once).await?;
            return Ok(Output::Value(
                <[u8; 8]>::try_from(&*data).map_or(0, u64::from_le_bytes),
            ));
        }
        Request::Write(slot, value) => {
            let data = Bytes::copy_from_slice(&value.to_le_bytes());
            tree.write(file, offset(slot), data, once).await?;
        }
        Request::Lock {
            slot,
            exclusive,
            waits,
        } => {
            let kind = if exclusive {
                LockFlags::EXCLUSIVE
            } else {
                LockFlags::SHARED
            };
            let at_once = kind | LockFlags::FAIL_IMMEDIATELY;
            lock(slot, if waits { kind } else { at_once }).await?;
        }
        Request::Unlock(slot) => lock(slot, LockFlags::UNLOCK).await?,
        Request::Zero(slot) => {
            let range = [offset(slot), offset(slot + 1)].map(u64::to_le_bytes);
            tree.fsctl(file, code::SET_ZERO_DATA, &range.concat(), once)
                .await?;
        }
        Request::Truncate => set(tree, file, FileClass::EndOfFile, None).await?,
        Request::Rename(_, how @ Replace::Posix) => {
            set(tree, file, FileClass::RenameEx, name(to, how)).await?;
        }
        Request::Rename(_, how) => set(tree, file, FileClass::Rename, name(to, how)).await?,
        Request::RenameStream { to_unnamed, .. } => {
            set(tree, file, FileClass::Rename, Some((to, to_unnamed))).await?;
        }
        Request::Link(_, how) => set(tree, file, FileClass::Link, name(to, how)).await?,
        Request::Delete { posix: true } => set(tree, file, FileClass::DispositionEx, None).await?,
        Request::Delete { posix: false } => set(tree, file, FileClass::Disposition, None).await?,
        Request::Undelete => {
            let request = SetInfoRequest::file(FileClass::Disposition.to_wire(), file, vec![0]);
            tree.set_info(&request, once).await?;
        }
        Request::Other(kind) => other(tree, file, kind).await?,
        Request::Operation(op) => match operations::on_handle(tree, file, op).await {
            Err(error) if error.status().is_some_and(operations::is_usual) => {
                return Ok(Output::Refused);
            }
            result => result?,
        },
    }
    Ok(Output::Done)
}

async fn other(tree: &Tree, file: FileId, kind: usize) -> Result<(), ClientError> {
    let once = Try::default();
    match kind.checked_sub(PLAIN_CLASSES.len()) {
        None => set(tree, file, PLAIN_CLASSES[kind], None).await,
        Some(0) => tree.list(file, DirectoryClass::Names, "*").await.map(drop),
        Some(1) => tree.flush(file, once).await,
        Some(2) => referral(tree).await,
        Some(_) => {
            let input = [RESILIENT_MS.to_le_bytes(), [0; 4]].concat();
            tree.fsctl(file, REQUEST_RESILIENCY, &input, once)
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
    tree.set_info(
        &SetInfoRequest::file(class.to_wire(), file, data),
        Try::default(),
    )
    .await
}

/// Acknowledges every break at once, until the connection ends.
pub(super) async fn answer_breaks(
    trees: Vec<Tree>,
    mut breaks: mpsc::UnboundedReceiver<OplockBreakResponse>,
) {
    while let Some(notice) = breaks.recv().await {
        // An acknowledgement may cross the close of its handle, which is in one of the trees.
        match notice {
            OplockBreakResponse::LeaseNotification(notice) if notice.ack_required() => {
                let ack = LeaseBreakAck {
                    flags: 0,
                    lease_key: notice.lease_key,
                    state: notice.new_state,
                };
                let _ = trees[0].acknowledge_lease(ack).await;
            }
            OplockBreakResponse::Oplock(notice) => {
                for tree in &trees {
                    let _ = tree.acknowledge_oplock(notice).await;
                }
            }
            OplockBreakResponse::LeaseNotification(_) | OplockBreakResponse::Lease(_) => {}
        }
    }
}
