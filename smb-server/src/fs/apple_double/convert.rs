//! Moves Samba's Apple metadata into streams of its file. A stream gets its name only when it is
//! complete, and a source is removed only when its streams are on stable storage. An interrupted
//! conversion can be repeated.

use std::{sync::Arc, time::Duration};

use persistence_model::State;
use smb_backend::{
    Backend, BackendError, BackendFile, Ea, Metadata, MustBe, OpenHow, Opened, Stability, Want,
};
use smb_proto::{info::NotifyAction, message::change_notify::CompletionFilter};
use smb_types::{CreateDisposition, NtStatus};

use super::{
    Obstacle,
    in_place::opens_of,
    is_of_client,
    source::{Contents, NETATALK, Sources, Stream},
};
use crate::{
    blocking::blocking,
    fs::{exclusive_open::ExclusiveOpen, parent_lease},
    notify,
    state::{Server, Share},
    store::StoreExt as _,
};

/// The stream that is written and then renamed, while the `._` file is held.
const PARTIAL: &str = "AppleDouble.partial";
/// The stream that keeps a whole source which other streams cannot stand for.
const ORIGINAL: &str = "AppleDouble.original";
/// The wait for another conversion of the same `._` file.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSES_MAX: u32 = 250;

/// What a conversion does with a source that conflicts with a stream, or has unknown data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    /// Nothing is changed.
    Refuse,
    /// The whole source is stored in a further stream.
    Keep,
}

/// The conversion of one file.
pub(super) struct Conversion<'a> {
    pub(super) server: &'a Arc<Server>,
    pub(super) share: &'a Arc<Share>,
    pub(super) fs: &'a dyn Backend,
    pub(super) sources: &'a Sources,
    pub(super) rest: Rest,
}

