//! Settles a rename that was announced in the records and never reported.

use persistence_model::{Command, FileKey, Grant, Open as Record, OpenId, Outcome, fold_path};
use smb_backend::{BackendError, Want};

use super::backend_handle::{BackendHandle, NOT_VISIBLE};
use crate::{
    access::Names,
    blocking::blocking,
    error::Refusal,
    fs::{
        Caller,
        target::{Target, record_path},
        unnamed_stream,
        view::with_lookup_rules,
    },
    state::{Server, Share},
    store::StoreExt as _,
};

/// The announced rename of a stream. The new name proves nothing, because it may have existed
/// before. The rename has happened when the old stream is gone.
pub(super) struct StreamRename {
    old: Target,
    new: Target,
}

/// The rename of a stream that a record announces.
pub(super) fn of_stream(record: &Record) -> Option<StreamRename> {
    let new = Target::of_record(record.pending_path.as_deref()?)?;
    let old = Target::of_record(&record.path)?;
    (old.stream != new.stream).then_some(StreamRename { old, new })
}

impl StreamRename {
    /// The unnamed stream is never gone. It has been renamed if it is empty and the new stream,
    /// which was empty or missing, has data.
    ///
    /// # Errors
    /// FILE_NOT_AVAILABLE when the file system does not say.
    pub(super) fn has_left_unnamed(
        &self,
        share: &Share,
        names: &Names,
        record: &Record,
    ) -> Result<bool, Refusal> {
        let path = with_lookup_rules(&share.features(), self.old.path.clone(), record.is_posix());
        let has_data = |stream| {
            let opened = names.reopen(record, &path, stream, Want::READ);
            match opened.and_then(|it| it.file.metadata()) {
                Ok(metadata) => Ok(metadata.size > 0),
                Err(BackendError::NotFound { .. } | BackendError::ParentNotFound { .. }) => {
                    Ok(false)
                }
                Err(_) => Err(NOT_VISIBLE),
            }
        };
        Ok(self.old.stream.is_none() && !has_data(None)? && has_data(self.new.stream.as_deref())?)
    }

    /// Removes what a rename from or to the unnamed stream has copied, so that its replay finds
    /// the target as the first try did.
    fn undo_copy(
        &self,
        server: &Server,
        share: &Share,
        record: &Record,
        source: &BackendHandle,
    ) -> Result<(), BackendError> {
        let to = self.new.stream.as_deref();
        let is_copy = self.old.stream.is_none() || to.is_none();
        let Some(names) = share.names().filter(|_| is_copy) else {
            return Ok(());
        };
        let open = |stream, want| names.reopen(record, &source.path, stream, want);
        let target = open(to, Want::READ_WRITE)?.file;
        let key = share.file_key(target.key());
        let _access = crate::local_programs::begin_change(server, key, record.id);
        // Nothing is copied into a stream that is open.
        if server
            .store
            .with_state(|state| state.file(&key).is_some_and(|it| !it.opens.is_empty()))
        {
            return Ok(());
        }
        let data = open(self.old.stream.as_deref(), Want::READ)?.file;
        // If the file was moved outside SMB, its recorded name may belong to another file.
        let own = source.file.key().base();
        if [target.key().base(), data.key().base()] != [own, own]
            || !unnamed_stream::is_partial_copy(&*target, &*data)?
            || !server.store.lease_valid()
        {
            return Ok(());
        }
        match to {
            Some(to) => names.remove_partial_copy(&source.path, to, target.key()),
            None if target.metadata()?.size == 0 => Ok(()),
            None => target.set_len(0).and_then(|()| target.flush()),
        }
    }
}

/// Reports what became of a rename whose node died in the middle of it. A stream's grant gets the
/// key of the new name.
///
/// # Errors
/// What the store refuses, if the key of the open is unknown without its answer.
pub(super) async fn settle(
    caller: &dyn Caller,
    grant: &mut Grant,
    below: &BackendHandle,
) -> Result<(), Refusal> {
    let Some(pending) = &grant.pending_path else {
        return Ok(());
    };
    let now = record_path(&below.path, below.stream.as_deref());
    let key = caller.tree()?.share.file_key(below.file.key());
    let new = (fold_path(&now) == fold_path(pending)).then_some(key);
    let (server, share) = (caller.server(), &caller.tree()?.share);
    let record = (server.store).with_state(|state| state.open(grant.open).cloned());
    if let Some(record) = record.filter(|_| new.is_none())
        && let Some(rename) = of_stream(&record)
        && blocking(|| rename.undo_copy(server, share, &record, below))
            .is_err_and(|error| error.is_failure_of_storage())
    {
        return Err(NOT_VISIBLE);
    }
    match report_rename(caller.server(), grant.open, grant.file, new).await {
        Ok(key) => grant.file = key,
        Err(refusal) if new.is_some_and(|new| new != grant.file) => return Err(refusal),
        Err(refusal) => tracing::warn!(
            because = refusal.because,
            "interrupted rename not settled: the next open of the file settles it"
        ),
    }
    Ok(())
}

/// Ends an announcement. `new` is the key under the new name if the rename has happened. Returns
/// the key that the open has now: a stream with several opens keeps its old one.
///
/// # Errors
/// What the store refuses.
pub(crate) async fn report_rename(
    server: &Server,
    open: OpenId,
    old: FileKey,
    new: Option<FileKey>,
) -> Result<FileKey, Refusal> {
    let by = server.store.incarnation();
    if let Some(file) = new.filter(|new| *new != old) {
        let moved = server.propose(Command::StreamRenamed { open, file, by });
        if moved.await? == Outcome::Done {
            return Ok(file);
        }
    }
    let done = new.is_some();
    server
        .propose(Command::RenameDone { open, done, by })
        .await?;
    Ok(old)
}
