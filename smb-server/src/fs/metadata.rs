//! Operations on the metadata of an open file.

use smb_backend::Metadata;

use crate::{blocking::blocking, error::Refusal, state::Open};

/// The file's metadata as the open's client may see them: of a stream, never a directory's.
///
/// # Errors
/// What the file system says.
pub(crate) fn of(open: &Open) -> Result<Metadata, Refusal> {
    let file = open.view()?;
    let mut metadata = blocking(|| file.metadata())?;
    metadata.change = open.deferred_change_time.lock().unwrap_or(metadata.change);
    open.mark_hidden(&mut metadata);
    if crate::apple::is_afp_info(open) {
        metadata.size = crate::apple::AFP_INFO_BYTES as u64;
    }
    if !open.is_directory {
        metadata.attributes = metadata
            .attributes
            .without(smb_types::FileAttributes::DIRECTORY);
        if metadata.attributes.is_empty() {
            metadata.attributes = smb_types::FileAttributes::NORMAL;
        }
    }
    Ok(metadata)
}
