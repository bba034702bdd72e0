//! Watches the free space of the data directory.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;

use crate::{config::Config, data::identity};

/// Pause between two looks at the disk.
const ROOM_PAUSE: Duration = Duration::from_secs(20);

/// Warns while the disk of the data directory fills: a node that cannot write stops.
pub async fn watch(config: Arc<Config>, stop: CancellationToken) {
    let mut warned = u64::MAX;
    loop {
        match identity::room(&config.data_dir) {
            Ok((free, _)) if free < self::DISK_LOW_BYTES => {
                // Again when half of what was left is gone.
                if free < warned / 2 {
                    warned = free;
                    let (dir, free_mib) = (config.data_dir.display(), free >> 20);
                    tracing::warn!(%dir, free_mib, "the disk of the data directory is nearly full: free disk space, because this node stops when it cannot write");
                }
            }
            Ok(_) => warned = u64::MAX,
            Err(failure) => {
                tracing::warn!(%failure, "cannot read the free space of the data directory")
            }
        }
        if stop
            .run_until_cancelled(tokio::time::sleep(ROOM_PAUSE))
            .await
            .is_none()
        {
            return;
        }
    }
}

/// Free bytes for a data directory below which its node may soon stop.
pub const DISK_LOW_BYTES: u64 = 2 << 30;
