//! The sizes of the shares' file systems. They are measured when they are asked for, on a thread
//! that may hang, so an idle node measures nothing.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use persistence_model::ShareId;

/// Longest wait for a measurement; the last one is shown instead.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// A measurement is valid for this long, and for a hundred times as long as it took.
const VALID_MIN: Duration = Duration::from_secs(2);
const VALID_MAX: Duration = Duration::from_mins(5);

/// Free bytes and size, by share.
pub(super) type Sizes = BTreeMap<ShareId, (u64, u64)>;

#[derive(Default)]
pub(super) struct Space(Arc<Mutex<Measured>>);

#[derive(Default)]
struct Measured {
    /// The shares and paths of the last measurement that was begun.
    of: Vec<(ShareId, String)>,
    /// None: it has not ended.
    valid_until: Option<Instant>,
    sizes: Sizes,
}

impl Space {
    pub(super) async fn of(&self, shares: Vec<(ShareId, String)>) -> Sizes {
        let (began, (done, is_done)) = (Instant::now(), tokio::sync::oneshot::channel());
        {
            let mut last = self.0.lock();
            if last.of == shares && last.valid_until.is_none_or(|until| began < until) {
                return last.sizes.clone();
            }
            (last.of, last.valid_until) = (shares.clone(), None);
        }
        let kept = Arc::clone(&self.0);
        let measure = move || {
            let size = |(id, path): &(ShareId, String)| {
                // As `df` counts: reserved blocks are neither used nor free.
                let stat = rustix::fs::statvfs(path.as_str()).ok()?;
                let usable = stat
                    .f_blocks
                    .saturating_sub(stat.f_bfree)
                    .saturating_add(stat.f_bavail);
                let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
                (usable > 0).then(|| (*id, (bytes(stat.f_bavail), bytes(usable))))
            };
            let sizes = shares.iter().filter_map(size).collect();
            let mut last = kept.lock();
            if last.of == shares {
                let valid = (began.elapsed() * 100).clamp(VALID_MIN, VALID_MAX);
                (last.sizes, last.valid_until) = (sizes, Some(Instant::now() + valid));
            }
            _ = done.send(());
        };
        if std::thread::Builder::new()
            .name("space".to_owned())
            .spawn(measure)
            .is_err()
        {
            self.0.lock().valid_until = Some(began);
        }
        _ = tokio::time::timeout(WAIT_MAX, is_done).await;
        self.0.lock().sizes.clone()
    }
}
