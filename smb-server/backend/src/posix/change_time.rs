//! A ChangeTime that a client has set. Linux does not let programs set the ctime, so the time is
//! kept in `user.DOSATTRIB` and shown until the file changes again.

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{Statx, StatxTimestamp};
use smb_types::FileTime;

use super::node::Node;
use crate::Result;
use crate::dosattrib::{DosAttrib, SetChangeTime};

/// Storing the time moves the ctime, to a value that is not known before. It is expected within
/// 10 ms; the unit is that of [`FileTime`].
const SLACK: u64 = 100_000;
/// The slack is four times as long with each try.
const TRIES: u32 = 6;

fn time_of(time: StatxTimestamp) -> FileTime {
    FileTime::from_unix(time.tv_sec, time.tv_nsec)
}

/// The ChangeTime that clients see.
pub(super) fn shown(stat: &Statx, dos: DosAttrib) -> FileTime {
    let ctime = time_of(stat.stx_ctime);
    let holds =
        |set: &SetChangeTime| ctime.0 <= set.until.0 && time_of(stat.stx_mtime) == set.last_write;
    dos.change.filter(holds).map_or(ctime, |set| set.time)
}

/// Stores one. The caller holds the file.
pub(super) fn store(node: &Node, time: FileTime) -> Result<()> {
    let (mut dos, mut stat) = (node.known_dosattrib()?, node.statx()?);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let mut now = FileTime::from_unix(now.as_secs().cast_signed(), now.subsec_nanos());
    for slack in (0..TRIES).map(|n| SLACK << (2 * n)) {
        let (until, last_write) = (
            FileTime(now.0.saturating_add(slack)),
            time_of(stat.stx_mtime),
        );
        dos.change = Some(SetChangeTime {
            time,
            until,
            last_write,
        });
        node.set_dosattrib(dos)?;
        stat = node.statx()?;
        // The storage may have a clock of its own.
        now = time_of(stat.stx_ctime);
        if (until.0.checked_sub(now.0)).is_some_and(|ahead| ahead <= 2 * slack) {
            break;
        }
    }
    Ok(())
}
