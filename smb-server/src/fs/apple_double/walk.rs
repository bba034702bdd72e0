//! The operator's conversion of a directory tree. It follows no symbolic link.

use std::{collections::BTreeSet, sync::Arc};

use smb_backend::{Backend, BackendError, OpenHow, RelPath, Want};
use smb_types::NtStatus;

use super::{
    Obstacle,
    convert::{Conversion, Rest},
    source::{Contents, PREFIX, Sources},
};
use crate::{
    access::Verdict,
    blocking::blocking,
    error::Refusal,
    state::{Server, Share},
    store::StoreExt as _,
};

/// What became of one file or directory.
#[derive(Debug)]
#[non_exhaustive]
pub enum Step {
    /// It has no metadata in Samba's formats.
    Nothing,
    /// Its metadata was converted; in a dry run, it can be.
    Converted,
    /// Its `._` file or attribute stays.
    Skipped(Obstacle),
}

/// Converts the Apple metadata that Samba has left for `start` and everything below it, and reports
/// each file. A dry run changes nothing.
///
/// # Errors
/// The share is not served here, has no Apple rules, or is read-only, also if it becomes so
/// meanwhile; `start` does not exist, or lies behind a symbolic link.
pub async fn convert_tree(
    server: &Arc<Server>,
    share: &str,
    start: &RelPath,
    is_dry_run: bool,
    mut report: impl FnMut(&RelPath, Step),
) -> Result<(), Refusal> {
    let share = server.share(share).await?;
    let (Some(names), Some(io)) = (share.names(), &share.io) else {
        return Err(Refusal::invalid("the share has no files"));
    };
    let walk = Walk {
        server,
        share: &share,
        fs: &*names.backend,
        is_dry_run,
    };
    let start = match blocking(|| walk.fs.lookup(&start.clone().no_follow(true))) {
        Err(BackendError::Escapes { .. }) => {
            let because = "the path leads through a symbolic link: name the file's real path";
            return Err(Refusal::new(NtStatus::ACCESS_DENIED, because));
        }
        found => found?.path,
    };
    let mut pending = vec![(start.exact(true).no_follow(true), None)];
    while let Some((path, has_companion)) = pending.pop() {
        walk.check_share()?;
        let _slot = io.slot().await;
        let step = match walk.visit(&path, has_companion, &mut pending).await {
            Ok(step) => step,
            Err(Obstacle::Cluster(refusal)) => return Err(refusal),
            Err(obstacle) => Step::Skipped(obstacle),
        };
        report(&path, step);
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Paths to visit, and whether the listing had a `._` file for each.
type Pending = Vec<(RelPath, Option<bool>)>;

struct Walk<'a> {
    server: &'a Arc<Server>,
    share: &'a Arc<Share>,
    fs: &'a dyn Backend,
    is_dry_run: bool,
}

impl Walk<'_> {
    fn check_share(&self) -> Result<(), Refusal> {
        let share = self.share;
        let is_read_only = self.server.store.with_state(|state| {
            let record = state.share(share.share_id);
            let record = record.filter(|record| record.settings.path == share.directory);
            record.map(|record| record.settings.read_only)
        });
        let because = match is_read_only {
            None => "the share was removed, or has another directory now",
            _ if self.is_dry_run => return Ok(()),
            Some(true) => "the share is read-only: set read-only=off first, or use --dry-run",
            _ if !share.features().apple => "the share has no Apple extensions: set apple=on first",
            Some(false) => return Ok(()),
        };
        Err(Refusal::new(NtStatus::ACCESS_DENIED, because))
    }

    async fn visit(
        &self,
        path: &RelPath,
        has_companion: Option<bool>,
        pending: &mut Pending,
    ) -> Result<Step, Obstacle> {
        let Some(sources) = blocking(|| self.open(path, pending))? else {
            return Ok(Step::Nothing);
        };
        let Sources { file, companion } = &sources;
        if path
            .file_name()
            .is_some_and(|name| name.starts_with(PREFIX))
        {
            let is_orphan = has_companion.is_some() && !file.metadata.is_directory();
            return (!is_orphan)
                .then_some(Step::Nothing)
                .ok_or(Obstacle::Orphan);
        }
        if let Some(companion) = companion {
            let (file, companion) = blocking(|| (file.file.security(), companion.file.security()));
            let verdict = Verdict::for_server(&self.server.accounts(), &file?, &companion?);
            verdict
                .is_trusted
                .then_some(())
                .ok_or(Obstacle::Untrusted)?;
            (!verdict.is_private)
                .then_some(())
                .ok_or(Obstacle::Private)?;
        } else if has_companion == Some(true) {
            return Err(Obstacle::Invalid);
        } else if file.metadata.is_symlink()
            || blocking(|| Contents::of_attribute(&*file.file))?.is_none()
        {
            return Ok(Step::Nothing);
        }
        self.convert(&sources).await.map(|()| Step::Converted)
    }

    async fn convert(&self, sources: &Sources) -> Result<(), Obstacle> {
        let store = &self.server.store;
        (store.catch_up().await).map_err(|error| Obstacle::Cluster(error.into()))?;
        let mut both = sources.companion.iter().chain([&sources.file]);
        let key = |file: &smb_backend::Opened| self.share.file_key(file.metadata.key);
        if store.with_state(|state| both.any(|file| state.has_record_of(key(file)))) {
            return Err(Obstacle::InUse);
        }
        let conversion = Conversion {
            server: self.server,
            share: self.share,
            fs: self.fs,
            sources,
            rest: Rest::Refuse,
        };
        if self.is_dry_run || sources.companion.is_none() {
            blocking(|| conversion.check())?;
        }
        if self.is_dry_run {
            return Ok(());
        }
        conversion.run(true).await
    }

    /// Opens a file, and adds the entries of a directory to `pending`. A `._` file is visited with
    /// its file, or alone if it has none.
    fn open(&self, path: &RelPath, pending: &mut Pending) -> Result<Option<Sources>, BackendError> {
        let sources = Sources::find(self.fs, path)?;
        let Some(file) = sources.as_ref().map(|sources| &sources.file) else {
            // Unless the file was deleted meanwhile, the operator must know why it was left out.
            return match self.fs.open(path, &OpenHow::existing(Want::PATH_ONLY)) {
                Ok(_)
                | Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => {
                    Ok(None)
                }
                Err(error) => Err(error),
            };
        };
        if file.metadata.is_directory() {
            let directory = self.fs.open(path, &OpenHow::existing(Want::READ))?;
            let names = BTreeSet::from_iter(directory.file.names()?);
            for name in names.iter().rev() {
                if !(name.strip_prefix(PREFIX)).is_some_and(|file| names.contains(file)) {
                    let entry = path.join(name);
                    let entry = entry.map_err(|error| BackendError::from_path(error, name))?;
                    pending.push((entry, Some(names.contains(&format!("{PREFIX}{name}")))));
                }
            }
        }
        Ok(sources)
    }
}
