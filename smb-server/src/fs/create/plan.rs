//! What a disposition means for a name that exists or does not (MS-FSA 2.1.5.1). Pure.

use smb_backend::{FileKind, Want};
use smb_types::{AccessMask, CreateDisposition, CreateOptions, FileAttributes, NtStatus};

use super::params::CreateParams;
use crate::{error::Refusal, fs::target::Found};

/// What to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// Open what is there.
    Open,
    /// Throw its data away first.
    Overwrite,
    /// Make it.
    Create(FileKind),
}

/// Decides. `is_replay`: the records know this CREATE already, so what exists may be its own work
/// and is no collision.
///
/// # Errors
/// The status of what cannot be.
pub(super) fn decide(
    params: &CreateParams,
    found: Option<&Found>,
    is_replay: bool,
) -> Result<Plan, Refusal> {
    match found {
        Some(found) => when_found(params, found, is_replay),
        None => when_missing(params),
    }
}

fn when_found(params: &CreateParams, found: &Found, is_replay: bool) -> Result<Plan, Refusal> {
    let attributes = found.metadata.attributes;
    let is_directory = found.metadata.is_directory();
    if is_replay {
        return Ok(Plan::Open);
    }
    if params.disposition == CreateDisposition::Create {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_COLLISION,
            "the name exists",
        ));
    }
    let wants_directory = params.options.contains(CreateOptions::DIRECTORY_FILE)
        || params.target.directory_type
        || params.target.trailing_separator;
    if wants_directory && !is_directory {
        return Err(Refusal::new(
            NtStatus::NOT_A_DIRECTORY,
            "the name is a file's",
        ));
    }
    if is_directory
        && (params.options.contains(CreateOptions::NON_DIRECTORY_FILE) || params.target.data_type)
    {
        return Err(Refusal::new(
            NtStatus::FILE_IS_A_DIRECTORY,
            "the name is a directory's",
        ));
    }
    let read_only = attributes.contains(FileAttributes::READONLY) && !is_directory;
    // In POSIX the directory alone decides who deletes.
    let is_protected = attributes.contains(FileAttributes::READONLY) && params.posix_mode.is_none();
    if params.options.contains(CreateOptions::DELETE_ON_CLOSE)
        && (is_protected || found.path.is_root())
    {
        return Err(Refusal::new(
            NtStatus::CANNOT_DELETE,
            "read-only, or the root of the share",
        ));
    }
    if !params.overwrites() {
        // MS-FSA 2.1.5.1.2
        if read_only
            && params
                .access
                .intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
        {
            return Err(Refusal::new(
                NtStatus::ACCESS_DENIED,
                "the file is read-only",
            ));
        }
        return Ok(Plan::Open);
    }
    if is_directory {
        let status = if found.path.is_root() {
            NtStatus::ACCESS_DENIED
        } else {
            NtStatus::OBJECT_NAME_COLLISION
        };
        return Err(Refusal::new(status, "directories cannot be overwritten"));
    }
    // MS-FSA 2.1.5.1.2.1
    // Who overwrites a hidden or system file must know what it is.
    let special = attributes & (FileAttributes::HIDDEN | FileAttributes::SYSTEM);
    if read_only || !params.attributes.contains(special) {
        return Err(Refusal::new(
            NtStatus::ACCESS_DENIED,
            "read-only, or hidden or system attributes differ",
        ));
    }
    Ok(Plan::Overwrite)
}

fn when_missing(params: &CreateParams) -> Result<Plan, Refusal> {
    if matches!(
        params.disposition,
        CreateDisposition::Open | CreateDisposition::Overwrite
    ) {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_NOT_FOUND,
            "no such file",
        ));
    }
    let is_directory = params.options.contains(CreateOptions::DIRECTORY_FILE)
        || (params.target.directory_type && params.target.stream.is_none());
    if params.options.contains(CreateOptions::DELETE_ON_CLOSE)
        && params.attributes.contains(FileAttributes::READONLY)
    {
        return Err(Refusal::new(
            NtStatus::CANNOT_DELETE,
            "a read-only file cannot be deleted on close",
        ));
    }
    if params.target.trailing_separator && !is_directory {
        return Err(Refusal::new(
            NtStatus::OBJECT_NAME_INVALID,
            "a file's name does not end with a separator",
        ));
    }
    Ok(Plan::Create(if is_directory {
        FileKind::Directory
    } else {
        FileKind::File
    }))
}

/// A shared lock in the kernel, and the search for a repeated append, need to read a file that is
/// open for writing.
pub(super) const fn readable_if(want: Want, is_needed: bool) -> Want {
    Want {
        read: want.read || (want.write && is_needed),
        ..want
    }
}

/// What the descriptor of an open with these rights must be good for.
pub(super) fn want(access: AccessMask, is_directory: bool, overwrites: bool) -> Want {
    if is_directory {
        return Want {
            read: access.intersects(AccessMask::READ_DATA),
            write: false,
        };
    }
    Want {
        read: access.intersects(AccessMask::READ_DATA | AccessMask::EXECUTE),
        write: overwrites || access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA),
    }
}
