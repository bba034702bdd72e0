//! Counts the reads and writes of each file, and their time in the file system.

use std::{sync::Arc, time::Duration};

use super::{Caller, target::record_path};
use crate::state::{
    Open,
    file_traffic::{FileUse, HandleTraffic, InStorage, IoCounts},
};

fn count<'a>(
    caller: &dyn Caller,
    open: &'a Open,
    change: impl FnOnce(&mut IoCounts),
) -> Option<&'a Arc<HandleTraffic>> {
    let io = open.tree.share.io.as_ref()?;
    let describe = || {
        let user = caller.session().ok().and_then(|session| session.user());
        FileUse {
            path: record_path(&open.path.read(), open.stream.as_deref()),
            client: caller.connection().peer.ip(),
            user: user.map(|user| user.name.clone()).unwrap_or_default(),
        }
    };
    let handle = open.traffic.get_or_init(Arc::default);
    io.busy_files.count(handle, describe, change);
    Some(handle)
}

/// Keep the result during a blocking read or write.
pub(super) fn in_call<'a>(
    caller: &dyn Caller,
    open: &'a Open,
) -> Option<InStorage<&'a HandleTraffic>> {
    let handle = count(caller, open, |counts| counts.in_storage += 1)?;
    Some(InStorage::since_now(handle))
}

/// Keep the result until an asynchronous read or write completes.
pub(super) fn in_flight(caller: &dyn Caller, open: &Open) -> Option<InStorage<Arc<HandleTraffic>>> {
    let handle = count(caller, open, |counts| counts.in_storage += 1)?;
    Some(InStorage::since_now(Arc::clone(handle)))
}

/// Counts a READ or WRITE that is answered.
pub(crate) fn answered(
    caller: &dyn Caller,
    open: &Open,
    (is_write, bytes): (bool, u64),
    took: Duration,
) {
    count(caller, open, |counts| {
        let (requests, all_bytes) = match is_write {
            true => (&mut counts.writes, &mut counts.written_bytes),
            false => (&mut counts.reads, &mut counts.read_bytes),
        };
        (*requests, *all_bytes) = (*requests + 1, *all_bytes + bytes);
        counts.total_time += took;
    });
}
