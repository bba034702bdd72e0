//! Prepares shares for journals, and merges the journals that no client has come back for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use persistence_model::{FileKey, JournalCommand, JournalRecord, ShareId, ShareOption};
use smb_backend::journal::{JournalName, Progress};
use tokio::{task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;

use super::holder;
use crate::{snapshots::on_thread, state::Server, store::StoreExt as _};

const PAUSE: Duration = Duration::from_secs(1);
/// While no share uses journals.
const IDLE_PAUSE: Duration = Duration::from_secs(10);

/// Runs until `stop` fires, and then closes this node's journals.
pub async fn run(server: Arc<Server>, stop: CancellationToken) {
    let _closing = server.journals.stop.clone().drop_guard();
    let mut tasks = BTreeMap::<ShareId, JoinHandle<()>>::new();
    loop {
        let shares: BTreeSet<ShareId> = server.store.with_state(|state| {
            let stored = state.journals().all.iter().map(|it| it.share);
            state
                .shares_with(&ShareOption::FailoverJournal)
                .chain(stored)
                .collect()
        });
        // A share that hangs delays no other share.
        tasks.retain(|_, task| !task.is_finished());
        for share in &shares {
            tasks
                .entry(*share)
                .or_insert_with(|| tokio::spawn(check(Arc::clone(&server), *share)));
        }
        let pause = if shares.is_empty() { IDLE_PAUSE } else { PAUSE };
        if stop.run_until_cancelled(sleep(pause)).await.is_none() {
            return tasks.values().for_each(JoinHandle::abort);
        }
    }
}

async fn check(server: Arc<Server>, id: ShareId) {
    let Some(storage) = server.backends().recovery(id) else {
        return;
    };
    let Some(name) = server
        .store
        .with_state(|state| Some(state.share(id)?.name.clone()))
    else {
        return;
    };
    let Ok(share) = server.share(&name).await else {
        return;
    };
    if let Some(names) = share
        .names()
        .filter(|it| it.journal_directory.get().is_none())
        .cloned()
    {
        // A journal creates the directory itself if this fails.
        _ = on_thread(move || {
            Ok(JournalName::directory(&*names.backend).map(|it| names.journal_directory.set(it)))
        })
        .await;
    }
    let unheld: Vec<FileKey> = server.store.with_state(|state| {
        let is_free = |it: &&JournalRecord| {
            it.share == id
                && state
                    .journal_node(it)
                    .is_none_or(|node| node == server.store.node())
        };
        state
            .journals()
            .all
            .iter()
            .filter(is_free)
            .map(|it| it.file)
            .collect()
    });
    for file in unheld {
        if !server.journals.by_file.lock().contains_key(&file)
            && storage.blocked_for(file.inode).await.is_none()
        {
            holder::start(&server, &share, file, JournalCommand::Claim);
        }
    }
}

/// The journals that this node has loaded.
#[must_use]
pub fn progress(server: &Server) -> Vec<Progress> {
    let all = server.journals.by_file.lock();
    all.values()
        .filter_map(|it| it.journal.get())
        .filter(|it| !it.is_closed())
        .map(|it| it.progress())
        .collect()
}
