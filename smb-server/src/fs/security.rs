//! Changes owner, ACL and mode (MS-FSA 2.1.5.17).

use std::sync::Arc;

use smb_backend::{BackendError, BackendFile, NewPermissions, Security, SetBasic, UnixBasis};
use smb_proto::{
    apple::AppleCapabilities,
    security::{SecurityDescriptor, SecurityInformation},
};
use smb_types::{FileAttributes, NtStatus};

use super::{
    Caller, FileOp, apple_double,
    change::{Change, Step},
};
use crate::{
    access::{Asker, UnixChange, kept_basis, merge, needed_to_change},
    error::Refusal,
    state::Open,
};

const OWNER_WRITES: u32 = 0o200;

/// Replaces parts of the security descriptor by those of a self-relative one.
// MS-SMB2 3.3.5.21.3
pub(crate) async fn set(
    caller: &mut dyn Caller,
    open: &Arc<Open>,
    mut which: SecurityInformation,
    descriptor: &[u8],
) -> Result<(), Refusal> {
    if needed_to_change(which).is_empty() {
        return Ok(());
    }
    let mut change = Change::begin(caller, open, FileOp::SetSecurity)?;
    let result = async {
        open.require_any(needed_to_change(which))?;
        check_rights(open, which)?;
        let mut new = SecurityDescriptor::decode(descriptor)?;
        let mut unix = UnixChange::default();
        if open.is_posix() || caller.session()?.has_apple(AppleCapabilities::NFS_ACES) {
            unix = UnixChange::take(&mut new, &mut which);
        }
        let asker = caller.asker()?;
        // New permissions could hide the streams of a `._` file. A failure loses nothing.
        _ = Box::pin(apple_double::detach(caller, open)).await;
        change.enter(caller, Step::default()).await?;
        change.apply(caller, |file| {
            // Parts that others set meanwhile would be lost.
            let held = file.hold()?;
            let before = file.security()?;
            if unix.is_chmod(&before, open.is_posix()) {
                which.remove(SecurityInformation::DACL);
            } else {
                unix.forget_mode();
            }
            if !needed_to_change(which).is_empty() {
                // The request is refused as a whole, or not at all.
                asker.may_change_unix(before.clone(), &unix)?;
                let current = asker.descriptor(&before);
                check_owner(&asker, &current, &new, which)?;
                let sets_acl = which.parts().contains(SecurityInformation::DACL);
                let merged = merge(current, new, which);
                store(&asker, &**file, &before, &merged, sets_acl)?;
            }
            let mut mode = None;
            if unix != UnixChange::default() {
                mode = change_unix(&asker, &**file, &unix)?;
            }
            asker.names().rights_changed();
            drop(held);
            if !open.is_directory && mode.is_some_and(|mode| mode & OWNER_WRITES != 0) {
                clear_read_only(&**file)?;
            }
            Ok(())
        })
    }
    .await;
    change.finish(caller, result).await
}

/// Sets the owner, group and mode that a POSIX client or a Mac has sent. Returns the new mode.
fn change_unix(
    asker: &Asker,
    file: &dyn BackendFile,
    unix: &UnixChange,
) -> Result<Option<u32>, Refusal> {
    let before = file.security()?;
    let basis = kept_basis(&before);
    let may = asker.may_change_unix(before, unix)?;
    match &may.descriptor {
        Some(descriptor) => file.set_permissions(&NewPermissions {
            descriptor,
            uid: may.uid,
            gid: may.gid,
            mode: may.mode,
            // A chmod replaces the ACL.
            basis: may.mode.map_or(basis, |_| UnixBasis::Same),
        })?,
        None => file.set_owner(may.uid, may.gid, may.mode)?,
    }
    Ok(may.mode)
}

/// A chmod that lets the owner write must make the file writable.
fn clear_read_only(file: &dyn BackendFile) -> Result<(), BackendError> {
    let attributes = file.metadata()?.attributes;
    if !attributes.contains(FileAttributes::READONLY) {
        return Ok(());
    }
    file.set_basic(&SetBasic {
        attributes: Some(attributes.without(FileAttributes::READONLY)),
        ..SetBasic::default()
    })
}

/// Stores the new descriptor, and what it means on disk. `sets_acl`: it has a new DACL, which then
/// decides alone.
pub(super) fn store(
    asker: &Asker,
    file: &dyn BackendFile,
    before: &Security,
    descriptor: &SecurityDescriptor,
    sets_acl: bool,
) -> Result<(), Refusal> {
    let on_disk = asker.after_change(before, descriptor, sets_acl);
    let new = NewPermissions {
        descriptor: &descriptor.to_bytes(),
        uid: on_disk.uid,
        gid: on_disk.gid,
        mode: on_disk.mode,
        basis: on_disk.basis,
    };
    match file.set_permissions(&new) {
        // A server that is not root cannot change the mode of another user's file.
        Err(BackendError::AccessDenied { .. } | BackendError::NotSupported { .. })
            if new.mode.is_some() && new.uid.is_none() =>
        {
            Ok(file.set_permissions(&NewPermissions { mode: None, ..new })?)
        }
        stored => Ok(stored?),
    }
}

// MS-FSA 2.1.5.17
// Each part needs its own right.
fn check_rights(open: &Open, which: SecurityInformation) -> Result<(), Refusal> {
    if open.access().contains(needed_to_change(which)) {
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
