//! The open files whose failover would be slow because of their CephFS layout. They are looked at
//! when they are asked for, on a thread that may hang, so an idle node does nothing.

use std::{sync::Arc, time::Duration};

use admin_api::health::SlowFile;
use holdfast_base::may_hang::cached::Cached;
use smb_backend::Striping;
use smb_server::{Server, state::Open};
use smb_types::AccessMask;

/// A file is reported if its recovery would take this long.
const SLOW: Duration = Duration::from_secs(5);
/// The limit for a file that no other layout would help: half of what Windows waits.
const SLOW_AT_BEST: Duration = Duration::from_secs(30);
/// Files that a node reports.
const FILES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct SlowFiles(Cached<(), Vec<SlowFile>>);

impl SlowFiles {
    /// The slowest first.
    pub(super) async fn of(&self, server: Option<Arc<Server>>) -> Vec<SlowFile> {
        let Some(server) = server else {
            return Vec::new();
        };
        self.0
            .get((), move |()| {
                slowest(server.opens().into_iter().filter_map(|open| slow(&open)))
            })
            .await
    }
}

fn slow(open: &Open) -> Option<SlowFile> {
    let share = Some(&open.tree.share).filter(|share| share.is_ca && !open.is_directory)?;
    let file = open.file_with(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA);
    let file = file.ok()?.as_ref();
    let striping = Striping::of_file(file)?;
    let size_bytes = file.metadata().ok()?.size;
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
