//! Prepares shares for journals, searches them for unknown ones, and merges the journals that no
//! client has come back for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use persistence_model::{JournalCommand, JournalRecord, ShareId, State};
use smb_backend::journal::{JournalName, Progress};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::holder;
use crate::{
    state::{
        Server, Share,
        journals::{has_file, is_behind},
    },
    store::StoreExt as _,
};

const PAUSE: Duration = Duration::from_secs(1);
/// While there is no journal, and between two searches of a share.
const IDLE_PAUSE: Duration = Duration::from_secs(10);

/// Runs until `stop` fires, and then closes this node's journals.
pub async fn run(server: Arc<Server>, stop: CancellationToken) {
    let _closing = server.journals.stop.clone().drop_guard();
    let mut tasks = BTreeMap::<ShareId, JoinHandle<()>>::new();
    let mut searched = Instant::now();
    loop {
        let searches = searched.elapsed() >= IDLE_PAUSE;
        if searches {
            searched = Instant::now();
        }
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
        super::local_opens::guard(&server);
        // A share that hangs delays no other share.
        tasks.retain(|_, task| !task.is_finished());
        for share in &shares {
            tasks
                .entry(*share)
                .or_insert_with(|| tokio::spawn(check(Arc::clone(&server), *share, searches)));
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

async fn check(server: Arc<Server>, id: ShareId, searches: bool) {
    let name = (server.store).with_state(|state| Some(state.share(id)?.name.clone()));
    let Some(name) = name.filter(|_| server.backends().may_have_journals(id)) else {
        return;
    };
    let Ok(share) = server.share(&name).await else {
        return;
    };
    let storage = server.backends().recovery(id);
    if let Some(names) = share
        .names()
        .filter(|it| storage.is_some() && it.journal_directory.get().is_none())
        .cloned()
    {
        // A journal creates the directory itself if this fails.
        let prepare = move || {
            JournalName::directory(&*names.backend).map(|it| names.journal_directory.set(it))
        };
        _ = server.journal_call(prepare).await;
    }
    for record in due(&server, &share, searches).await {
        let is_blocked = async || match storage.as_ref().filter(|_| has_file(&record)) {
            Some(storage) => storage.blocked_for(record.file.inode, None).await.is_some(),
            None => false,
        };
        if !server.journals.by_file.lock().contains_key(&record.file) && !is_blocked().await {
            holder::start(&server, &share, record.file, JournalCommand::Claim);
        }
    }
}

/// The records of a share that no other node holds, and that wait for no operator. `searches`: the
/// storage is asked for journals that were copied to it, or deleted.
async fn due(server: &Server, share: &Share, searches: bool) -> Vec<JournalRecord> {
    let records = |wanted: &dyn Fn(&State, &JournalRecord) -> bool| {
        server.store.with_state(|state| {
            let own = state.journals().filter(|it| it.share == share.share_id);
            Vec::from_iter(own.filter(|it| wanted(state, it)).cloned())
        })
    };
    // During a failover, a listing would delay the creation of journals.
    let is_quiet = records(&|_, it| !it.is_block() && it.problem.is_none()).is_empty();
    let idle = match searches && is_quiet {
        true => server.block_found_journals(share).await.ok(),
        false => None,
    };
    let is_deserted = |block: &JournalRecord| {
        (idle.as_ref().filter(|it| it.is_complete))
            .is_some_and(|all| !all.found.iter().any(|it| is_behind(block, it)))
    };
    records(&|state, it| {
        (state.journal_node(it)).is_none_or(|node| node == server.store.node())
            && (!it.is_block() || it.problem.is_none() || is_deserted(it))
    })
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

/// The journals that this node serves or merges on a volume.
#[must_use]
pub fn held_on(server: &Server, volume: u64) -> Vec<Arc<smb_backend::journal::Journal>> {
    let by_file = server.journals.by_file.lock();
    let on_volume = by_file.iter().filter(|(file, _)| file.volume == volume);
    on_volume
        .filter_map(|(_, local)| local.journal.get().cloned())
        .collect()
}
