//! The open files whose failover would be slow because of their CephFS layout. They are looked at
//! when they are asked for, on a thread that may hang, so an idle node does nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use admin_api::health::SlowFile;
use holdfast_base::may_hang::cached::Cached;
use smb_backend::Striping;
use smb_server::{Server, StoreExt as _, state::Open};
use smb_types::AccessMask;

/// A file is reported if its recovery would take this long.
const SLOW: Duration = Duration::from_secs(5);
/// The limit for a file that no other layout would help: half of what Windows waits.
const SLOW_AT_BEST: Duration = Duration::from_secs(30);
/// Files that a node reports.
const FILES_MAX: usize = 10;

/// The MDS recovers many files at once, which is about this much faster than one by one.
const SPEEDUP: u32 = 6;

#[derive(Default)]
pub(super) struct SlowFiles(Cached<(), (Vec<SlowFile>, u64)>);

impl SlowFiles {
    /// The slowest first, and the seconds until the last of all open files would be recovered.
    pub(super) async fn of(&self, server: Option<Arc<Server>>) -> (Vec<SlowFile>, u64) {
        let Some(server) = server else {
            return (Vec::new(), 0);
        };
        self.0.get((), move |()| estimate(&server)).await
    }
}

fn estimate(server: &Server) -> (Vec<SlowFile>, u64) {
    let (mut times, mut files) = (BTreeMap::new(), Vec::new());
    for open in server.opens() {
        if let Some((striping, size)) = blocked_by_failover(server, &open) {
            times.insert(open.file, striping.recovery_time(size));
            files.extend(slow(&open, striping, size));
        }
    }
    let all = times.values().sum::<Duration>() / SPEEDUP;
    (
        slowest(files.into_iter()),
        times.into_values().fold(all, Duration::max).as_secs(),
    )
}

/// The layout and size of a file whose client would wait for its recovery.
fn blocked_by_failover(server: &Server, open: &Open) -> Option<(Striping, u64)> {
    let share = Some(&open.tree.share).filter(|share| share.is_ca && !open.is_directory)?;
    let file = open
        .file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
        .ok()?
        .as_ref();
    let (striping, metadata) = (Striping::of_file(file)?, file.metadata().ok()?);
    let gets_journal = striping.keeps_size()
        && metadata.links == 1
        && open.file.volume == share.volume
        && server.store.with_state(|state| {
            state
                .open(open.open_id)
                .is_some_and(|it| state.suits_journal(it))
                && state
                    .share(share.share_id)
                    .is_some_and(|it| state.storage_at(&it.settings.path).is_some())
                && state
                    .fence_settings()
                    .is_some_and(|it| it.evicts_ceph_sessions())
        });
    (!gets_journal).then_some((striping, metadata.size))
}

fn slow(open: &Open, striping: Striping, size_bytes: u64) -> Option<SlowFile> {
    let share = &open.tree.share;
    let [estimate, restriped] =
        [striping, Striping::FOR_DISKS].map(|it| it.recovery_time(size_bytes));
    let limit = if restriped < estimate {
        SLOW
    } else {
        SLOW_AT_BEST
    };
    (estimate >= limit).then(|| SlowFile {
        share: share.name.clone(),
        path: open.path.read().as_str().to_owned(),
        size_bytes,
        estimate_s: estimate.as_secs(),
        restriped_s: restriped.as_secs(),
    })
}

fn slowest(files: impl Iterator<Item = SlowFile>) -> Vec<SlowFile> {
    let mut files: Vec<SlowFile> = files.collect();
    files.sort_by(|a, b| (b.estimate_s, &a.share, &a.path).cmp(&(a.estimate_s, &b.share, &b.path)));
    files.dedup();
    files.truncate(FILES_MAX);
    files
}
