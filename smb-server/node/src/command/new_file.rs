//! The output file of a command: private, never over another file, and absent unless it is whole.

use std::{
    fs::File,
    io::{self, BufWriter, Write as _},
    path::{Path, PathBuf},
};

use holdfast_base::exit::{CANNOT_CREATE, Failure};
use tempfile::NamedTempFile;

/// A file that has its name only when it is written.
pub(super) struct NewFile {
    path: PathBuf,
    draft: NamedTempFile,
}

impl NewFile {
    /// Fails before the work if the file cannot be made. The default name has the time in UTC.
    pub(super) fn prepare(
        path: Option<&Path>,
        kind: &str,
        extension: &str,
    ) -> Result<Self, Failure> {
        let now = time::OffsetDateTime::now_utc();
        let (date, (hour, minute, second)) = (now.date(), now.to_hms());
        let default = format!("holdfast-{kind}-{date}-{hour:02}{minute:02}{second:02}.{extension}");
        let path = path.map_or_else(|| default.into(), Path::to_owned);
        if path.symlink_metadata().is_ok() {
            let message = format!(
                "{} already exists: specify another file with --output",
                path.display()
            );
            return Err(Failure::new(CANNOT_CREATE, message));
        }
        let directory = path
            .parent()
            .filter(|it| !it.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        let draft = NamedTempFile::new_in(directory)
            .map_err(|e| Failure::file("write to", directory, &e))?;
        Ok(Self { path, draft })
    }

    /// Writes the file, and gives its path.
    pub(super) fn write(
        self,
        contents: impl FnOnce(&mut BufWriter<&File>) -> io::Result<()>,
    ) -> Result<PathBuf, Failure> {
        let Self { path, draft } = self;
        let write = || {
            let mut out = BufWriter::new(draft.as_file());
            contents(&mut out)?;
            out.flush()?;
            drop(out);
            draft.persist_noclobber(&path)?.sync_all()
        };
        write().map_err(|e| Failure::file("write", &path, &e))?;
        Ok(path)
    }
}
