//! Keeps the programs on every node's machine from opening a file whose newest data is in a journal.
//! A journal that has failed is exempt: its operator must be able to copy the file.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use persistence_model::{JournalRecord, ShareId, State};
use smb_backend::{CephClient, OpenGuard, OpenHow, RelPath, Want};
use tokio::{task::JoinSet, time::timeout};

use crate::{state::Server, store::StoreExt as _};

/// How often a directory is tried again, and the end of the last journal is looked for.
const PAUSE: Duration = Duration::from_secs(1);

fn guarded(state: &State) -> impl Iterator<Item = &JournalRecord> {
    state.journals().filter(|it| it.problem.is_none())
}

/// Call it when a journal may have begun.
pub(crate) fn guard(server: &Arc<Server>) {
    if !server.store.with_state(|it| guarded(it).next().is_some()) {
        return;
    }
    server.journals.begun.notify_one();
    if !server.journals.is_guarded.swap(true, Ordering::AcqRel) {
        let (server, stop) = (Arc::clone(server), server.journals.stop.clone());
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            run(&server).await;
            server.journals.is_guarded.store(false, Ordering::Release);
            guard(&server);
        }));
    }
}

/// Runs until no journal is left.
async fn run(server: &Arc<Server>) {
    let (mut opens, mut begun) = (None, BTreeSet::new());
    let mut adding = JoinSet::<Result<(), ((ShareId, String), io::Error)>>::new();
    let mut reported = BTreeSet::new();
    loop {
        let directory = |it: &JournalRecord| {
            let parent = RelPath::parse_recorded(&it.path).ok()?.parent()?;
            Some((it.share, parent))
        };
        let Some(all) = server.store.with_state(|state| {
            guarded(state).next()?;
            Some(Vec::from_iter(guarded(state).filter_map(directory)))
        }) else {
            return;
        };
        while let Some(added) = adding.try_join_next() {
            if let Ok(Err((key, error))) = added {
                begun.remove(&key);
                if reported.insert(key.clone()) {
                    tracing::warn!(%error, directory = %key.1, "local programs can read stale \
                        data of a file with a failover journal: the node keeps trying to refuse them");
                }
            }
        }
        for (share, path) in all.into_iter().filter(|it| is_on_ceph(server, it.0)) {
            let key = (share, path.to_string());
            let opens = opens.get_or_insert_with(|| start(server));
            if let Some(opens) = opens.clone().filter(|_| begun.insert(key.clone())) {
                let server = Arc::clone(server);
                // Each directory may hang by itself.
                adding.spawn_blocking(move || {
                    add(&server, &opens, share, &path).map_err(|error| (key, error))
                });
            }
        }
        _ = timeout(PAUSE, server.journals.begun.notified()).await;
    }
}

fn is_on_ceph(server: &Server, share: ShareId) -> bool {
    let share = server.share_in_use(share);
    let names = share.as_ref().and_then(|share| share.names());
    names.is_some_and(|names| CephClient::of(&names.capabilities().kind).is_some())
}

fn start(server: &Arc<Server>) -> Option<Arc<OpenGuard>> {
    let store = Arc::clone(&server.store);
    let has_journal =
        move |inode| store.with_state(|state| guarded(state).any(|it| it.file.inode == inode));
    let started = OpenGuard::start(has_journal).inspect_err(|error| {
        tracing::warn!(%error, "local programs can read stale data of files with a failover \
            journal: the node needs CAP_SYS_ADMIN to refuse them");
    });
    started.ok().map(Arc::new)
}

fn add(server: &Server, opens: &OpenGuard, share: ShareId, path: &RelPath) -> io::Result<()> {
    let share = server.share_in_use(share);
    let names = share.as_ref().and_then(|share| share.names());
    let names = names.ok_or_else(|| io::Error::other("the share is not in use"))?;
    let opened = names.backend.open(path, &OpenHow::existing(Want::READ));
    opens.add(&*opened.map_err(io::Error::other)?.file)
}
