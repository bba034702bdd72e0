//! What every open may see of its file, whatever its rights: sizes, times, streams, what is kept
//! about rights. Nothing can be changed through it, and no data read.

use std::sync::Arc;

use smb_backend::{BackendFile, Metadata, Result, Security, StreamInfo};
use smb_types::FileAttributes;

/// A file that can only be looked at. All calls block.
#[derive(Debug, Clone, Copy)]
pub struct FileView<'a>(&'a Arc<dyn BackendFile>);

impl<'a> FileView<'a> {
    pub(super) const fn new(file: &'a Arc<dyn BackendFile>) -> Self {
        Self(file)
    }

    /// Looks at it.
    ///
    /// # Errors
    /// What the file system says.
    pub fn metadata(self) -> Result<Metadata> {
        self.0.metadata()
    }

    /// When it changed last, whatever ChangeTime a client has set.
    ///
    /// # Errors
    /// What the file system says.
    pub fn last_change(self) -> Result<smb_types::FileTime> {
        self.0.last_change()
    }

    /// What is on disk about the rights to it: for decisions, and for clients that may read it.
    ///
    /// # Errors
    /// What the file system says.
    pub fn security(self) -> Result<Security> {
        self.0.security()
    }

    /// The buffer of its reparse point.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn reparse_point(self) -> Result<Option<Vec<u8>>> {
        let has_one = |it: Metadata| it.attributes.contains(FileAttributes::REPARSE_POINT);
        if self.0.is_journaled() && !has_one(self.metadata()?) {
            return Ok(None);
        }
        self.0
            .extras()
            .map_or(Ok(None), |extras| extras.reparse_point())
    }

    /// Whether the file system keeps checksums of it.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn has_checksums(self) -> Result<bool> {
        self.extras_at_hand()
            .map_or(Ok(false), |extras| extras.has_checksums())
    }

    /// Whether its backend has reparse points at all.
    #[must_use]
    pub fn has_extras(self) -> bool {
        self.0.is_journaled() || self.0.extras().is_some()
    }

    /// All and available bytes as seen from here, if the backend tells.
    #[must_use]
    pub fn room(self) -> Option<(u64, u64)> {
        self.extras_at_hand()?.room().ok()
    }

    /// None while a failover journal serves the file: CephFS has no checksums of files, and the
    /// share's own free space stands for that of the file.
    fn extras_at_hand(self) -> Option<&'a dyn smb_backend::FileExtras> {
        (!self.0.is_journaled()).then(|| self.0.extras())?
    }

    /// The named streams.
    ///
    /// # Errors
    /// What the file system says.
    pub fn streams(self) -> Result<Vec<StreamInfo>> {
        self.0.streams()
    }

    /// For each extended attribute the bytes of its name and its value.
    ///
    /// # Errors
    /// What the file system says.
    pub fn ea_lengths(self) -> Result<Vec<(usize, usize)>> {
        Ok(self
            .0
            .eas()?
            .iter()
            .map(|ea| (ea.name.len(), ea.value.len()))
            .collect())
    }
}
