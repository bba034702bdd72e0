//! The mounts inside shares to which this node has recently denied access, for health.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use admin_api::health::RefusedMount;
use holdfast_ceph::inner_mounts::MountRefusal;
use parking_lot::Mutex;

/// How long a refusal is reported after the last request. Nothing signals the unmount.
const REPORTED_FOR: Duration = Duration::from_mins(10);

/// By share name and mount point: the reason, and the time of the last request.
type Refusals = BTreeMap<(String, PathBuf), (String, Instant)>;

static REFUSALS: Mutex<Refusals> = Mutex::new(BTreeMap::new());

/// Records the decision on a mount, and logs the first refusal.
pub(super) fn record(share: &str, point: &Path, refusal: Option<&MountRefusal>) {
    let key = (share.to_owned(), point.to_owned());
    let Some(refusal) = refusal else {
        REFUSALS.lock().remove(&key);
        return;
    };
    let entry = (refusal.to_string(), Instant::now());
    if REFUSALS.lock().insert(key, entry).is_none() {
        tracing::error!(share, mount_point = %point.display(), "a mount inside a share is not served: {refusal}");
    }
}

/// Up to `limit` recent refusals.
pub fn recent(limit: usize) -> Vec<RefusedMount> {
    let mut refusals = REFUSALS.lock();
    refusals.retain(|_, (_, last)| last.elapsed() < REPORTED_FOR);
    (refusals.iter().take(limit))
        .map(|((share, point), (reason, _))| RefusedMount {
            share: share.clone(),
            mount_point: point.display().to_string(),
            reason: reason.clone(),
        })
        .collect()
}
