//! Checks of the large values on a volume: on request, and a week after a deletion.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock, atomic::AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use persistence::Store;
use persistence_model::Share;
use smb_backend::{LargeValues, check_large_values, has_retired_values};
use smb_server::snapshots::{is_caretaker, on_thread};

use super::{open, text};

const PAUSE: Duration = Duration::from_hours(6);
/// A check walks all files, so it is rare.
const RETIRED_MAX: Duration = Duration::from_hours(7 * 24);

/// The last check of each volume in this process.
static CHECKS: Mutex<BTreeMap<u64, Arc<Check>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Default)]
pub(crate) struct Check {
    pub(crate) repair: bool,
    pub(crate) files: AtomicU64,
    pub(crate) result: OnceLock<Result<LargeValues, String>>,
}

pub(crate) fn last(volume: u64) -> Option<Arc<Check>> {
    CHECKS.lock().get(&volume).cloned()
}

/// Begins a check, or gives the one that is under way.
pub(crate) fn begin(store: &Store, volume: u64, repair: bool) -> Arc<Check> {
    let mut checks = CHECKS.lock();
    if let Some(running) = checks
        .get(&volume)
        .filter(|check| check.result.get().is_none())
    {
        return Arc::clone(running);
    }
    let shares: BTreeMap<String, Share> = store.with_state(|state| {
        let on_it = state
            .shares()
            .filter(|share| share.settings.volume.id == volume);
        on_it
            .map(|share| (share.settings.path.clone(), share.clone()))
            .collect()
    });
    let check = Arc::new(Check {
        repair,
        ..Check::default()
    });
    let (counting, ending) = (Arc::clone(&check), Arc::clone(&check));
    let work = move || {
        let backends: Result<Vec<_>, _> = shares.values().map(open).collect();
        backends
            .and_then(|backends| check_large_values(&backends, repair, &counting.files))
            .map_err(text)
    };
    tokio::spawn(async move {
        let result = on_thread(work).await;
        tracing::info!(volume, repair, ?result, "large values checked");
        ending.result.get_or_init(|| result);
    });
    checks.insert(volume, Arc::clone(&check));
    check
}

/// Never ends.
pub(crate) async fn free_deleted(store: Store) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let mut shares: Vec<Share> = store.with_state(|state| {
            state
                .shares()
                .filter(|share| is_caretaker(state, store.node(), share.id))
                .cloned()
                .collect()
        });
        let due = on_thread(move || {
            shares.retain(|share| has_retired_values(Path::new(&share.settings.path), RETIRED_MAX));
            Ok(shares)
        });
        for share in due.await.unwrap_or_default() {
            begin(&store, share.settings.volume.id, true);
        }
    }
}
