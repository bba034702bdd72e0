//! Checks of the large values on a volume: on request, and a week after some may have become free.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use holdfast_base::{
    jobs::{Job, Jobs},
    may_hang,
};
use persistence::Store;
use persistence_model::{NodeId, Share, State};
use smb_backend::{LargeValues, check_large_values, has_retired_values};
use smb_server::snapshots::is_caretaker;

use super::backends::{open, text};

const PAUSE: Duration = Duration::from_hours(6);
/// A check walks all files, so it is rare.
const RETIRED_MAX: Duration = Duration::from_hours(7 * 24);

/// The last check of each volume in this process.
static CHECKS: Jobs<u64, Check> = Jobs::empty();

/// A running or finished check.
pub type Check = Job<Progress, Result<LargeValues, String>>;

/// How far a check is.
#[derive(Debug)]
pub struct Progress {
    /// It also repairs what it finds.
    pub repair: bool,
    /// The files that it has visited.
    pub files: AtomicU64,
}

/// The latest check of a volume in this process.
pub fn last(volume: u64) -> Option<Arc<Check>> {
    CHECKS.last(&volume)
}

/// Begins a check, or gives the one that is under way.
pub fn begin(store: &Store, volume: u64, repair: bool) -> Arc<Check> {
    let shares = store.with_state(|state| shares_on(state, volume));
    begin_with(shares, volume, repair)
}

/// By their paths.
fn shares_on(state: &State, volume: u64) -> BTreeMap<String, Share> {
    let on_it = state
        .shares()
        .filter(|share| share.settings.volume.id == volume);
    on_it
        .map(|share| (share.settings.path.clone(), share.clone()))
        .collect()
}

fn begin_with(shares: BTreeMap<String, Share>, volume: u64, repair: bool) -> Arc<Check> {
    let files = AtomicU64::new(0);
    CHECKS.start(volume, Progress { repair, files }, |check| async move {
        let work = move || {
            let backends: Result<Vec<_>, _> = shares.values().map(open).collect();
            backends
                .and_then(|backends| check_large_values(&backends, repair, &check.progress.files))
                .map_err(text)
        };

        let result = may_hang::run(work).await;
        tracing::info!(volume, repair, ?result, "large values checked");
        result
    })
}

/// Never ends.
pub async fn free_deleted(store: Store) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let shares = store.with_state(|state| cared_for(state, store.node()));
        for volume in due_volumes(shares, RETIRED_MAX).await {
            begin(&store, volume, true);
        }
    }
}

fn cared_for(state: &State, node: NodeId) -> Vec<Share> {
    let own = state
        .shares()
        .filter(|share| is_caretaker(state, node, share.id));
    own.cloned().collect()
}

/// Each once: a second repair at once would free the values that the first has just retired.
async fn due_volumes(shares: Vec<Share>, age: Duration) -> BTreeSet<u64> {
    let is_due = move |share: &&Share| has_retired_values(Path::new(&share.settings.path), age);
    let due = may_hang::start(move || {
        let due = shares.iter().filter(is_due);
        due.map(|share| share.settings.volume.id).collect()
    });
    due.await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use persistence_model::{Command, Outcome, SharePlacement, ShareSettings, Volume};
    use smb_backend::{Backend as _, FileKind, OpenHow, RelPath};
    use smb_server::{LocalStore, Store as _, StoreExt as _};
    use smb_types::Guid;

    use super::*;

    #[tokio::test]
    async fn the_caretaker_frees_values_that_have_waited() {
        let (dir, id) = (tempfile::tempdir().unwrap(), 0x5eed);
        let store = LocalStore::new("HOLDFAST", Guid([7; 16]));
        let marker = smb_backend::ensure_marker(dir.path(), Guid([8; 16])).unwrap();
        let added = store.apply(&Command::ShareAdd {
            name: "files".to_owned(),
            settings: ShareSettings {
                path: dir.path().display().to_string(),
                volume: Volume { marker, id },
                ..ShareSettings::default()
            },
            placement: SharePlacement::AllNodes,
        });
        assert!(!matches!(added, Outcome::Rejected(_)), "{added:?}");
        let shares = |node| store.with_state(|state| cared_for(state, node));
        let (backend, path) = (
            open(&shares(store.node())[0]).unwrap(),
            RelPath::parse_smb("f").unwrap(),
        );
        let how = OpenHow::create_new(FileKind::File);
        backend.open(&path, &how).unwrap();
        let stream = backend.open_stream(&path, "s", &how).unwrap().file;
        stream.set_len(200_000).unwrap();
        let due = |age| due_volumes(shares(store.node()), age);
        assert!(due(Duration::ZERO).await.is_empty());

        std::fs::remove_file(dir.path().join("f")).unwrap();
        check_large_values(&[backend], true, &AtomicU64::new(0)).unwrap();
        assert!(due(RETIRED_MAX).await.is_empty());
        assert!(shares(NodeId(store.node().0 + 1)).is_empty());
        assert_eq!(due(Duration::ZERO).await, [id].into());
        let check = begin_with(store.with_state(|state| shares_on(state, id)), id, true);
        while check.result().is_none() {
            tokio::task::yield_now().await;
        }
        let found = check.result().unwrap().as_ref();
        assert_eq!(found.unwrap().deleted, 1);
        assert!(due(Duration::ZERO).await.is_empty());
    }
}
