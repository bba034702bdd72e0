//! Finds the failover journals that the records lack, as after a restore, and blocks their files.

use std::sync::Arc;

use persistence_model::{FileKey, JournalCommand, JournalRecord, Outcome, State};
use smb_backend::{
    Backend, BackendError, RelPath,
    journal::{FoundJournal, JournalName, Provenance},
};
use smb_types::NtStatus;

use super::Server;
use crate::{
    error::Refusal,
    snapshots::on_thread,
    state::{
        Share,
        journals::{is_behind, no_file},
    },
    store::StoreExt as _,
};

/// The journals of a share that have no record, or that have failed.
#[derive(Debug, Default)]
pub(crate) struct IdleJournals {
    /// Those that are not empty.
    pub(crate) found: Vec<FoundJournal>,
    empty: Vec<JournalName>,
    /// False: the directory or an entry is not the server's own, and may hide further journals.
    pub(crate) is_complete: bool,
}

impl Server {
    /// Runs a call of a failover journal. It takes none of the share's slots, which requests that
    /// wait for the merge may all have.
    pub(crate) fn journal_call<
        R: Send + 'static,
        F: FnOnce() -> smb_backend::Result<R> + Send + 'static,
    >(
        &self,
        call: F,
    ) -> impl Future<Output = Result<R, String>> + use<R, F> {
        let call = move || call().map_err(|error| error.to_string());
        let simulated = self.backends.simulated_call_time();
        async move {
            let Some(time) = simulated else {
                return on_thread(call).await;
            };
            tokio::time::sleep(time).await;
            call()
        }
    }

    /// Asks the storage once after the share's root was opened.
    pub(super) async fn find_journals(&self, share: &Share) -> Result<(), Refusal> {
        let Some(names) = share
            .names()
            .filter(|it| !it.has_found_journals.initialized())
        else {
            return Ok(());
        };
        let search = names
            .has_found_journals
            .get_or_try_init(|| Box::pin(self.first_search(share)));
        let found = tokio::time::timeout(self.config.share_wait, search).await;
        found
            .unwrap_or_else(|_| Err("no answer".to_owned()))
            .map(drop)
            .map_err(|error| {
                tracing::warn!(
                    share = share.name,
                    error,
                    "the failover journals of a share cannot be listed: check its storage"
                );
                Refusal::new(
                    NtStatus::SHARE_UNAVAILABLE,
                    "the share's failover journals are unknown",
                )
            })
    }

    async fn first_search(&self, share: &Share) -> Result<(), String> {
        // The journals in a shadow copy belong to its past.
        let is_copy = (self.store).with_state(|state| state.exposed_by(share.share_id).is_some());
        if is_copy || !self.backends.may_have_journals(share.share_id) {
            return Ok(());
        }
        let idle = self.block_found_journals(share).await?;
        // Later searches leave empty journals alone, because a restore may be filling them.
        for name in idle.empty {
            if self
                .store
                .with_state(|it| record_of(it, share, name).is_none())
            {
                _ = self.on_backend(share, move |it| name.remove(it)).await;
            }
        }
        Ok(())
    }

    /// Returns [`Self::idle_journals`], after it has blocked the files of those without a record.
    pub(crate) async fn block_found_journals(&self, share: &Share) -> Result<IdleJournals, String> {
        let idle = self.idle_journals(share).await?;
        self.block_all(share, &idle.found).await.map(|()| idle)
    }

