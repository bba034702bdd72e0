//! What is known of a file that cannot be opened yet.

use std::{fmt::Debug, io, sync::Arc};

use smb_types::FileTime;

use super::proof::CLOCK_SLACK;
use crate::{
    Metadata,
    dosattrib::{self, DosAttrib},
    meta,
};

/// Reads the data of a file without opening it.
pub trait BlockedData: Send + Sync + Debug {
    /// Fills the whole buffer. Holes, and bytes beyond the end of the file, are zeros. Blocks.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

/// A file that no machine can change before its storage has recovered it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct BlockedFile {
    /// Its size includes all growth that has reached the storage, and its change time is the file
    /// system's own.
    pub metadata: Metadata,
    /// The latest change time that its recovery can give it.
    pub change_max: FileTime,
    /// The size up to which it can grow.
    pub size_max: u64,
    /// Its data.
    pub data: Arc<dyn BlockedData>,
}

impl BlockedFile {
    /// The extended attribute that [`Self::with_dos_attributes`] takes.
    pub const DOS_XATTR: &str = dosattrib::XATTR_NAME;

    /// Describes a file.
    #[must_use]
    pub fn new(metadata: Metadata, size_max: u64, data: Arc<dyn BlockedData>) -> Self {
        Self {
            change_max: metadata.change,
            metadata,
            size_max,
            data,
        }
    }

    /// For storage whose recovery gives a file the time of its last write, which was before `now`.
    #[must_use]
    pub fn written_before(mut self, now: FileTime) -> Self {
        self.change_max = FileTime(now.max(self.metadata.change).0.saturating_add(CLOCK_SLACK));
        self
    }

    /// Takes the attributes and the creation time from their stored form, which may be empty.
    #[must_use]
    pub fn with_dos_attributes(mut self, value: &[u8]) -> Self {
        let (dos, metadata) = (DosAttrib::decode(value), &mut self.metadata);
        metadata.attributes =
            meta::visible_attributes(dos.attributes.unwrap_or_default(), metadata.kind);
        metadata.creation = dos.creation.unwrap_or(metadata.creation);
        self
    }
}
