//! Finds the file of a held journal, and has the journal admit it.

use std::sync::Arc;

use persistence_model::{FileKey, JournalRecord};
use smb_backend::{
    BackendError, BackendFile, OpenHow, RelPath, Want,
    journal::{AdmitError, Journal, Provenance, Warrant},
};

use super::holder::{Holder, Stop};
use crate::{access::Names, state::journals::no_file};

/// When a file is searched by its inode number, which an unrelated file may have after a restore.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Always,
    IfPathIsFree,
    Never,
}

enum Located {
    AtPath(Arc<dyn BackendFile>),
    Moved(Arc<dyn BackendFile>),
    /// Another file has the path.
    Other(smb_backend::FileKey),
    Missing(BackendError),
}

impl Holder {
    /// Opens the record's file, which the storage must not block.
    pub(super) async fn target(
        &self,
        record: &JournalRecord,
        journal: &Arc<Journal>,
        warrant: Warrant,
    ) -> Result<Arc<dyn BackendFile>, Stop> {
        let (provenance, is_served) = (journal.provenance(), journal.size_max().is_some());
        let search = match provenance {
            _ if is_served => Search::Always,
            Provenance::Original => Search::Always,
            Provenance::Unknown if !record.is_block() => Search::IfPathIsFree,
            Provenance::Unknown | Provenance::Copy => Search::Never,
        };
        let (path, key) = (record.path.clone(), self.key());
        let nowhere = || Stop::Elsewhere(no_file(self.share.volume, record.id));
        match self.call(move |it| locate(it, &path, key, search)).await? {
            // No operator vouches for a file that only has the inode number.
            Located::Moved(file) if search == Search::IfPathIsFree => {
                let admitted = self.admit(journal, file, Warrant::Recorded).await?;
                admitted.map_err(|_| nowhere())
            }
            Located::AtPath(file) | Located::Moved(file) => {
                let admitted = self.admit(journal, file, warrant).await?;
                admitted.map_err(Stop::Failed)
            }
            Located::Other(_) if search == Search::Always && warrant == Warrant::Recorded => Err(
                Stop::Failed("its file is missing, and another file has its path".to_owned()),
            ),
            Located::Other(key) => Err(Stop::Elsewhere(self.share.file_key(key))),
            Located::Missing(_) if provenance == Provenance::Copy && !record.is_block() => {
                Err(nowhere())
            }
            Located::Missing(error) => Err(Stop::Failed(error.to_string())),
        }
    }

    /// The inner error: why the journal may not be merged into the file.
    async fn admit(
        &self,
        journal: &Arc<Journal>,
        file: Arc<dyn BackendFile>,
        warrant: Warrant,
    ) -> Result<Result<Arc<dyn BackendFile>, String>, Stop> {
        let journal = Arc::clone(journal);
        self.call(move |_| match journal.admit(&*file, warrant) {
            Ok(()) => Ok(Ok(file)),
            Err(AdmitError::Unproven(reason)) => Ok(Err(reason.to_string())),
            Err(AdmitError::Storage(error)) => Err(error),
        })
        .await
    }

    pub(super) const fn key(&self) -> smb_backend::FileKey {
        let FileKey {
            volume,
            inode,
            generation,
            ..
        } = self.file;
        smb_backend::FileKey::new(volume, inode, generation)
    }
}

fn locate(
    names: &Names,
    path: &str,
    key: smb_backend::FileKey,
    search: Search,
) -> smb_backend::Result<Located> {
    let open = |path: &RelPath| {
        let how = OpenHow::existing(Want::READ_WRITE);
        match names.backend.open(path, &how) {
            Ok(opened) if opened.file.key() == key => Ok(Located::AtPath(opened.file)),
            Ok(opened) => Ok(Located::Other(opened.file.key())),
            Err(error) if error.is_failure_of_storage() => Err(error),
            Err(error) => Ok(Located::Missing(error)),
        }
    };
    let path =
        RelPath::parse_recorded(path).map_err(|error| BackendError::from_path(error, path))?;
    let at_path = open(&path)?;
    let searches = match at_path {
        Located::AtPath(_) | Located::Moved(_) => false,
        Located::Other(_) => search == Search::Always,
        Located::Missing(_) => search != Search::Never,
    };
    if searches
        && let Some(moved) = names.search(&RelPath::root(), &path, |found| found == key)?
        && let Located::AtPath(file) = open(&moved)?
    {
        return Ok(Located::Moved(file));
    }
    Ok(at_path)
}
