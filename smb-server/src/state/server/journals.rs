//! Finds the failover journals that the records lack, as after a restore, before a share is served.

use std::sync::Arc;

use persistence_model::{JournalCommand, JournalRecord};
use smb_backend::{FileKey, journal::JournalName};
use smb_types::NtStatus;

use super::Server;
use crate::{
    access::Names, error::Refusal, snapshots::on_thread, state::Share, store::StoreExt as _,
};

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
            .get_or_try_init(|| Box::pin(self.record_journals(share, names)));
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

    async fn record_journals(&self, share: &Share, names: &Names) -> Result<(), String> {
        if self.backends.recovery(share.share_id).is_none() {
            return Ok(());
        }
        let backend = Arc::clone(&names.backend);
        for name in self
            .journal_call(move || JournalName::all(&*backend))
            .await?
        {
            self.store.catch_up().await.map_err(|it| it.to_string())?;
            let file = share.file_key(FileKey::new(share.volume, name.inode, name.generation));
            let is_recorded = || {
                self.store
                    .with_state(|state| state.journal_of(file).is_some_and(|it| it.id == name.id))
            };
            if is_recorded() {
                continue;
            }
            let backend = Arc::clone(&names.backend);
            let Some(path) = self
                .journal_call(move || name.unrecorded_target(&*backend))
                .await?
            else {
                continue;
            };
            let record = JournalRecord {
                file,
                id: name.id,
                share: share.share_id,
                path,
                holder: None,
                problem: None,
            };
            if self.propose(JournalCommand::Found(record).into()).await
                == Ok(persistence_model::Outcome::Done)
            {
                continue;
            }
            if !is_recorded() {
                return Err(format!("{} is not in the records", name.path()));
            }
        }
        Ok(())
    }
}
