//! Makes the MDS write its journal after a session has ended.
//!
//! The MDS releases a session's files only when the end of the session, and then the size of each
//! recovered file, are in its journal, which it writes every 5 s. A sync of any metadata writes it
//! at once.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use holdfast_base::may_hang;
use parking_lot::Mutex;
use persistence::Store;
use persistence_model::{CephSession, Node, NodeId};
use tokio::sync::oneshot::error::TryRecvError;

/// Pause between two syncs.
const PAUSE: Duration = Duration::from_millis(50);
/// Large files are recovered after the end of the session.
const AFTER_END: Duration = Duration::from_secs(15);
/// By then Ceph has ended the session, even if nobody has evicted it.
const END_MAX: Duration = Duration::from_secs(90);

/// The sessions for which a thread runs.
static RUNNING: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());

/// Syncs this node's own file in the background, until some time after the other node's session has
/// ended or answered.
pub(super) fn flush_after_end_of(store: &Store, node: NodeId, session: &CephSession) {
    let (own, client) = (store.node(), session.client);
    let directory: Option<PathBuf> = store.with_state(|state| {
        let serves = node != own && !state.node(own).is_none_or(Node::is_voter_only);
        let share = state.share(session.share).filter(|_| serves)?;
        Some(share.settings.path.clone().into())
    });
    let Some(directory) = directory.filter(|_| RUNNING.lock().insert(client)) else {
        return;
    };
    let session = session.clone();
    let flush = move || {
        let directory = super::inner_mounts::directory_on(&directory, &session);
        let asked = directory.clone();
        let mut end = may_hang::start(move || smb_backend::wait_for_mount_of(&asked, node.0));
        let (began, mut until) = (Instant::now(), Instant::now() + AFTER_END);
        let file = smb_backend::JournalFlusher::open(&directory, own.0);
        while Instant::now() < until && file.as_ref().is_some_and(|file| file.flush()) {
            if end.try_recv() == Err(TryRecvError::Empty) && began.elapsed() < END_MAX {
                until = Instant::now() + AFTER_END;
            }
            thread::sleep(PAUSE);
        }
        RUNNING.lock().remove(&client);
    };
    if may_hang::try_start(flush).is_err() {
        RUNNING.lock().remove(&client);
    }
}
