//! Reads, sets and deletes reparse points (MS-FSA 2.1.5.10). The buffer is kept as it came, whatever its
//! tag. It never becomes a symbolic link of the file system.

use std::sync::Arc;

use smb_proto::fsctl::reparse_point::{ReparseBuffer, ReparseData, TAG_MOUNT_POINT, TAG_SYMLINK};
use smb_types::NtStatus;

use super::{
    Caller, FileOp,
    change::{Change, Step},
    data_change::mark_for_backup,
    location,
    metadata::{self, NOT_OFFERED},
    view::TreeView,
};
use crate::{
    access::Privileges,
    blocking::blocking,
    error::Refusal,
    state::{Open, junction::is_junction},
};

pub(crate) const NONE: Refusal = Refusal::new(NtStatus::NOT_A_REPARSE_POINT, "no reparse point");
const INVALID: Refusal = Refusal::new(
    NtStatus::IO_REPARSE_DATA_INVALID,
    "the reparse data make no sense here",
);

/// The buffer of an open's reparse point. A symbolic link to a directory has that of a junction.
///
/// # Errors
/// Those of the file system.
pub(crate) fn of(open: &Open) -> Result<Option<Vec<u8>>, Refusal> {
    if !is_junction(open) {
        let file = open.view()?;
        return Ok(blocking(|| file.reparse_point())?);
    }
    let link = open.path.read().clone();
    let target = blocking(|| TreeView::of(&open.tree).junction_target(link))?;
    Ok(target.map(|target| {
        let target = format!(r"C:\{}\{}", open.tree.share.name, target.to_smb());
        let mut buffer = Vec::new();
        ReparseData::junction(&target).encode(&mut buffer);
        buffer
    }))
}

/// Sets a reparse point, or replaces one of the same tag and GUID.
pub(crate) async fn set(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    input: &[u8],
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::SetReparsePoint)?;
    let result = async {
        change.file()?;
        check_changeable(open)?;
        let new = decode(input)?;
        let mut retries = location::Retries::default();
        while let Err(refusal) = check_new(caller, open, &new, input) {
            retries.after(caller, open, refusal).await?;
        }
        swap(caller, &mut change, new, Some(input)).await
    }
    .await;
    change.finish(caller, result).await
}

fn check_changeable(open: &Open) -> Result<(), Refusal> {
    if is_junction(open) {
        let because = "a symbolic link of the file system keeps its target";
        return Err(Refusal::new(NtStatus::ACCESS_DENIED, because));
    }
    Ok(())
}

fn check_new(
    caller: &dyn Caller,
    open: &Open,
    new: &ReparseBuffer<'_>,
    input: &[u8],
) -> Result<(), Refusal> {
    let is_valid = match new.tag {
        TAG_MOUNT_POINT if !open.is_directory => {
            return Err(Refusal::new(
                NtStatus::NOT_A_DIRECTORY,
                "a junction is a directory",
            ));
        }
        TAG_MOUNT_POINT => new.junction().is_some(),
        TAG_SYMLINK => ReparseData::decode(input).is_ok() && metadata::of(open)?.size == 0,
        _ => true,
    };
    if !is_valid || open.stream.is_some() {
        return Err(INVALID);
    }
    // Any user of Linux makes symbolic links, and the server follows none of them.
    if !(open.is_posix() && new.tag == TAG_SYMLINK) {
        check_privilege(caller, new.tag)?;
    }
    if open.is_directory {
        let asker = caller.asker()?;
        let at = asker.reach(&location::own_path(caller.server(), open)?)?;
        if at.path().is_root() || !blocking(|| asker.names().is_dir_empty(&at))? {
            return Err(Refusal::new(
                NtStatus::DIRECTORY_NOT_EMPTY,
                "a reparse point has no entries",
            ));
        }
    }
    Ok(())
}

/// A link leads other users to a place of its maker's choice, with their rights.
// MS-FSA 2.1.5.10
// MS-SMB2 3.3.5.15.13
// The rights for other tags than a symbolic link's are the server's choice. A junction needs the
// same privilege; tags that neither the server nor Windows follows need none.
fn check_privilege(caller: &dyn Caller, tag: u32) -> Result<(), Refusal> {
    if ![TAG_SYMLINK, TAG_MOUNT_POINT].contains(&tag)
        || caller
            .asker()?
            .token()
            .holds(Privileges::CREATE_SYMBOLIC_LINK)
    {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::ACCESS_DENIED,
        "links are made by administrators and the group link-creators",
    ))
}

/// Deletes the reparse point of a tag and GUID.
pub(crate) async fn delete(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    input: &[u8],
) -> Result<(), Refusal> {
    let mut change = Change::begin(caller, open, FileOp::DeleteReparsePoint)?;
    let result = async {
        change.file()?;
        check_changeable(open)?;
        let named = decode(input)?;
        if !named.data.is_empty() {
            return Err(INVALID);
        }
        swap(caller, &mut change, named, None).await
    }
    .await;
    change.finish(caller, result).await
}

fn decode(input: &[u8]) -> Result<ReparseBuffer<'_>, Refusal> {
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
    caller: &mut dyn Caller,
    change: &mut Change<'_>,
    named: ReparseBuffer<'_>,
    new: Option<&[u8]>,
) -> Result<(), Refusal> {
    let conflict = |because| Refusal::new(NtStatus::REPARSE_ATTRIBUTE_CONFLICT, because);
    change.enter(caller, Step::default()).await?;
    let (open, view) = (change.open, change.open.view()?);
    if !view.has_extras() {
        return Err(NOT_OFFERED);
    }
    let present = blocking(|| view.reparse_point())?;
    match present.as_deref().map(ReparseBuffer::decode) {
        None if new.is_none() => return Err(NONE),
        Some(Ok(old)) if old.tag != named.tag => {
            return Err(Refusal::new(
                NtStatus::IO_REPARSE_TAG_MISMATCH,
                "it has another tag",
            ));
        }
        Some(Ok(old)) if old.guid != named.guid => return Err(conflict("it has another GUID")),
        _ => {}
    }
    change.apply(caller, |file| {
        let extras = file.extras().ok_or(NOT_OFFERED)?;
        if !extras.swap_reparse_point(new, present.as_deref())? {
            return Err(conflict("another client has just changed it"));
        }
        if !open.is_directory {
            mark_for_backup(caller.server(), open, file);
        }
        Ok(())
    })
}
