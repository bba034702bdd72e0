//! Prepares shares for journals, and merges the journals that no client has come back for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use persistence_model::{FileKey, JournalCommand, JournalRecord, ShareId};
use smb_backend::journal::{JournalName, Progress};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::holder;
use crate::{state::Server, store::StoreExt as _};

const PAUSE: Duration = Duration::from_secs(1);
/// While there is no journal.
const IDLE_PAUSE: Duration = Duration::from_secs(10);

/// Runs until `stop` fires, and then closes this node's journals.
pub async fn run(server: Arc<Server>, stop: CancellationToken) {
    let _closing = server.journals.stop.clone().drop_guard();
    let mut tasks = BTreeMap::<ShareId, JoinHandle<()>>::new();
    loop {
        let (mut shares, stored): (BTreeSet<ShareId>, BTreeSet<ShareId>) =
            server.store.with_state(|state| {
                let enabled = state
                    .shares()
                    .filter(|it| it.settings.ca && state.share_uses_journals(it.id));
                let stored = state.journals().map(|it| it.share);
                (enabled.map(|it| it.id).collect(), stored.collect())
            });
        shares.retain(|share| server.backends().takes_journals(*share));
        shares.extend(&stored);
        // A share that hangs delays no other share.
        tasks.retain(|_, task| !task.is_finished());
        for share in &shares {
            tasks
                .entry(*share)
                .or_insert_with(|| tokio::spawn(check(Arc::clone(&server), *share)));
        }
        let pause = async {
            if stored.is_empty() {
                _ = timeout(IDLE_PAUSE, server.journals.awaited.notified()).await;
            } else {
                sleep(PAUSE).await;
            }
        };
        if stop.run_until_cancelled(pause).await.is_none() {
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
        let prepare = move || {
            JournalName::directory(&*names.backend).map(|it| names.journal_directory.set(it))
        };
        _ = server.journal_call(prepare).await;
    }
    let unheld: Vec<FileKey> = server.store.with_state(|state| {
        let is_free = |it: &&JournalRecord| {
            it.share == id
                && state
                    .journal_node(it)
                    .is_none_or(|node| node == server.store.node())
        };
        state.journals().filter(is_free).map(|it| it.file).collect()
    });
    for file in unheld {
        if !server.journals.by_file.lock().contains_key(&file)
            && storage.blocked_for(file.inode, None).await.is_none()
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
