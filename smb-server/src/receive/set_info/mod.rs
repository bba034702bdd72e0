//! SET_INFO (MS-SMB2 3.3.5.21): dispatches to files and security.

mod ea;
mod size;

use std::sync::{Arc, atomic::Ordering};

use smb_proto::{
    info::{
        DispositionFlags, FileBasicInformation, FileClass, FileDispositionInformation,
        FileDispositionInformationEx, FileLinkInformation, FileModeInformation,
        FilePipeInformation, FilePositionInformation, FileRenameInformation,
    },
    message::{
        query_info::InfoType,
        set_info::{SetInfoRequest, SetInfoResponse},
    },
    security::SecurityInformation,
};
use smb_types::{CreateOptions, NtStatus};

use super::RequestContext;
use crate::{
    error::Refusal,
    fs::{self, FileOp, names::NameChange},
    send::Response,
    state::{Open, open::MODE_OPTIONS},
};

/// Answers the request.
pub(crate) async fn handle(ctx: &mut RequestContext) -> Result<Response, Refusal> {
    let request = SetInfoRequest::decode(&ctx.message)?;
    if request.buffer.len() as u64 > u64::from(ctx.negotiated().transact_bytes_max) {
        return Err(Refusal::invalid("longer than MaxTransactSize"));
    }
    ctx.check_charge(request.buffer.len() as u64, 0)?;
    let open = ctx.open(request.file_id).await?;
    match request.info_type {
        InfoType::File => {
            let Some(class) = FileClass::from_wire(request.information_class) else {
                return Err(ctx.unknown_class("file", request.information_class));
            };
            if open.pipe().is_some() {
                set_pipe(class, &request.buffer)?;
            } else {
                set_file(ctx, &open, class, &request.buffer).await?;
                crate::handle_records::record(&ctx.server, &open).await?;
            }
        }
        InfoType::Security if open.pipe().is_some() => {
            return Err(Refusal::new(
                NtStatus::NOT_SUPPORTED,
                "a pipe keeps its security",
            ));
        }
        InfoType::Security => {
            let which = SecurityInformation(request.additional_information);
            fs::security::set(ctx, &open, which, &request.buffer).await?;
        }
        InfoType::FileSystem => {
            return Err(Refusal::new(
                NtStatus::NOT_SUPPORTED,
                "a volume is not changed by clients",
            ));
        }
        InfoType::Quota => fs::quota::set(ctx, &open, &request.buffer).await?,
    }
    Ok(Response::success(|out| SetInfoResponse.encode(out)))
}

async fn set_file(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    class: FileClass,
    buffer: &[u8],
) -> Result<(), Refusal> {
    match class {
        FileClass::Basic => {
            let info = decoded(open, FileOp::SetBasic, || {
                Ok(FileBasicInformation::decode(buffer)?)
            })?;
            fs::metadata::set_basic(ctx, open, &info).await
        }
        FileClass::Rename
        | FileClass::RenameEx
        | FileClass::Link
        | FileClass::Disposition
        | FileClass::DispositionEx => {
            let request = name_change(open, class, buffer)?;
            fs::names::change(ctx, open, request).await
        }
        FileClass::EndOfFile | FileClass::Allocation | FileClass::ValidDataLength => {
            size::set(ctx, open, class, buffer).await
        }
        FileClass::FullEa => {
            let eas = decoded(open, FileOp::SetEas, || ea::decode(buffer))?;
            fs::metadata::set_eas(ctx, open, &eas).await
        }
        FileClass::Position => {
            let info = FilePositionInformation::decode(buffer)?;
            if i64::try_from(info.current_byte_offset).is_err() {
                return Err(Refusal::invalid("a negative position"));
            }
            open.position
                .store(info.current_byte_offset, Ordering::Relaxed);
            open.optional().kept.lock().position = info.current_byte_offset;
            Ok(())
        }
        FileClass::Mode => set_mode(open, buffer),
        FileClass::ShortName => Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "there are no short names",
        )),
        FileClass::Standard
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
        | FileClass::Id => Err(Refusal::new(
            NtStatus::INVALID_INFO_CLASS,
            "not a class to set on a file",
        )),
    }
}

/// Decodes the buffer of an operation. A missing right is reported before a malformed buffer.
fn decoded<T>(
    open: &Open,
    op: FileOp,
    decode: impl FnOnce() -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    decode().map_err(|malformed| fs::check_rights(open, op).err().unwrap_or(malformed))
}

fn name_change(open: &Open, class: FileClass, buffer: &[u8]) -> Result<NameChange, Refusal> {
    if class == FileClass::Link {
        return Ok(NameChange::Link(FileLinkInformation::decode(buffer)?));
    }
    decoded(open, FileOp::Delete, || {
        Ok(match class {
            FileClass::Rename => NameChange::Rename(FileRenameInformation::decode(buffer)?),
            FileClass::RenameEx => NameChange::Rename(FileRenameInformation::decode_ex(buffer)?),
            FileClass::DispositionEx => {
                NameChange::Disposition(FileDispositionInformationEx::decode(buffer)?.flags)
            }
            _ if FileDispositionInformation::decode(buffer)?.delete_pending => {
                NameChange::Disposition(DispositionFlags::DELETE)
            }
            _ => NameChange::Disposition(DispositionFlags::NONE),
        })
    })
}

// MS-FSA 2.1.5.15.9
// Whether an open waits for its disk cannot be changed afterwards, and only one kind of waiting can
// be meant.
fn set_mode(open: &Open, buffer: &[u8]) -> Result<(), Refusal> {
    let mode = FileModeInformation::decode(buffer)?.mode;
    let waits = CreateOptions::SYNCHRONOUS_IO_ALERT | CreateOptions::SYNCHRONOUS_IO_NONALERT;
    let settable = MODE_OPTIONS.without(CreateOptions::DELETE_ON_CLOSE);
    if !mode.without(settable).is_empty() || mode.intersects(waits) {
        return Err(Refusal::invalid("not a mode"));
    }
    open.mode.store(mode.0, Ordering::Relaxed);
    Ok(())
}

// MS-FSCC 2.4.37
// Pipes are always read message by message here; clients that set that are right.
fn set_pipe(class: FileClass, buffer: &[u8]) -> Result<(), Refusal> {
    match class {
        FileClass::Pipe => {
            let info = FilePipeInformation::decode(buffer)?;
            if info.read_mode > 1 || info.completion_mode > 1 {
                return Err(Refusal::invalid("no such pipe mode"));
            }
            Ok(())
        }
        FileClass::PipeRemote => Ok(()),
        _ => Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "not a class to set on a pipe",
        )),
    }
}