    /// Searches a share, and changes nothing.
    pub(crate) async fn idle_journals(&self, share: &Share) -> Result<IdleJournals, String> {
        let mut idle = IdleJournals::default();
        let list = |backend: &dyn Backend| unless_foreign(JournalName::all(backend));
        let Some(mut names) = self.on_backend(share, list).await? else {
            return Ok(idle);
        };
        idle.is_complete = true;
        if !names.is_empty() {
            // A journal is recorded before it is created.
            self.store.catch_up().await.map_err(|it| it.to_string())?;
        }
        names.sort_by_key(|name| name.id);
        self.store.with_state(|state| {
            names.retain(|it| record_of(state, share, *it).is_none_or(|it| it.problem.is_some()));
        });
        for name in names {
            let inspect = move |backend: &dyn Backend| unless_foreign(name.inspect(backend));
            match self.on_backend(share, inspect).await? {
                Some(Some(journal)) => idle.found.push(journal),
                Some(None) => idle.empty.push(name),
                None => idle.is_complete = false,
            }
        }
        Ok(idle)
    }

    async fn block_all(&self, share: &Share, all: &[FoundJournal]) -> Result<(), String> {
        for found in all {
            let is_covered = |state: &State| {
                let mut records = state.journals();
                record_of(state, share, found.name).is_some()
                    || records.any(|it| it.share == share.share_id && is_behind(it, found))
            };
            if self.store.with_state(is_covered) {
                continue;
            }
            let file = self.file_of(share, found).await?;
            // A file has one record. The next search after its end blocks the file again.
            let has_record = || self.store.with_state(|it| it.journal_of(file).is_some());
            if !(has_record() || self.block(share, file, &found.path).await || has_record()) {
                return Err(format!("{} is not in the records", found.name.path()));
            }
        }
        Ok(())
    }

    /// The file that a journal's writes may be missing from. Only an original proves that its inode
    /// number is one of this file system. Without a path, that number is all there is.
    async fn file_of(&self, share: &Share, found: &FoundJournal) -> Result<FileKey, String> {
        let JournalName {
            inode,
            generation,
            id,
        } = found.name;
        if found.provenance == Provenance::Original || found.path.is_empty() {
            return Ok(share.file_key(smb_backend::FileKey::new(share.volume, inode, generation)));
        }
        let path = RelPath::parse_recorded(&found.path).ok();
        let at_path = move |backend: &dyn Backend| match path.map(|path| backend.key_at(&path)) {
            Some(Err(error)) if error.is_failure_of_storage() => Err(error),
            key => Ok(key.and_then(Result::ok)),
        };
        let key = self.on_backend(share, at_path).await?;
        Ok(key.map_or(no_file(share.volume, id), |key| share.file_key(key)))
    }

    /// Blocks a file for the journals that name `path`, until a node has examined them. False: the
    /// file has a record, or the cluster does not answer.
    pub(crate) async fn block(&self, share: &Share, file: FileKey, path: &str) -> bool {
        let block = JournalRecord {
            file,
            id: JournalRecord::BLOCK,
            share: share.share_id,
            path: path.to_owned(),
            holder: None,
            problem: None,
        };
        let outcome = self.propose(JournalCommand::Found(block).into()).await;
        self.journals.awaited.notify_one();
        outcome == Ok(Outcome::Done)
    }

    async fn on_backend<R: Send + 'static>(
        &self,
        share: &Share,
        call: impl FnOnce(&dyn Backend) -> smb_backend::Result<R> + Send + 'static,
    ) -> Result<R, String> {
        let backend = Arc::clone(&share.names().ok_or("it has no files")?.backend);
        self.journal_call(move || call(&*backend)).await
    }
}

fn record_of<'a>(state: &'a State, share: &Share, name: JournalName) -> Option<&'a JournalRecord> {
    let key = smb_backend::FileKey::new(share.volume, name.inode, name.generation);
    (state.journal_of(share.file_key(key))).filter(|it| !it.is_block() && it.id == name.id)
}

/// None: the server has not made this entry. A local user must not take a share down with it.
fn unless_foreign<R>(result: smb_backend::Result<R>) -> smb_backend::Result<Option<R>> {
    match result {
        Err(
            BackendError::Untrusted(_)
            | BackendError::AccessDenied { .. }
            | BackendError::Escapes { .. }
            | BackendError::IsADirectory { .. }
            | BackendError::NotADirectory { .. },
        ) => Ok(None),
        result => result.map(Some),
    }
}
