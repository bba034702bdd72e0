//! FSCTL_GET, SET and DELETE_REPARSE_POINT (MS-FSA 2.1.5.10). The buffer is kept as it came,
//! whatever its tag. It is never a link of the file system: those are followed by the server.

use std::sync::Arc;

use persistence_model::IoKind;
use smb_proto::fsctl::reparse_point::{ReparseBuffer, ReparseData, TAG_MOUNT_POINT, TAG_SYMLINK};
use smb_proto::message::{change_notify::CompletionFilter, ioctl::IoctlRequest};
use smb_types::{AccessMask, NtStatus};

use super::{Output, unknown};
use crate::{
    access::Privileges,
    blocking::blocking,
    error::Refusal,
    fs::{
        conflicts,
        data_change::{self, mark_for_backup},
        location, metadata, parent_lease,
    },
    notify,
    receive::RequestContext,
    state::Open,
    store::StoreExt as _,
};

/// Nodes below this format level would take one for an empty file.
const LEVEL: u16 = 5;
const HEADER_BYTES: usize = 8;
const RIGHTS: AccessMask = AccessMask(AccessMask::WRITE_DATA.0 | AccessMask::WRITE_ATTRIBUTES.0);
const NONE: Refusal = Refusal::new(NtStatus::NOT_A_REPARSE_POINT, "no reparse point");
const INVALID: Refusal = Refusal::new(
    NtStatus::IO_REPARSE_DATA_INVALID,
    "the reparse data make no sense here",
);

pub(super) fn get(open: &Open, request: &IoctlRequest) -> Result<Output, Refusal> {
    let file = open.view()?;
    let buffer = blocking(|| file.reparse_point())?.ok_or(NONE)?;
    smb_proto::info::fit(buffer, HEADER_BYTES, request.max_output_response)
        .map_err(|_| Refusal::new(NtStatus::BUFFER_TOO_SMALL, "no room for the header"))
}

pub(super) async fn set(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let new = decode(open, &request.input)?;
    if ctx.server.store.with_state(|state| state.level()) < LEVEL {
        return Err(unknown());
    }
    let is_valid = match new.tag {
        TAG_MOUNT_POINT if !open.is_directory => {
            return Err(Refusal::new(
                NtStatus::NOT_A_DIRECTORY,
                "a junction is a directory",
            ));
        }
        TAG_MOUNT_POINT => new.junction().is_some(),
        TAG_SYMLINK => ReparseData::decode(&request.input).is_ok() && metadata::of(open)?.size == 0,
        _ => true,
    };
    if !is_valid || open.stream.is_some() {
        return Err(INVALID);
    }
    // Any user of Linux makes symbolic links, and the server follows none of them.
    if !(open.is_posix() && new.tag == TAG_SYMLINK) {
        check_privilege(ctx, new.tag)?;
    }
    if open.is_directory {
        let asker = ctx.asker()?;
        let at = asker.reach(&location::own_path(&ctx.server, open)?)?;
        if at.path().is_root() || !blocking(|| asker.names().is_dir_empty(&at))? {
            return Err(Refusal::new(
                NtStatus::DIRECTORY_NOT_EMPTY,
                "a reparse point has no entries",
            ));
        }
    }
    swap(ctx, open, new, Some(&request.input)).await
}

/// A link leads other users to a place of its maker's choice, with their rights.
// MS-FSA 2.1.5.10
// MS-SMB2 3.3.5.15.13
// The rights for other tags than a symbolic link's are the server's choice. A junction needs the
// same privilege; tags that neither the server nor Windows follows need none.
fn check_privilege(ctx: &RequestContext, tag: u32) -> Result<(), Refusal> {
    if ![TAG_SYMLINK, TAG_MOUNT_POINT].contains(&tag)
        || ctx.asker()?.token().holds(Privileges::CREATE_SYMBOLIC_LINK)
    {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::ACCESS_DENIED,
        "links are made by administrators and the group link-creators",
    ))
}

pub(super) async fn delete(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &IoctlRequest,
) -> Result<(), Refusal> {
    let named = decode(open, &request.input)?;
    if !named.data.is_empty() {
        return Err(INVALID);
    }
    swap(ctx, open, named, None).await
}

fn decode<'a>(open: &Open, input: &'a [u8]) -> Result<ReparseBuffer<'a>, Refusal> {
    open.require_any(RIGHTS)?;
    if input.is_empty() {
        return Err(Refusal::new(
            NtStatus::INVALID_BUFFER_SIZE,
            "no reparse data",
        ));
    }
    match ReparseBuffer::decode(input).map_err(|_| INVALID)? {
        ReparseBuffer { tag: 0 | 1, .. } => Err(Refusal::new(
            NtStatus::IO_REPARSE_TAG_INVALID,
            "a reserved tag",
        )),
        buffer => Ok(buffer),
    }
}

/// Replaces a reparse point of the same tag and GUID.
async fn swap(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    named: ReparseBuffer<'_>,
    new: Option<&[u8]>,
) -> Result<(), Refusal> {
    let file = open.file_with(RIGHTS)?;
    let guard = conflicts::check_conflicts(ctx, open, IoKind::Write, None).await?;
    blocking(|| {
        let extras = file.extras().ok_or_else(unknown)?;
        let present = extras.reparse_point()?;
        match present.as_deref().map(ReparseBuffer::decode) {
            None if new.is_none() => return Err(NONE),
            Some(Ok(old)) if old.tag != named.tag => {
                return Err(Refusal::new(
                    NtStatus::IO_REPARSE_TAG_MISMATCH,
                    "it has another tag",
                ));
            }
            Some(Ok(old)) if old.guid != named.guid => {
                return Err(Refusal::new(
                    NtStatus::REPARSE_ATTRIBUTE_CONFLICT,
                    "it has another GUID",
                ));
            }
            _ => {}
        }
        if !extras.swap_reparse_point(new, present.as_deref())? {
            return Err(Refusal::new(
                NtStatus::REPARSE_ATTRIBUTE_CONFLICT,
                "another client has just changed it",
            ));
        }
        if !open.is_directory {
            mark_for_backup(&ctx.server, open, file);
        }
        data_change::flush_if_write_through(open, file)
    })?;
    drop(guard);
    notify::changed(&ctx.server, open, CompletionFilter::ATTRIBUTES);
    parent_lease::changed_through(
        &ctx.server,
        open,
        &location::current_path(&ctx.server, open),
    );
    conflicts::check_still_owned(ctx, open)
}
