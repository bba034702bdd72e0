//! The SMB3 POSIX extensions: what a POSIX open sees of a file.

use smb_backend::Metadata;
use smb_proto::posix::{FileType, PosixInformation};
use smb_types::FileAttributes;

use crate::{blocking::blocking, error::Refusal, state::Open};

/// The permission bits that a client may set. No file becomes setuid or setgid: its owner on disk
/// may be the server's.
pub(crate) const fn settable(mode: u32, is_directory: bool) -> u32 {
    let mode = mode & if is_directory { 0o3777 } else { 0o777 };
    // These bits mark what is being made.
    if mode & 0o1777 == smb_backend::UNFINISHED_MODE {
        mode & !0o1000
    } else {
        mode
    }
}

/// The tag of a reparse point; 0 for none.
pub(crate) fn reparse_tag(buffer: Option<Vec<u8>>) -> u32 {
    buffer
        .and_then(|buffer| buffer.first_chunk().copied())
        .map_or(0, u32::from_le_bytes)
}

/// What stat(2) reports of a file with this reparse point.
pub(crate) fn information(metadata: &Metadata, reparse_point: Option<Vec<u8>>) -> PosixInformation {
    let plain = if metadata.is_directory() {
        FileType::Directory
    } else {
        FileType::File
    };
    let special = reparse_point
        .as_deref()
        .and_then(FileType::of_reparse_point);
    let [a, b, c, d, ..] = metadata.key.volume.to_le_bytes();
    PosixInformation {
        times: [
            metadata.creation,
            metadata.last_access,
            metadata.last_write,
            metadata.change,
        ],
        end_of_file: metadata.size,
        allocation_size: metadata.allocation,
        attributes: metadata.attributes,
        inode: metadata.key.file_id(),
        device: u32::from_le_bytes([a, b, c, d]),
        links: metadata.links,
        reparse_tag: reparse_tag(reparse_point),
        file_type: special.unwrap_or(plain),
        mode: metadata.mode,
        uid: metadata.uid,
        gid: metadata.gid,
    }
}

/// [`information`] of an open file.
///
/// # Errors
/// What the file system says.
pub(crate) fn information_of(
    open: &Open,
    metadata: &Metadata,
) -> Result<PosixInformation, Refusal> {
    let (file, mut reparse_point) = (open.view()?, None);
    if metadata.attributes.contains(FileAttributes::REPARSE_POINT) {
        reparse_point = blocking(|| file.reparse_point())?;
    }
    Ok(information(metadata, reparse_point))
}