impl Conversion<'_> {
    /// Converts the attribute and, if `with_companion`, the `._` file.
    pub(super) async fn run(&self, with_companion: bool) -> Result<(), Obstacle> {
        let Some(companion) = self.sources.companion.as_ref().filter(|_| with_companion) else {
            return blocking(|| self.convert_attribute());
        };
        self.remove_after(companion, || {
            if self.rest == Rest::Refuse {
                self.check()?;
            }
            self.convert_attribute()?;
            let contents = Contents::of_companion(&companion.file)?;
            self.store(&contents.ok_or(Obstacle::Invalid)?, PARTIAL)
        })
        .await
    }

    /// Reports what would keep a conversion from storing everything in ordinary streams. Blocks.
    pub(super) fn check(&self) -> Result<(), Obstacle> {
        let attribute = Contents::of_attribute(&*self.sources.file.file)?;
        let companion = self.sources.companion.as_ref();
        let companion =
            companion.map(|it| Contents::of_companion(&it.file)?.ok_or(Obstacle::Invalid));
        let companion = companion.transpose()?;
        for contents in attribute.iter().chain(&companion) {
            if contents.has_more {
                return Err(Obstacle::UnknownData);
            }
            for stream in &contents.streams {
                let data = stream.data.to_vec()?;
                let first = attribute.as_ref().and_then(|it| it.stream(&stream.name));
                let first = first.map(|first| first.data.to_vec()).transpose()?;
                if first.is_some_and(|first| first != data)
                    || self.has_equal(&stream.name, &data)? == Some(false)
                {
                    return Err(Obstacle::Conflict);
                }
            }
        }
        Ok(())
    }

    /// Keeps clients from the `._` file, runs `work`, and removes the file if that succeeds.
    pub(super) async fn remove_after(
        &self,
        companion: &Opened,
        work: impl FnOnce() -> Result<(), Obstacle>,
    ) -> Result<(), Obstacle> {
        let (server, path, key) = (self.server, &companion.path, companion.metadata.key);
        let held = self.hold(companion).await?;
        // Its permissions were checked before it was held, and local programs ignore the records.
        let check_unchanged = || {
            let state = |it: &Metadata| (it.size, it.last_write, it.change);
            let is_unchanged = state(&companion.file.metadata()?) == state(&companion.metadata)
                && held.is_open()
                && server.store.lease_valid();
            is_unchanged.then_some(()).ok_or(Obstacle::InUse)
        };
        let is_removed = blocking(|| {
            let _access = held.begin_io();
            // Another conversion may have been first.
            if !is_at(self.fs, companion)? {
                return Ok(false);
            }
            check_unchanged()?;
            work()?;
            check_unchanged()?;
            self.fs.unlink(path, Some(key), Stability::Stable)?;
            Ok::<_, Obstacle>(true)
        });
        held.close(false).await;
        if is_removed? {
            let (action, filter) = (NotifyAction::Removed, CompletionFilter::FILE_NAME);
            notify::report(server, self.share.share_id, path, action, filter);
            parent_lease::entry_changed(server, self.share, path, None);
        }
        Ok(())
    }

    async fn hold(&self, companion: &Opened) -> Result<ExclusiveOpen, Obstacle> {
        let key = companion.metadata.key;
        let has_client = |state: &State| opens_of(state, key).any(is_of_client);
        for _ in 0..PAUSES_MAX {
            let (share, file) = (Arc::clone(self.share), (companion.path.clone(), key));
            match ExclusiveOpen::open(self.server, share, file, "AppleDouble conversion").await {
                Err(refusal) if refusal.status == NtStatus::SHARING_VIOLATION => {}
                held => return held.map_err(Obstacle::Cluster),
            }
            if self.server.store.with_state(has_client) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(Obstacle::InUse)
    }

    fn convert_attribute(&self) -> Result<(), Obstacle> {
        let file = &self.sources.file.file;
        let Some(contents) = Contents::of_attribute(&**file)? else {
            return Ok(());
        };
        // No record keeps two conversions of an attribute apart.
        let partial = format!("{PARTIAL}-{:x}", self.server.next_session_id().0);
        self.store(&contents, &partial)?;
        file.set_eas(&[Ea {
            name: NETATALK.to_owned(),
            value: Vec::new(),
        }])?;
        Ok(file.flush()?)
    }

    fn store(&self, contents: &Contents, partial: &str) -> Result<(), Obstacle> {
        let mut obstacle = contents.has_more.then_some(Obstacle::UnknownData);
        for Stream { name, data } in &contents.streams {
            if !self.store_stream(name, &data.to_vec()?, partial)? {
                obstacle = Some(Obstacle::Conflict);
            }
        }
        match (obstacle, self.rest) {
            (None, _) => Ok(()),
            (Some(obstacle), Rest::Refuse) => Err(obstacle),
            (Some(_), Rest::Keep) => {
                let whole = contents.whole.to_vec()?;
                let (mut name, mut number) = (ORIGINAL.to_owned(), 1);
                while !self.store_stream(&name, &whole, partial)? {
                    number += 1;
                    name = format!("{ORIGINAL}-{number}");
                }
                Ok(())
            }
        }
    }

    /// True: the stream has these data on stable storage. False: it has other data, and keeps them.
    fn store_stream(&self, name: &str, data: &[u8], partial: &str) -> Result<bool, BackendError> {
        if self.has_equal(name, data)?.is_none() {
            let path = &self.sources.file.path;
            let written = self
                .open(partial, CreateDisposition::OverwriteIf)
                .and_then(|file| {
                    file.write_at(0, data, Stability::Stable)?;
                    self.fs.rename_stream(path, partial, name, false)
                });
            if let Err(error) = written {
                let key = self.sources.file.metadata.key.with_stream(partial);
                _ = (self.fs).remove_stream(path, partial, Some(key), Stability::Cached);
                if !matches!(error, BackendError::Exists { .. }) {
                    return Err(error);
                }
            } else {
                // A client may write to it from now on.
                self.open(name, CreateDisposition::Open)?.flush()?;
                return Ok(true);
            }
        }
        self.open(name, CreateDisposition::Open)?.flush()?;
        Ok(self.has_equal(name, data)? == Some(true))
    }

    /// Compares a stream of the file. None: it does not exist.
    fn has_equal(&self, name: &str, data: &[u8]) -> Result<Option<bool>, BackendError> {
        let stream = match self.open(name, CreateDisposition::Open) {
            Err(BackendError::NotFound { .. }) => return Ok(None),
            stream => stream?,
        };
        let mut present = Vec::new();
        stream.read_onto(0, data.len() + 1, &mut present)?;
        Ok(Some(present == data))
    }

    fn open(
        &self,
        stream: &str,
        disposition: CreateDisposition,
    ) -> Result<Arc<dyn BackendFile>, BackendError> {
        let file = &self.sources.file;
        let writes = disposition != CreateDisposition::Open;
        let how = OpenHow {
            disposition,
            must_be: MustBe::File,
            ..OpenHow::existing(if writes { Want::READ_WRITE } else { Want::READ })
        };
        let replaced = || BackendError::KeyMismatch {
            path: file.path.to_string(),
        };
        if !is_at(self.fs, file)? {
            return Err(replaced());
        }
        let opened = self.fs.open_stream(&file.path, stream, &how)?;
        let is_same = opened.metadata.key.base() == file.metadata.key;
        is_same.then_some(opened.file).ok_or_else(replaced)
    }
}

/// Tells whether an open file still has its name.
fn is_at(fs: &dyn Backend, file: &Opened) -> Result<bool, BackendError> {
    Ok(fs.look_again(&file.path, &*file.file)?.is_some())
}
