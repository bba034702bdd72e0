//! The open files whose failover would be slow because of their CephFS layout. They are looked at
//! when they are asked for, on a thread that may hang, so an idle node does nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use admin_api::health::SlowFile;
use holdfast_base::may_hang::cached::Cached;
use smb_backend::{Metadata, Striping};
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

/// What a failover of this node would wait for.
#[derive(Debug, Clone, Default)]
pub(super) struct Estimate {
    /// The slowest first.
    pub(super) slow_files: Vec<SlowFile>,
    /// Until the last open file is recovered: of those that can get no journal, and of all.
    pub(super) recovery_s: u64,
    pub(super) recovery_without_journals_s: u64,
}

#[derive(Default)]
pub(super) struct SlowFiles(Cached<(), Estimate>);

impl SlowFiles {
    pub(super) async fn of(&self, server: Option<Arc<Server>>) -> Estimate {
        let Some(server) = server else {
            return Estimate::default();
        };
        self.0.get((), move |()| estimate(&server)).await
    }
}

fn estimate(server: &Server) -> Estimate {
    let (mut all, mut waiting, mut files) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for open in server.opens() {
        let Some((striping, metadata)) = written_on_ceph(&open) else {
            continue;
        };
        let time = striping.recovery_time(metadata.size);
        all.insert(open.file, time);
        if !(striping.keeps_size() && metadata.links == 1 && gets_journal(server, &open)) {
            waiting.insert(open.file, time);
            files.extend(slow(&open, striping, metadata.size));
        }
    }
    Estimate {
        slow_files: slowest(files.into_iter()),
        recovery_s: until_last(waiting.into_values()).as_secs(),
        recovery_without_journals_s: until_last(all.into_values()).as_secs(),
    }
}

/// The time for all these recoveries together.
fn until_last(times: impl Iterator<Item = Duration>) -> Duration {
    let (sum, longest) = times.fold((Duration::ZERO, Duration::ZERO), |(sum, longest), time| {
        (sum + time, longest.max(time))
    });
    longest.max(sum / SPEEDUP)
}

/// The layout and metadata of a file that a failover would block.
fn written_on_ceph(open: &Open) -> Option<(Striping, Metadata)> {
    let file = open
        .file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA)
        .ok()
        .filter(|_| open.tree.share.is_ca && !open.is_directory)?
        .as_ref();
    Some((Striping::of_file(file)?, file.metadata().ok()?))
}

fn gets_journal(server: &Server, open: &Open) -> bool {
    let share = &open.tree.share;
    open.file.volume == share.volume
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
        })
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

#[cfg(test)]
mod tests {
    use super::*;

    /// On Ceph 20, 100 disks of 1 TiB took 114 s, and one disk of 4 TiB took 24 s.
    #[test]
    fn the_estimate_counts_all_files_and_is_near_the_measured_times() {
        for (count, bytes, measured_s) in [(100, 1 << 40, 114), (1, 4 << 40, 24)] {
            let each = Striping::FOR_DISKS.recovery_time(bytes);
            let seconds = until_last(std::iter::repeat_n(each, count)).as_secs();
            assert!(seconds.abs_diff(measured_s) < measured_s / 4, "{seconds}");
        }
    }
}
