//! Security descriptors (MS-SMB2 3.3.5.21.3, MS-FSA 2.1.5.17).

use std::sync::Arc;

use persistence_model::IoKind;
use smb_backend::{BackendFile, Security};
use smb_proto::{
    apple::AppleCapabilities,
    message::{change_notify::CompletionFilter, set_info::SetInfoRequest},
    security::{SecurityDescriptor, SecurityInformation},
};
use smb_types::NtStatus;

use crate::{
    access::{Asker, UnixChange, merge, needed_to_change},
    blocking::blocking,
    error::Refusal,
    fs::{conflicts, data_change, parent_lease},
    notify,
    receive::RequestContext,
    state::Open,
};

/// Replaces the parts that the request names.
// MS-SMB2 3.3.5.21.3
pub(super) async fn set(
    ctx: &mut RequestContext,
    open: &Arc<Open>,
    request: &SetInfoRequest,
) -> Result<(), Refusal> {
    if open.pipe().is_some() {
        return Err(Refusal::new(
            NtStatus::NOT_SUPPORTED,
            "a pipe keeps its security",
        ));
    }
    let mut which = SecurityInformation(request.additional_information);
    if needed_to_change(which).is_empty() {
        return Ok(());
    }
    let file = open.file_with(needed_to_change(which))?;
    check_rights(open, which)?;
    let mut change = SecurityDescriptor::decode(&request.buffer)?;
    let mut unix = UnixChange::default();
    if open.is_posix() || ctx.session()?.has_apple(AppleCapabilities::NFS_ACES) {
        unix = UnixChange::take(&mut change, &mut which);
    }
    let asker = ctx.asker()?;
    let guard = conflicts::check_conflicts(ctx, open, IoKind::Security, None).await?;
    blocking(|| -> Result<(), Refusal> {
        // Parts that others set meanwhile would be lost.
        let held = file.hold()?;
        let before = file.security()?;
        if unix.is_chmod(&before, open.is_posix()) {
            which.remove(SecurityInformation::DACL);
        } else {
            unix.forget_mode();
        }
        if !needed_to_change(which).is_empty() {
            store(&asker, (open, &**file), &before, change, which)?;
        }
        asker.change_unix(&**file, &unix)?;
        asker.names().rights_changed();
        drop(held);
        data_change::flush_if_write_through(open, file)
    })?;
    drop(guard);
    conflicts::check_still_owned(ctx, open)?;
    notify::changed(&ctx.server, open, CompletionFilter::SECURITY);
    let path = open.path.read().clone();
    parent_lease::changed_through(&ctx.server, open, &path);
    Ok(())
}

/// Stores the new descriptor, and what it means on disk.
fn store(
    asker: &Asker,
    (open, file): (&Open, &dyn BackendFile),
    before: &Security,
    change: SecurityDescriptor,
    which: SecurityInformation,
) -> Result<(), Refusal> {
    let current = asker.descriptor(before);
    check_owner(asker, &current, &change, which)?;
    let merged = merge(current.clone(), change, which);
    file.set_security_descriptor(&merged.to_bytes())?;
    let (owner, mode) = asker.on_disk(&merged, open.is_directory);
    // A list says nothing of whom new entries belong to on disk, nor of who removes them there.
    let kept = if open.is_directory {
        before.mode & 0o3000
    } else {
        0
    };
    let mode = mode.map(|mode| mode | kept);
    let gives_away =
        owner.filter(|_| merged.owner != current.owner || merged.group != current.group);
    if gives_away.is_some() || mode.is_some_and(|mode| mode != before.mode) {
        file.set_owner(
            gives_away.map(|owner| owner.uid),
            gives_away.and_then(|owner| owner.gid),
            mode,
        )?;
    }
    Ok(())
}

// MS-FSA 2.1.5.17
// Each part needs its own right.
fn check_rights(open: &Open, which: SecurityInformation) -> Result<(), Refusal> {
    if open.granted_access.contains(needed_to_change(which)) {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::ACCESS_DENIED,
        "the open lacks the right to change this part of the descriptor",
    ))
}

// MS-FSA 2.1.5.17 A user who may change the owner can make himself the owner, or a group that may
// own; any other only who may restore files.
// windows: smbcacls, as others do, sends the owner that it has read along with every change.
fn check_owner(
    asker: &Asker,
    current: &SecurityDescriptor,
    change: &SecurityDescriptor,
    which: SecurityInformation,
) -> Result<(), Refusal> {
    let Some(owner) = change
        .owner
        .as_ref()
        .filter(|_| which.contains(SecurityInformation::OWNER))
    else {
        return Ok(());
    };
    if current.owner.as_ref() == Some(owner) || asker.token().may_give_to(owner) {
        return Ok(());
    }
    Err(Refusal::new(
        NtStatus::INVALID_OWNER,
        "files cannot be given to this owner",
    ))
}
