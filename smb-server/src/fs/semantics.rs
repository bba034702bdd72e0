//! Where the rules of POSIX and Apple clients differ from those of Windows. The CREATE chooses them
//! for the life of its handle.

use std::sync::Arc;

use smb_backend::BackendFile;
use smb_proto::{
    apple::AppleCapabilities,
    info::{DispositionFlags, RenameFlags},
};
use smb_types::AccessMask;

use super::{Caller, afp_info::AfpInfo};
use crate::{
    apple::{AFP_INFO, AFP_INFO_BYTES, AFP_RESOURCE},
    error::Refusal,
    state::{Open, Share},
};

/// This offset means "at the end", for opens that may only append.
const APPEND: u64 = u64::MAX;

/// The file that a new handle works on.
pub(super) fn wrap(
    share: &Share,
    stream: Option<&str>,
    file: Arc<dyn BackendFile>,
) -> Arc<dyn BackendFile> {
    if stream.is_some_and(|stream| stream.eq_ignore_ascii_case(AFP_INFO)) && share.features().apple
    {
        Arc::new(AfpInfo(file))
    } else {
        file
    }
}

/// Tells whether a request comes from a Mac, on a share with Apple's rules.
pub(crate) fn is_mac(caller: &dyn Caller) -> bool {
    let has_negotiated = caller
        .session()
        .is_ok_and(|session| session.has_apple(AppleCapabilities::UNIX));
    has_negotiated && caller.tree().is_ok_and(|tree| tree.share.features().apple)
}

/// Tells whether a stream counts as missing: Macs know no empty streams.
pub(crate) fn is_absent(caller: &dyn Caller, stream: &str, size: u64) -> bool {
    let is_info = stream.eq_ignore_ascii_case(AFP_INFO);
    let is_void = if is_info {
        size != AFP_INFO_BYTES as u64
    } else {
        size == 0
    };
    is_void
        && caller.tree().is_ok_and(|tree| tree.share.features().apple)
        && (is_info || stream.eq_ignore_ascii_case(AFP_RESOURCE) || is_mac(caller))
}

/// Tells whether a write goes to the end of the file.
// MS-FSA 2.1.5.4
pub(super) fn appends(open: &Open, offset: u64) -> Result<bool, Refusal> {
    if open.access().contains(AccessMask::WRITE_DATA) {
        return Ok(false);
    }
    if open.is_posix() && offset != APPEND {
        return Err(Refusal::invalid(
            "a POSIX open for appending names no offset",
        ));
    }
    Ok(offset == APPEND)
}

/// The flags that every rename through a handle has.
pub(super) fn rename_flags(open: &Open) -> RenameFlags {
    if open.is_posix() {
        RenameFlags::POSIX_SEMANTICS | RenameFlags::IGNORE_READONLY_ATTRIBUTE
    } else {
        RenameFlags::NONE
    }
}

/// The flags that every deletion through a handle has.
pub(super) fn disposition_flags(open: &Open) -> DispositionFlags {
    if open.is_posix() {
        DispositionFlags::POSIX_SEMANTICS | DispositionFlags::IGNORE_READONLY_ATTRIBUTE
    } else {
        DispositionFlags::NONE
    }
}
