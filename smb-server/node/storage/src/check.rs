//! Checks of the large values on a volume: on request, and after some may have become free.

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
use smb_backend::{
    BackendError, LargeValues, PosixBackend, check_large_values, free_released_values,
    has_released_values, has_retired_values,
};
use smb_server::snapshots::is_caretaker;

use super::backends::{open, text};

const PAUSE: Duration = Duration::from_mins(15);
/// A whole check, and one that has failed, begin only after every so many pauses.
const PAUSES_PER_CHECK: u32 = 24;
/// Values that clients have replaced or deleted are freed after this time, or at this size.
const RELEASED_MAX: Duration = Duration::from_hours(24);
const RELEASED_BYTES_MAX: u64 = 1 << 30;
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
    start(shares, volume, repair, move |backends, files| {
        check_large_values(backends, repair, files)
    })
}

fn start(
    shares: BTreeMap<String, Share>,
    volume: u64,
    repair: bool,
    walk: impl FnOnce(&[PosixBackend], &AtomicU64) -> Result<LargeValues, BackendError> + Send + 'static,
) -> Arc<Check> {
    let files = AtomicU64::new(0);
    CHECKS.start(volume, Progress { repair, files }, |check| async move {
        let work = move || {
            let backends: Result<Vec<_>, _> = shares.values().map(open).collect();
            backends
                .and_then(|backends| walk(&backends, &check.progress.files))
                .map_err(text)
        };

        let result = may_hang::run(work).await;
        tracing::info!(volume, repair, ?result, "large values checked");
        result
    })
}

/// Never ends.
pub async fn free_deleted(store: Store) {
    for pauses in (1..=PAUSES_PER_CHECK).cycle() {
        tokio::time::sleep(PAUSE).await;
        let shares = store.with_state(|state| cared_for(state, store.node()));
        let is_long_ago = pauses == PAUSES_PER_CHECK;
        let mut whole = BTreeSet::new();
        if is_long_ago {
            whole = due_volumes(shares.clone(), RETIRED_MAX).await;
        }
        for volume in &whole {
            begin(&store, *volume, true);
        }
        let is_due = |path: &Path| has_released_values(path, RELEASED_MAX, RELEASED_BYTES_MAX);
        for &volume in volumes_where(shares, is_due).await.difference(&whole) {
            let has_failed = last(volume).is_some_and(|it| matches!(it.result(), Some(Err(_))));
            if is_long_ago || !has_failed {
                let shares = store.with_state(|state| shares_on(state, volume));
                start(shares, volume, true, free_released_values);
            }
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
    volumes_where(shares, move |path| has_retired_values(path, age)).await
}

async fn volumes_where(
    shares: Vec<Share>,
    is_due: impl Fn(&Path) -> bool + Send + 'static,
) -> BTreeSet<u64> {
    let due = may_hang::start(move || {
        let due = shares
            .iter()
            .filter(|share| is_due(Path::new(&share.settings.path)));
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
